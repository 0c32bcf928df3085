//! Kuadrant's rate limit service on the Envoy listener.

use std::time::Duration;

use serving::listener::envoy::messages::{
    self, KuadrantCommitRequest, KuadrantCommitResponse, KuadrantReserveRequest,
    KuadrantReserveResponse,
};
use testkit::time::PATIENCE;
use testkit::{Config, Fleet, Node, wait_until};

use crate::grpc::{Descriptor, Failure, GrpcClient, call};

const CHECK: &str = "/kuadrant.service.ratelimit.v1.RateLimitService/CheckRateLimit";
const REPORT: &str = "/kuadrant.service.ratelimit.v1.RateLimitService/Report";
const RESERVE: &str = "/kuadrant.service.ratelimit.v1.RateLimitService/Reserve";
const COMMIT: &str = "/kuadrant.service.ratelimit.v1.RateLimitService/Commit";

const DOMAIN: &str = "llm";
const LISTEN: &str = "envoy = \"127.0.0.1:0\"";
/// An id in the form that Limitador issues.
const FOREIGN_ID: &str = "7f0c1b9e-52a4-4d0b-9c55-0e6a3f1d2b48";

// The numbers of `RateLimitResponse.Code`, `RateLimitUnit` and the gRPC status.
const OK: i32 = 1;
const OVER_LIMIT: i32 = 2;
const YEAR: i32 = 6;
const INVALID_ARGUMENT: i32 = 3;

/// No token refills during a test.
const LIMITS: &str = r#"
[[limit]]
name = "tokens"
unit = "tokens"
rate = "1/h"
burst = 10000
on_expiry = "return"

[[limit]]
name = "in-flight"
endpoint = "slots"
concurrency = 2

[[envoy]]
descriptor = ["user"]
key = "{user}"
unit = "tokens"

[[envoy]]
descriptor = ["slots"]
key = "{slots}"
endpoint = "slots"
unit = "tokens"
"#;

/// A gateway that sends the same descriptors in every call.
struct KuadrantGateway {
    client: GrpcClient,
    descriptors: Vec<Descriptor>,
    ttl: Option<messages::Duration>,
}

impl KuadrantGateway {
    fn new(node: &Node, descriptors: &[Descriptor]) -> Self {
        Self { client: GrpcClient::connect(node), descriptors: descriptors.to_vec(), ttl: None }
    }

    /// Sends `CheckRateLimit` or `Report`. Returns whether the call is over its limit.
    fn send(&mut self, method: &'static str, hits: u32) -> bool {
        let mut request = call(DOMAIN, &self.descriptors);
        request.hits = hits;
        self.client.check_at(method, &request).expect("an answer").is_over
    }

    /// The remaining units of each descriptor.
    fn left(&mut self) -> Vec<u32> {
        let reply = self.client.check_at(CHECK, &call(DOMAIN, &self.descriptors));
        reply.expect("an answer").statuses.iter().map(|status| status.remaining).collect()
    }

    fn try_reserve(&mut self, amount: u64) -> Result<KuadrantReserveResponse, Failure> {
        let descriptors = self.descriptors.iter().map(Descriptor::to_wire).collect();
        let request =
            KuadrantReserveRequest { domain: DOMAIN.into(), descriptors, amount, ttl: self.ttl };
        self.client.exchange(RESERVE, &request)
    }

    /// Returns the id, unless the reservation is denied.
    fn reserve(&mut self, amount: u64) -> Option<String> {
        let reply = self.try_reserve(amount).expect("an answer");
        let is_granted = !reply.reservation_id.is_empty();
        let expected = if is_granted { (OK, amount) } else { (OVER_LIMIT, 0) };
        assert_eq!((reply.code, reply.reserved_amount), expected);
        is_granted.then_some(reply.reservation_id)
    }

    fn try_commit(
        &mut self,
        id: &str,
        actual_amount: u64,
    ) -> Result<KuadrantCommitResponse, Failure> {
        let descriptors = self.descriptors.iter().map(Descriptor::to_wire).collect();
        let (domain, reservation_id) = (DOMAIN.into(), id.into());
        let request = KuadrantCommitRequest { domain, descriptors, reservation_id, actual_amount };
        self.client.exchange(COMMIT, &request)
    }

    /// Returns `reservation_released`.
    fn commit(&mut self, id: &str, actual_amount: u64) -> bool {
        self.try_commit(id, actual_amount).expect("an answer").reservation_released
    }
}

fn node() -> Node {
    Node::start(&Config::new(LIMITS).listen(LISTEN))
}

fn user(name: &str) -> Descriptor {
    Descriptor::of(&[("user", name)])
}

