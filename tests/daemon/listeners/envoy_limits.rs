//! Limits that descriptors supply, and charges at the end of a stream.

use std::time::Duration;

use testkit::resp::RespClient;
use testkit::{Config, Fleet, Node, run, wait_until};

use crate::grpc::{Descriptor, GrpcClient, Reply, call};

const LIMITS: &str = r#"
[ban]
keys = ["mallory"]
ips = ["192.0.2.0/24"]

[allow]
keys = ["monitor"]

[[limit]]
name = "tokens"
endpoint = "tokens"
unit = "tokens"
algorithm = "sliding-log"
limit = "100 per 1h"

[[limit]]
name = "fallback"
rate = "2/day"

[[envoy]]
descriptor = ["tokens"]
key = "{tokens}"
endpoint = "tokens"
unit = "tokens"
debit = true
peek_at_zero = true
"#;
const LISTEN: &str = "envoy = \"127.0.0.1:0\"";

// The numbers of `RateLimitUnit`.
const MINUTE: i32 = 2;
const HOUR: i32 = 3;
const DAY: i32 = 4;
const YEAR: i32 = 6;

fn start() -> (Node, GrpcClient) {
    let node = Node::start(&Config::new(LIMITS).with_refunds().listen(LISTEN));
    let client = GrpcClient::connect(&node);
    (node, client)
}

fn user(name: &str) -> Descriptor {
    Descriptor::of(&[("user", name)])
}

fn tokens(name: &str) -> Descriptor {
    Descriptor::of(&[("tokens", name)])
}

#[track_caller]
fn ask(client: &mut GrpcClient, descriptors: &[Descriptor]) -> Reply {
    client.check(&call("edge", descriptors)).expect("an answer")
}

/// Whether each descriptor is over its limit, and its remaining units.
#[track_caller]
fn statuses(client: &mut GrpcClient, descriptors: &[Descriptor]) -> Vec<(bool, u32)> {
    let reply = ask(client, descriptors);
    assert_eq!(reply.is_over, reply.statuses.iter().any(|status| status.is_over));
    reply.statuses.iter().map(|status| (status.is_over, status.remaining)).collect()
}

/// How many of ten calls pass.
fn passed(client: &mut GrpcClient, descriptor: Descriptor) -> usize {
    let request = call("edge", &[descriptor]);
    (0..10).filter(|_| !client.check(&request).expect("an answer").is_over).count()
}

#[test]
fn the_response_reports_the_limit_as_it_was_sent() {
    let (_node, mut client) = start();
    for unit in 1..=7 {
        for count in [0, 1, 999_999_937, u32::MAX] {
            let peek = user("alice").with_limit(count, unit).with_hits(0);
            let status = &ask(&mut client, &[peek]).statuses[0];
            assert_eq!((status.requests_per_unit, status.unit), (count, unit));
            assert_eq!((status.remaining, status.name.as_str()), (count, "cl.throttle"));
        }
    }
}

#[test]
fn the_domain_the_entries_and_the_unit_select_the_bucket() {
    let node = Node::start(&Config::new(LIMITS).listen(LISTEN).listen("redis = \"127.0.0.1:0\""));
    let mut client = GrpcClient::connect(&node);
    let both = [user("alice").with_limit(3, HOUR), user("alice").with_limit(50, DAY)];
    assert_eq!(statuses(&mut client, &both), [(false, 2), (false, 49)]);
    assert_eq!(statuses(&mut client, &both), [(false, 1), (false, 48)]);
    let elsewhere = client.check(&call("other", &both)).expect("an answer");
    assert_eq!(elsewhere.statuses[0].remaining, 2);
    let of_model = Descriptor::of(&[("model", "small"), ("user", "alice")]).with_limit(3, HOUR);
    assert_eq!(passed(&mut client, of_model), 3);
    let throttled = RespClient::connect(&node).line("CL.THROTTLE alice 2 3 3600");
    assert_eq!(throttled.array()[2].integer(), 2);
}

