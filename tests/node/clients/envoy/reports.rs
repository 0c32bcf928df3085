//! The recipe for `ext_proc`: the responses that Envoy rewords or does not pass on.

use testkit::Config;

use super::forwarded::{ROUTER, password_filter, start_all};
use crate::clients::grpc_failures;
use crate::clients::proxy::Proxy;
use crate::clients::site::WRONG_PASSWORD;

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

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_failure_of_grpc_counts() {
    let Some((proxy, ..)) = &start_all(&grpc_failures::config(), &[]) else { return };
    grpc_failures::assert_failures_count(proxy);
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
    for (status, mode) in [(200, "SKIP"), (400, "SKIP"), (429, "SKIP"), (422, "SEND")] {
        let own = format!("direct_response: {{ status: {status} }}");
        let mode = format!("response_header_mode: {mode}");
        let edits = [(ROUTE, &*own), ("response_header_mode: SKIP", &*mode)];
        let Some((proxy, ..)) = &start_all(&two_of(status), &edits) else { return };
        assert_eq!(guesses_as_grpc(proxy), 2, "{status}");
    }
}
