//! The recipe for `ext_proc`: the responses that Envoy rewords or does not pass on.

use testkit::Config;

use super::ISTIO;
use super::forwarded::{ROUTER, password_filter, start_all};
use crate::integrations::proxy::Proxy;
use crate::integrations::site::WRONG_PASSWORD;

const RESPONSE_CODE: &str = "              response_attributes: [response.code]\n";
const ROUTE: &str = "route: { cluster: application }";

fn two_of(status: u16) -> Config {
    Config::new(&format!("[[limit]]\nname = 'a'\nrate = '2/h'\ncount = {{ status = {status} }}\n"))
}

/// Sends four wrong passwords as gRPC, and returns how many the node lets through.
fn guesses_as_grpc(proxy: &Proxy) -> usize {
    let headers = [WRONG_PASSWORD, ("Content-Type", "application/grpc")];
    let responses = [(); 4].map(|()| proxy.connection().request("POST", "/", &headers, b""));
    assert!(responses.iter().all(|it| it.header("grpc-status").is_some()), "{responses:?}");
    responses.iter().filter(|it| it.header("Retry-After").is_none()).count()
}

/// A guesser used to turn each 401 into an uncounted 200 with a content type.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_reworded_401_counts_even_without_the_attribute() {
    let passwords = (ROUTER, &*(password_filter() + ROUTER));
    for edits in [&[passwords][..], &[passwords, (RESPONSE_CODE, "")]] {
        let Some((proxy, ..)) = &start_all(&two_of(401), edits) else { return };
        assert_eq!(guesses_as_grpc(proxy), 2);
    }
}

/// Envoy Gateway cannot ask for the attribute without sending each response.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn any_reworded_status_counts_with_the_attribute() {
    let envoy_gateway = include_str!("../../../../packaging/helm/envoy-gateway.yaml");
    assert!([ISTIO, envoy_gateway].iter().all(|it| it.contains("attributes: [response.code]")));
    for (status, mode) in [(200, "SKIP"), (400, "SKIP"), (429, "SKIP"), (422, "SEND")] {
        let own = format!("direct_response: {{ status: {status} }}");
        let mode = format!("response_header_mode: {mode}");
        let edits = [(ROUTE, &*own), ("response_header_mode: SKIP", &*mode)];
        let Some((proxy, ..)) = &start_all(&two_of(status), &edits) else { return };
        assert_eq!(guesses_as_grpc(proxy), 2, "{status}");
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn each_step_of_an_internal_redirect_is_a_request_and_the_last_response_counts() {
    let config = Config::new(
        "[[limit]]\nname = 'a'\nrate = '9/h'\n\
         [[limit]]\nname = 'b'\nendpoint = '/last'\nrate = '1/h'\ncount = { status = 401 }\n",
    );
    let routes = "route: { cluster: application, internal_redirect_policy: {} }
              - match: { path: /last }
                direct_response: { status: 401 }";
    let edits = [("{ prefix: \"/\" }", "{ path: /first }"), (ROUTE, routes)];
    let Some((proxy, node, _)) = &start_all(&config, &edits) else { return };
    let headers = [("Answer-Status", "302"), ("Answer-Header", "Location: http://localhost/last")];
    let status = || proxy.connection().request("GET", "/first", &headers, b"").status;
    assert_eq!(status(), 401);
    assert_eq!(node.metrics().checks("envoy", "allowed"), 2);
    assert_eq!(status(), 429);
}