#[test]
fn supplied_and_configured_limits_are_all_or_nothing() {
    let (_node, mut client) = start();
    let mixed = [user("alice").with_limit(5, HOUR), user("alice")];
    assert_eq!(statuses(&mut client, &mixed), [(false, 4), (false, 1)]);
    let costly = [mixed[0].clone().with_hits(5), user("alice")];
    assert_eq!(statuses(&mut client, &costly), [(true, 4), (false, 1)]);
    assert_eq!(statuses(&mut client, &mixed), [(false, 3), (false, 0)]);
    assert_eq!(statuses(&mut client, &mixed), [(false, 3), (true, 0)]);
    let mut refund = mixed[0].clone().with_hits(2);
    refund.is_negative = true;
    assert_eq!(statuses(&mut client, &[refund]), [(false, 5)]);
}

#[test]
fn a_count_of_zero_denies_the_call_and_keeps_the_usage() {
    let (_node, mut client) = start();
    assert_eq!(statuses(&mut client, &[user("alice").with_limit(5, DAY)]), [(false, 4)]);
    let blocked = user("alice").with_limit(0, DAY);
    assert_eq!(statuses(&mut client, &[blocked.clone(), user("bob")]), [(true, 0), (false, 2)]);
    let peek = ask(&mut client, &[blocked.with_hits(0)]);
    assert!(peek.is_over && peek.headers.iter().all(|(name, _)| name != "retry-after"));
    assert_eq!(statuses(&mut client, &[user("alice").with_limit(5, DAY)]), [(false, 3)]);
}

#[test]
fn bans_and_lists_name_the_mapped_caller() {
    let (node, mut client) = start();
    assert_eq!(passed(&mut client, user("mallory").with_limit(5, HOUR)), 0);
    let address = Descriptor::of(&[("remote_address", "192.0.2.7")]);
    assert_eq!(passed(&mut client, address.with_limit(5, HOUR)), 0);
    assert_eq!(passed(&mut client, user("monitor").with_limit(0, HOUR)), 10);

    let operate = |command| {
        let socket = node.stream_path().display().to_string();
        let ended = run(&["key", command, "eve", "--addr", &socket]);
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    };
    let eve = |hits| [tokens("eve").with_limit(100, YEAR).with_hits(hits)];
    operate("ban");
    assert!(ask(&mut client, &eve(0)).body.contains("banned"));
    assert_eq!(statuses(&mut client, &eve(30)), [(false, 70)], "a stream that began earlier");
    operate("unban");
    assert_eq!(statuses(&mut client, &eve(0)), [(false, 70)]);
}

/// The per-request limit must not invalidate a file that has a limit of its name.
#[test]
fn without_the_per_request_limit_the_configuration_decides() {
    let limits = "[[limit]]\nname = \"cl.throttle\"\nrate = \"2/day\"\n";
    let node = Node::start(&Config::new(limits).listen(LISTEN));
    assert_eq!(passed(&mut GrpcClient::connect(&node), user("alice").with_limit(5, HOUR)), 2);
    assert!(node.log().wait_for("ignores the `limit` of descriptors", Duration::from_secs(10)));
}

#[test]
fn nodes_share_the_bucket_of_a_descriptor() {
    let listeners = format!("[node.a.listen]\n{LISTEN}\n[node.b.listen]\n{LISTEN}\n");
    let fleet = Fleet::new(&["a", "b"], &format!("{listeners}{LIMITS}"));
    let nodes = fleet.start();
    let alice = |hits| [tokens("alice").with_limit(100, YEAR).with_hits(hits)];
    ask(&mut GrpcClient::connect(&nodes[0]), &alice(60));
    let mut other = GrpcClient::connect(&nodes[1]);
    wait_until("the other node has the usage", Duration::from_secs(10), || {
        statuses(&mut other, &alice(0)) == [(false, 40)]
    });
}

