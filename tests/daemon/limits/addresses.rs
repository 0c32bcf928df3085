//! Normalisation of the `ip` attribute, for buckets and for the allow and ban lists.

use testkit::{Config, Fixture, Listener, Node, check, run};

const BY_ADDRESS: &str = "[[limit]]\nname = \"per-address\"\nkey = \"{ip}\"\nrate = \"1/h\"\n";

/// Each row spells one address as gateways, Node.js, Java or the `Forwarded` header do.
const SPELLINGS: [&[&str]; 7] = [
    &["192.0.2.7", "192.0.2.7:1234", "192.0.2.7:1235", "10.9.8.7, 192.0.2.7", "\"192.0.2.7:80\""],
    &["[2001:db8::1]:443", "[2001:db8::1]:444", "[2001:db8::1]", "2001:db8::1"],
    &["forged, 198.51.100.7:1", "forged again, 198.51.100.7:2", "198.51.100.7"],
    &["2001:db8:0:2::1:51234", "2001:db8:0:2::1:51235", "2001:db8:0:2::1"],
    &["::ffff:192.0.2.9:51234", "::ffff:192.0.2.9:51235", "192.0.2.9"],
    &["/192.0.2.8:1", "/192.0.2.8:2", "192.0.2.8"],
    &[
        "for=192.0.2.43:47011",
        "for=192.0.2.43:47012;proto=http",
        "for=\"192.0.2.43\"",
        "192.0.2.43",
    ],
];

#[test]
fn an_address_is_one_bucket_however_it_is_written() {
    for listener in Listener::ALL {
        let node = Node::start(&Config::new(BY_ADDRESS));
        let allowed = |ip: &&str| {
            let request = check("", "k").with_attribute(b"ip", ip.as_bytes());
            node.client(listener).decide(&request).allowed
        };
        for spellings in SPELLINGS {
            let actual: Vec<bool> = spellings.iter().map(allowed).collect();
            assert!(
                actual[0] && !actual[1..].contains(&true),
                "{listener:?}, {spellings:?}: {actual:?}"
            );
        }
    }
}

/// Gateways forward the address in a header, including the client's source port.
#[test]
fn a_gateway_may_forward_an_address_with_its_port() {
    let node = Node::start(&Config::new(BY_ADDRESS));
    let status = |ip: &str| {
        let headers = [("X-RateLimit-Key", "k"), ("X-RateLimit-Attribute-ip", ip)];
        node.connection().request("GET", "/v1/auth", &headers, b"").status
    };
    assert_eq!(["192.0.2.7:1", "192.0.2.7:2", "192.0.2.8:1"].map(status), [200, 429, 200]);
}

#[test]
fn lists_and_bans_match_every_spelling_of_an_address() {
    let lists = "[allow]\nips = \"10.0.0.0/8\"\n[ban]\nips = \"2001:db8::/32\"\n";
    let fixture = Fixture::new(&Config::new(&format!("{lists}{BY_ADDRESS}")));
    let node = fixture.start();
    let reason = |ip: &str| {
        let request = check("", "k").with_attribute(b"ip", ip.as_bytes());
        node.client(Listener::Stream).decide(&request).reason
    };
    assert_eq!(["10.0.0.7:1", "10.0.0.7:2", "[::ffff:10.0.0.7]:3"].map(reason), ["ok"; 3]);
    assert_eq!(reason("[2001:db8::1]:443"), "banned");
    let address = node.stream_path().display().to_string();
    let ban = |ip: &str| run(&["key", "ban", "--ip", ip, "--addr", &address]);
    assert_eq!(ban("192.0.2.0/24").code, Some(0));
    assert_eq!(["192.0.2.7:1", "10.0.0.7, 192.0.2.7"].map(reason), ["banned"; 2]);
    // An operator who pastes an address from a log gets a hint.
    let refused = ban("[2001:db8::1]:443");
    assert!(
        refused.code != Some(0) && refused.stderr.contains("write `2001:db8::1`"),
        "{refused:?}"
    );
}
