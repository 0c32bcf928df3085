//! Every descriptor of a decodable Envoy or Kuadrant request maps to a request within the limiter's
//! bounds. The node can read any head that `ext_proc` brings.
#![no_main]

use config::descriptor::{DescriptorMapping, DescriptorMappings, Template, ValuePattern};
use limiter::{Op, Request};
use prost::Message;
use rlnode_fuzz::fuzz_target;
use serving::listener::envoy::descriptor_limit::SuppliedLimit;
use serving::listener::envoy::messages::{
    Duration, KuadrantCommitRequest, KuadrantReserveRequest, RateLimitDescriptor, RateLimitRequest,
};
use serving::listener::envoy::processor::head::Head;
use wire::forwarded::{RequestReader, TrustedProxies};
use wire::path::Paths;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(call) = RateLimitRequest::decode(bytes) {
        assert_valid(&call.domain, &call.descriptors);
    }
    if let Ok(call) = KuadrantReserveRequest::decode(bytes) {
        let is_negative = |ttl: Duration| ttl.seconds < 0 || ttl.nanos < 0;
        assert!(call.ttl.is_none_or(|ttl| ttl.to_std().is_none() == is_negative(ttl)));
        assert_valid(&call.domain, &call.descriptors);
    }
    if let Ok(call) = KuadrantCommitRequest::decode(bytes) {
        assert_valid(&call.domain, &call.descriptors);
    }
    match Head::decode(bytes.to_vec().into()) {
        Ok(Head::Request(head)) => {
            let trusted_proxies = TrustedProxies::new(["::/8".parse().expect("a network")]);
            let reader = RequestReader { trusted_proxies, ..RequestReader::default() };
            head.with_request(&reader.trusted_proxies, |request| {
                assert!(!reader.read(request).endpoints.is_empty())
            });
        }
        Ok(Head::Response(head)) => _ = (head.status(), head.body_bytes()),
        Ok(Head::Other) | Err(_) => {}
    }
});

/// An invalid request would cause an error, and Envoy may admit the call on errors.
fn assert_valid(domain: &str, descriptors: &[RateLimitDescriptor]) {
    let template = |text| Template::parse(text).expect("a template");
    let mapped = DescriptorMapping {
        descriptor: vec![("a".into(), ValuePattern::Any), ("b".into(), ValuePattern::parse("x*y"))],
        key: template("{a}"),
        endpoint: template("{b}"),
        attributes: vec![("b".into(), template("{b}{a}"))],
        ..DescriptorMapping::default()
    };
    for mappings in [DescriptorMappings::default(), DescriptorMappings::new(vec![mapped])] {
        for descriptor in descriptors {
            let meant = mappings.map_descriptor(Paths::Normal, domain, descriptor.pairs());
            let mut request = Request::check(&meant.endpoint, &meant.key);
            for (name, value) in &meant.attributes {
                request = request.with_attribute(name, value);
            }
            assert_eq!(request.validate(), Ok(()));

            let identity = mappings.identity(Paths::Normal, domain, descriptor.pairs());
            let identity = identity.expect("no mapping ignores limits");
            if let Some(limit) = descriptor.limit.and_then(|it| SuppliedLimit::new(it, &identity)) {
                let request = limit.request(Op::Check, 1);
                assert_eq!(request.validate(), Ok(()));
                assert!(request.terms.is_some_and(|terms| terms.make_a_bucket()));
            }
        }
    }
}