/// Envoy AI Gateway and agentgateway send one descriptor before the call and after it.
#[test]
fn one_descriptor_admits_a_call_and_charges_it() {
    let (_node, mut client) = start();
    for (name, last_cost) in [("exact", 40), ("above", 70)] {
        for descriptor in [tokens(name), tokens(name).with_limit(100, YEAR)] {
            let mut send = |hits| statuses(&mut client, &[descriptor.clone().with_hits(hits)])[0];
            assert_eq!([send(0), send(60)], [(false, 100), (false, 40)]);
            assert_eq!([send(0), send(last_cost)], [(false, 40), (false, 0)]);
            assert_eq!(send(0), (true, 0), "{descriptor:?}");
            assert_eq!(send(1), (false, 0), "a parallel call ends");
        }
    }
}

#[test]
fn a_spent_budget_stops_the_checks_of_the_same_call() {
    let (_node, mut client) = start();
    let before = [user("alice"), tokens("alice").with_hits(0)];
    assert_eq!(statuses(&mut client, &before), [(false, 1), (false, 100)]);
    ask(&mut client, &[tokens("alice").with_hits(100)]);
    assert_eq!(statuses(&mut client, &before), [(false, 1), (true, 0)]);
    assert_eq!(statuses(&mut client, &[user("alice")]), [(false, 0)]);
}

#[test]
fn a_window_is_a_multiple_of_a_unit_for_a_caller_that_reads_multipliers() {
    const UNKNOWN: i32 = 0;
    let tables = "[[limit]]\nname = 'l'\nrate = '5/15min'\n\
                  [[envoy]]\ndescriptor = ['new']\nkey = '{new}'\nunit_multiplier = true\n";
    let node = Node::start(&Config::new(tables).listen("envoy = \"127.0.0.1:0\""));
    let own = Descriptor::of(&[("own", "a")]).with_limit(10, MINUTE).with_multiplier(10);
    let descriptors = [Descriptor::of(&[("old", "b")]), Descriptor::of(&[("new", "c")]), own];
    let reply = GrpcClient::connect(&node).check(&call("web", &descriptors)).expect("an answer");
    let limits = reply.statuses.iter().map(|it| (it.unit, it.unit_multiplier, it.reset_s));
    let wanted = [(UNKNOWN, None, 180), (MINUTE, Some(15), 180), (MINUTE, Some(10), 60)];
    assert!(
        limits.eq(wanted.map(|(unit, count, reset_s)| (unit, count, Some(reset_s)))),
        "{reply:?}"
    );
}

/// Two budgets of 300 and 1,000, whose mappings charge as those of an import do.
fn charging(settings: &str) -> (Node, GrpcClient) {
    let budget = |name: &str, units: u64| {
        format!(
            "[[limit]]\nname = '{name}'\nendpoint = '{name}'\nrate = '1/day'\nburst = {units}\n\
             {settings}\n[[envoy]]\ndescriptor = ['{name}']\nkey = '{{{name}}}'\n\
             endpoint = '{name}'\nalways_charge = true\n"
        )
    };
    let file = budget("user", 300) + &budget("tokens", 1_000);
    let node = Node::start(&Config::new(&file).listen(LISTEN));
    let client = GrpcClient::connect(&node);
    (node, client)
}

/// A charge above what was left spent nothing, so an imported budget never ran out.
#[test]
fn a_budget_with_always_charge_runs_out_whatever_the_request_costs() {
    let (_node, mut client) = charging("");
    for (name, cost) in [("free", 0), ("paid", 1)] {
        let mut served = 0;
        while served < 30 && !ask(&mut client, &[user(name).with_hits(cost)]).is_over {
            served += 1;
            ask(&mut client, &[user(name).with_hits(70), tokens(name).with_hits(70)]);
        }
        assert_eq!(served, 5, "{name}");
        let other = ask(&mut client, &[tokens(name).with_hits(0)]);
        assert_eq!(other.statuses[0].remaining, 1_000 - 5 * 70, "a denied call charges all");
    }
}

#[test]
fn always_charge_spares_only_retries_and_charges_a_shadow_alike() {
    for settings in ["", "shadow = true"] {
        let (node, mut client) = charging(settings);
        for cost in [280, 70, 1, 1, 1, 70] {
            ask(&mut client, &[user("alice").with_hits(cost)]);
        }
        let charged = node.metrics().sum("rlnode_units_total", &[("limit", "user")]);
        assert_eq!(charged, 280 + 2 * 70, "{settings}");
    }
}
