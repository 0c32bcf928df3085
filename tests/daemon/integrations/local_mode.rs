//! Whom a gateway takes for one caller while its node is silent.
//!
//! The gateway must take the caller's address from `X-Forwarded-For`, and pass three requests of each
//! caller. It used to count each IPv6 address, so that one /64 had no limit.

use std::net::SocketAddr;

use testkit::HttpConnection;

/// Asserts that an IPv6 /64 is one caller, and each IPv4 address too.
#[track_caller]
pub(super) fn assert_network_is_one_caller(gateway: SocketAddr, target: &str) {
    for (addresses, expected) in [
        ("2001:db8:0:1::N", 3),
        ("2001:db8:0:1:N:ffff:0:1", 0),
        ("2001:db8:0:2:N::", 3),
        ("2001:db8:1:N::1", 6),
        // These bytes are line ends and upper-case letters, which a regular expression may treat apart.
        ("2001:a0d:4142::N:a", 3),
        ("2001:a0d:6162::N:a", 3),
        ("192.0.2.N", 6),
        ("192.0.2.99", 3),
    ] {
        assert_eq!(passed(gateway, target, addresses), expected, "{addresses}");
    }
}

/// The same, and that IPv4 callers stay apart if they arrive with an IPv6 address.
#[track_caller]
pub(super) fn assert_callers_are_those_of_the_node(gateway: SocketAddr) {
    assert_network_is_one_caller(gateway, "/");
    for (addresses, expected) in [
        ("::ffff:198.51.100.N", 6),
        ("::ffff:198.51.100.99", 3),
        ("64:ff9b::cb00:710N", 6),
        ("64:ff9b:1::cb00:710N", 6),
        ("64:ff9b::cb00:7199", 3),
    ] {
        assert_eq!(passed(gateway, "/", addresses), expected, "{addresses}");
    }
}

/// Of six requests from `addresses`, in which `N` is the request's number, returns how many pass.
#[track_caller]
fn passed(gateway: SocketAddr, target: &str, addresses: &str) -> usize {
    let passes = |number: &u8| {
        let address = addresses.replace('N', &number.to_string());
        let mut connection = HttpConnection::tcp(gateway).expect("the gateway listens");
        let response = connection.request("GET", target, &[("X-Forwarded-For", &address)], b"");
        assert!([200, 429].contains(&response.status), "{response:?}");
        response.status == 200
    };
    (1..=6).filter(passes).count()
}