/// Two gateways with 10,000 tokens each: by the configuration, and by the descriptor's own limit.
fn both_kinds(node: &Node) -> [KuadrantGateway; 2] {
    [user("alice"), user("bob").with_limit(10_000, YEAR)]
        .map(|it| KuadrantGateway::new(node, &[it]))
}

#[test]
fn a_check_spends_nothing_and_a_report_always_charges() {
    let node = node();
    for mut gateway in both_kinds(&node) {
        assert!(!gateway.send(CHECK, 10_000) && gateway.send(CHECK, 10_001));
        assert!(!gateway.send(REPORT, 9_999));
        assert!(!gateway.send(CHECK, 0));
        assert_eq!(gateway.left(), [1]);
        assert!(!gateway.send(REPORT, 1));
        assert!(gateway.send(CHECK, 0), "the budget is spent exactly");
        assert!(!gateway.send(REPORT, 500));
        assert_eq!(gateway.reserve(0), None, "the bucket is in debt");
    }
}

#[test]
fn open_reservations_count_until_their_commit() {
    let node = node();
    for mut gateway in both_kinds(&node) {
        let ids: Vec<_> = (0..20).filter_map(|_| gateway.reserve(1_000)).collect();
        assert_eq!(ids.len(), 10);
        assert!(gateway.send(CHECK, 0), "a check sees them");
        assert!(ids.iter().all(|id| gateway.commit(id, 400)));
        assert_eq!((0..20).filter_map(|_| gateway.reserve(1_000)).count(), 6);
    }
}

/// Kuadrant's policies reserve 0 unless they name an amount.
#[test]
fn a_repeated_commit_charges_once() {
    let node = node();
    for mut gateway in both_kinds(&node) {
        for (estimate, left) in [(0, 8_500), (1_000, 7_000), (2_000, 5_500)] {
            let id = gateway.reserve(estimate).expect("granted");
            assert_eq!([(); 3].map(|()| gateway.commit(&id, 1_500)), [true, false, false]);
            assert_eq!(gateway.left(), [left]);
        }
    }
}

#[test]
fn a_commit_without_a_known_id_is_a_debit() {
    let node = node();
    let mut gateway = KuadrantGateway::new(&node, &[user("alice")]);
    let never_issued = "0123456789abcdef0123456789abcdef";
    for (id, left) in [(FOREIGN_ID, 9_900), (never_issued, 9_800), ("", 9_500)] {
        assert_eq!([(); 3].map(|()| gateway.commit(id, 100)), [false; 3]);
        assert_eq!(gateway.left(), [left], "`{id}`");
    }
}

#[test]
fn a_late_commit_charges_once() {
    let node = node();
    let mut gateway = KuadrantGateway::new(&node, &[user("alice")]);
    gateway.ttl = Some(messages::Duration { seconds: 0, nanos: 50_000_000 });
    let id = gateway.reserve(1_000).expect("granted");
    wait_until("the estimate is back", Duration::from_secs(10), || gateway.left() == [10_000]);
    assert_eq!([(); 2].map(|()| gateway.commit(&id, 300)), [false; 2]);
    assert_eq!(gateway.left(), [9_700]);
}

#[test]
fn several_descriptors_make_one_reservation() {
    let node = node();
    let descriptors = [user("alice"), user("team").with_limit(1_500, YEAR), user("bob")];
    let mut gateway = KuadrantGateway::new(&node, &descriptors);
    let id = gateway.reserve(1_000).expect("granted");
    assert_eq!(gateway.reserve(1_000), None);
    assert_eq!(gateway.left(), [9_000, 500, 9_000]);
    assert!(gateway.commit(&id, 200));
    assert_eq!(gateway.left(), [9_800, 1_300, 9_800]);
    gateway.descriptors[1] = user("team").with_limit(0, YEAR);
    assert_eq!(gateway.reserve(0), None);
}

#[test]
fn a_reservation_takes_a_slot() {
    let node = node();
    let mut gateway = KuadrantGateway::new(&node, &[Descriptor::of(&[("slots", "alice")])]);
    let ids: Vec<_> = (0..3).filter_map(|_| gateway.reserve(0)).collect();
    assert_eq!(ids.len(), 2);
    assert!(gateway.commit(&ids[0], 10));
    assert_eq!((0..3).filter_map(|_| gateway.reserve(0)).count(), 1);
}

