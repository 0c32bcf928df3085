//! The configuration parser rejects an input with a message, or returns a configuration that
//! `explain` and the limiter can use.
#![no_main]

use std::path::Path;

use config::HostContext;
use limiter::{Limiter, Op, Request, StoreConfig};
use rlnode_fuzz::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let node = HostContext {
        name: "edge-1".into(),
        environment: client::internals::Environment::default(),
    };
    let config = match config::parse(bytes, Path::new("/etc/cluster.toml"), &node) {
        Ok(config) => config,
        Err(errors) => {
            assert!(!errors.errors().is_empty() && !errors.to_string().is_empty());
            return;
        }
    };
    assert!(!config::explain(&config, None).expect("every limit is explained").is_empty());
    for rule in config.plan.rules() {
        config::explain(&config, Some(rule.name())).expect("every rule is found by name");
    }
    let limiter = Limiter::new(
        config.plan,
        StoreConfig::new(0, [0; 16])
            .with_entries_max(config.memory.max_entries)
            .with_when_full(config.memory.when_full),
    );
    for op in [Op::Check, Op::Debit, Op::Refund] {
        let request = Request::check(b"GET /users/7", b"alice").with_op(op);
        let request = request.with_attribute(b"ip", b"192.0.2.1").with_attribute(b"plan", b"pro");
        let verdict = limiter.decide(1 << 60, &request).expect("a valid request").verdict;
        assert!(verdict.remaining.unwrap_or(0) <= verdict.limit.unwrap_or(0));
    }
});