#[test]
fn invalid_calls_are_refused_and_counted() {
    let table = |n| format!("[[envoy]]\ndescriptor = [\"u{n}\"]\nkey = \"k\"\nunit = \"u{n}\"\n");
    let tables: String = (0..5).map(table).collect();
    let node = Node::start(&Config::new(&format!("{LIMITS}{tables}")).listen(LISTEN));
    let five_units: Vec<_> = (0..5).map(|n| Descriptor::of(&[(&format!("u{n}"), "")])).collect();
    let id = KuadrantGateway::new(&node, &five_units[..4]).reserve(1).expect("granted");
    for descriptors in [Vec::new(), vec![user("alice"); 65], five_units] {
        let mut gateway = KuadrantGateway::new(&node, &descriptors);
        assert_eq!(gateway.try_reserve(1).expect_err("refused").code(), INVALID_ARGUMENT);
        assert_eq!(gateway.try_commit(&id, 1).expect_err("refused").code(), INVALID_ARGUMENT);
    }
    assert_eq!(node.metrics().errors("envoy", "malformed"), 6);
}

#[test]
fn commits_at_several_nodes_charge_once() {
    let listeners = format!("[node.a.listen]\n{LISTEN}\n[node.b.listen]\n{LISTEN}\n");
    let nodes = Fleet::new(&["a", "b"], &format!("{listeners}{LIMITS}")).start();
    let mut gateways = [0, 1].map(|at| KuadrantGateway::new(&nodes[at], &[user("alice")]));
    let mut id = None;
    wait_until("the node has its share", PATIENCE, || {
        id = gateways[0].reserve(1_000);
        id.is_some()
    });
    let id = id.expect("granted");
    assert!(gateways[1].commit(&id, 400));
    gateways[0].commit(&id, 400);
    gateways[0].commit(FOREIGN_ID, 100);
    for gateway in &mut gateways {
        wait_until("the node has both charges", PATIENCE, || gateway.left() == [9_500]);
    }
}

const POLICIES: &str = r#"
[[limit]]
name = "per-key"
rate = "100/day"

[[limit]]
name = "user"
endpoint = "user"
rate = "2/day"

[[limit]]
name = "global"
endpoint = "global"
rate = "3/day"

[[envoy]]
descriptor = ["limit.user__1a2b", "auth.identity.userid"]
key = "{auth.identity.userid}"
endpoint = "user"

[[envoy]]
descriptor = ["limit.global__3c4d"]
key = "all"
endpoint = "global"
"#;

#[test]
fn each_limit_of_a_merged_descriptor_applies() {
    let node = Node::start(&Config::new(POLICIES).listen(LISTEN));
    let mut client = GrpcClient::connect(&node);
    let answers = ["ann", "ann", "ann", "bob", "bob"].map(|user| {
        let entries = [
            ("limit.global__3c4d", "1"),
            ("limit.unmapped__5e6f", "1"),
            ("limit.user__1a2b", "1"),
            ("auth.identity.userid", user),
        ];
        let reply = client.check(&call(DOMAIN, &[Descriptor::of(&entries)])).expect("an answer");
        let [status] = &reply.statuses[..] else { panic!("{reply:?}") };
        format!("{} {}", status.name, if reply.is_over { "denies" } else { "allows" })
    });
    assert_eq!(
        answers,
        ["user allows", "user allows", "user denies", "global allows", "global denies"]
    );
}

#[test]
fn the_descriptor_of_metric_labels_costs_nothing() {
    let limits =
        POLICIES.replace("endpoint = \"global\"\n", "endpoint = \"global\"\nunit = \"tokens\"\n");
    let node = Node::start(&Config::new(&limits.replace("3/day", "9000/day")).listen(LISTEN));
    let descriptors =
        [Descriptor::of(&[("limit.global__3c4d", "1")]), Descriptor::of(&[("user", "ann")])];
    let mut gateway = KuadrantGateway::new(&node, &descriptors);
    assert!(gateway.reserve(5_000).is_some());
    assert!(!gateway.send(REPORT, 1_000));
    assert_eq!(gateway.left().len(), 2);
    assert_eq!(testkit::fleet::left(&node, "ann"), 100);
}

#[test]
fn a_merged_limit_without_a_mapping_gets_the_default_one() {
    let own = "[[limit]]\nname = 'own'\nattributes = { 'limit.own__7a' = '1' }\nrate = '1/day'\n";
    let node = Node::start(&Config::new(&format!("{own}{POLICIES}")).listen(LISTEN));
    let mut client = GrpcClient::connect(&node);
    let merged = [Descriptor::of(&[("limit.global__3c4d", "1"), ("limit.own__7a", "1")])];
    let answers =
        [(); 2].map(|()| client.check(&call(DOMAIN, &merged)).expect("an answer").is_over);
    assert_eq!(answers, [false, true]);
}
