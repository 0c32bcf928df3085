//! Seeded sequences of ordinary operations, against a cluster and against a standalone node.
//!
//! Each seed is a customer, who checks, refunds, reserves, changes plan and billing day, and gets
//! overrides in six limits. It is also a [guesser](super::guessers) under a lockout, a
//! [typist](super::typists) in a log, and a [subscriber](super::subscribers) whose row comes late.
//! Several customers share a run, whose first seed decides the reloads and restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;

use rng::Rng;
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::fleet::await_connected;
use testkit::http::HttpConnection;
use testkit::time::PATIENCE;
use testkit::{Fleet, Node, Stopwatch, pause, process};

use super::features::command;
use super::guessers::{self, Guesser};
use super::model::{PAID, UsageModel};
use super::subscribers::{self, Subscriber};
use super::typists::{self, Typist};
use super::{CLUSTER, LOGINS, VOTERS, await_voters, hosts};

const NAMES: [&str; 3] = ["a", "b", "c"];
const LIMITS: [&str; 6] =
    ["bucket", "window", "month", "exact-bucket", "exact-window", "exact-month"];
const STORAGE: &str = "[storage]\ndir = \"{node}.data\"\n";
const STANDALONE: &str =
    "[listen]\nudp = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nunix = \"a.sock\"\n";
/// The units of the small plan, and of an override.
const SMALL: u64 = 10;
const ESTIMATE: u64 = 40;
/// Each export of the table reaches one host per round. In one more round, all hosts agree.
const EXPORTS: usize = 4;
/// All nodes hear of a round within this time, and the limit's own quota forgets it.
const ROUND_GAP: Duration = Duration::from_millis(1_100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Row {
    Paid,
    Small,
    Missing,
}

/// One seed in one limit.
#[derive(Debug)]
struct Customer {
    seed: u64,
    limit: &'static str,
    rng: Rng,
    /// What each host's table says, and the latest export.
    rows: Vec<Row>,
    exported: Row,
    /// The period in each host's table. In a month, that is the days since the billing day.
    periods: Vec<u64>,
    has_override: bool,
    /// Its id, and the period that it came from.
    reservation: Option<(Value, u64)>,
    usage: BTreeMap<u64, UsageModel>,
    story: Vec<String>,
}

impl Customer {
    fn new(seed: u64, limit: &'static str, hosts: usize) -> Self {
        let mut rng = Rng::new(seed);
        let exported = rng.one_of(&[Row::Paid, Row::Paid, Row::Missing]);
        let (rows, usage, story) = (vec![exported; hosts], BTreeMap::new(), Vec::new());
        Self {
            seed,
            limit,
            rng,
            rows,
            exported,
            periods: vec![0; hosts],
            has_override: false,
            reservation: None,
            usage,
            story,
        }
    }

    fn has_everywhere(&self, row: Row) -> bool {
        !self.has_override
            && self.rows.iter().all(|it| *it == row)
            && self.periods.iter().all(|it| *it == self.periods[0])
    }

    /// Counts `units` in `period`. While the hosts' periods differ, the leader's may get them instead.
    fn add(&mut self, period: u64, units: i64, is_certain: bool) {
        let periods = BTreeSet::from_iter(self.periods.iter().copied().chain([period]));
        let is_only = periods.len() == 1;
        for period in periods {
            self.usage.entry(period).or_default().add(units, is_certain && is_only);
        }
    }

    fn ask(&self, node: &Node, route: &str, mut body: Value) -> Value {
        (body["key"], body["endpoint"]) = (self.seed.to_string().into(), self.limit.into());
        if !route.contains("override") {
            body["max_wait_ms"] = 1_000.into();
        }
        post(node, route, &body)
    }

    fn act(&mut self, nodes: &[Node]) {
        let (host, cost) =
            (self.rng.index(NAMES.len()) % nodes.len(), self.rng.one_of(&[1, 5, 60, 300]));
        let (node, is_paid, choice) =
            (&nodes[host], self.has_everywhere(Row::Paid), self.rng.below(8));
        let period = self.periods[host];
        let step = match (choice, self.reservation.take_if(|_| choice < 4)) {
            (_, Some((id, period))) => {
                let cost = cost.min(2 * ESTIMATE);
                assert_eq!(
                    post(node, "commit", &json!({"id": id, "cost": cost}))["accepted"],
                    true,
                    "{self:#?}"
                );
                self.add(period, cost.cast_signed() - ESTIMATE.cast_signed(), is_paid);
                format!("commit {cost}")
            }
            (0 | 1, _) if is_paid => self.spend((nodes, host), "reserve", ESTIMATE),
            (2, _) if self.usage[&period].least > cost + ESTIMATE => {
                self.ask(node, "check", json!({"op": "refund", "cost": cost}));
                self.add(period, -cost.cast_signed(), is_paid);
                format!("refund {cost}")
            }
            (3, _) => self.switch_override(node),
            _ => self.spend((nodes, host), "check", cost),
        };
        self.story.push(format!("{step} at {host} under {:?}", self.rows));
    }

    fn spend(&mut self, (nodes, host): (&[Node], usize), route: &str, cost: u64) -> String {
        let mut answer = self.ask(&nodes[host], route, json!({"cost": cost}));
        let (has_passed, is_paid) = (answer["allowed"] == true, self.has_everywhere(Row::Paid));
        let period = self.periods[host];
        let is_right = match (has_passed, is_paid) {
            (true, true) => self.usage[&period].may_pass(cost),
            (true, false) => !self.has_override || cost <= SMALL,
            (false, _) => {
                answer["reason"] != "limit" || !is_paid || self.usage[&period].may_deny(cost)
            }
        };
        assert!(is_right, "{route} of {cost}: {answer} for {self:#?}");
        if has_passed {
            self.add(period, cost.cast_signed(), answer["limit"] == PAID);
        }
        if has_passed && route == "reserve" {
            self.reservation = Some((answer["reservation"]["id"].take(), period));
        }
        format!("{route} {cost}: {} of {}", answer["reason"], answer["limit"])
    }

    fn switch_override(&mut self, node: &Node) -> String {
        let mut body = json!({"limit_name": self.limit});
        self.has_override ^= true;
        if self.has_override {
            let (setting, quota) = lasting(self.limit, SMALL);
            body[setting] = quota.into();
        }
        let route = if self.has_override { "keys/override" } else { "keys/end-override" };
        self.ask(node, route, body);
        route.into()
    }

    fn await_usage(&self, nodes: &[Node]) {
        let (clock, peek) =
            (Stopwatch::start(), |it| self.ask(it, "check", json!({"op": "peek", "cost": 0})));
        loop {
            let left: Vec<_> =
                nodes.iter().map(|it| peek(it)["remaining"].as_u64().expect("a number")).collect();
            if self.usage[&self.periods[0]].explains(&left) {
                return;
            }
            assert!(clock.elapsed() < 3 * PATIENCE, "{left:?} are left for {self:#?}");
            pause(Duration::from_millis(100));
        }
    }
}

pub(super) fn post(node: &Node, route: &str, body: &Value) -> Value {
    let mut connection = HttpConnection::unix(&node.http_path()).expect("the node listens");
    let answer = connection
        .request("POST", &format!("/v1/{route}"), &[], body.to_string().as_bytes())
        .json();
    assert!(answer["error"].is_null(), "{route} {body}: {answer}");
    answer
}

/// The setting and the value of a quota that does not refill during the test.
fn lasting(limit: &str, units: u64) -> (&'static str, String) {
    match limit.trim_start_matches("exact-") {
        "bucket" => ("rate", format!("{units}/365d")),
        "month" => ("limit", format!("{units} per calendar-month")),
        _ => ("limit", format!("{units} per 365d")),
    }
}

fn limits_of(host: &str) -> String {
    let texts = LIMITS.map(|name| {
        let own = if name.ends_with("bucket") { "rate = '10/s'" } else { "algorithm = 'fixed-window'\nlimit = '10 per 1s'" };
        let (columns, zone) = match name.ends_with("month") {
            true => ("columns = { billing_day = 'since' }\n", "time_zone = 'Europe/Berlin'\n"),
            false => ("", ""),
        };
        let plans = [("Paid", PAID), ("Small", SMALL)].map(|(plan, units)| {
            let (setting, quota) = lasting(name, units);
            format!("[[limit.plan]]\nname = '{plan}'\n{setting} = '{quota}'\n{zone}")
        });
        let (is_exact, plans) = (name.starts_with("exact"), plans.concat());
        format!("[[limit]]\nname = '{name}'\nendpoint = '{name}'\n{own}\nexact = {is_exact}\ncustomers = '{host}.csv'\n{columns}{plans}")
    });
    texts.concat()
}

/// Gives `host` the latest export and lockouts, which depend on their `version`. A seed has the same
/// row in all limits.
fn export(fleet: &Fleet, host: usize, version: usize, keys: &mut SeededKeys) {
    // All hosts get the same day, and none falls into the test.
    static BEGAN_S: LazyLock<u64> = LazyLock::new(|| testkit::time::unix_ms() / 1_000);
    let name = NAMES[host];
    let limits = [
        limits_of(name),
        guessers::limits(1 + version % 2),
        typists::limits(),
        subscribers::limits(name),
    ];
    hosts::configure(fleet, name, &limits.concat());
    let table = subscribers::table(&keys.subscribers, version);
    hosts::put(&fleet.folder().join(format!("{name}.subscribers.csv")), &table);
    let customers = &mut keys.customers;
    // With three days, many changes are undone.
    let days = |seed| 1 + 11 * Rng::new(seed).fork(version as u64).below(3);
    let since = |seed| *BEGAN_S - 86_400 * days(seed);
    for customer in customers.iter_mut() {
        let period = if customer.limit.ends_with("month") { days(customer.seed) } else { 0 };
        customer.rows[host] = customer.exported;
        customer.periods[host] = period;
        customer.usage.entry(period).or_default();
    }
    let listed = customers.iter().filter(|it| it.limit == LIMITS[0] && it.exported != Row::Missing);
    let rows: Vec<_> =
        listed.map(|it| format!("{},{:?},{}\n", it.seed, it.exported, since(it.seed))).collect();
    hosts::put(
        &fleet.folder().join(format!("{name}.csv")),
        &format!("key,plan,since\nidle,Paid,\n{}", rows.concat()),
    );
}

fn await_whole(nodes: &[Node]) {
    if nodes.len() > 1 {
        await_connected(nodes);
        await_voters(nodes);
    }
}

/// Restarts a node in some rounds: in place, or from its storage.
fn disturb(fleet: &Fleet, nodes: &mut Vec<Node>, rng: &mut Rng) -> String {
    let (host, choice) = (rng.index(NAMES.len()) % nodes.len(), rng.below(6));
    match choice {
        0 => nodes[host].restart(),
        1 => {
            nodes.remove(host).end(Signal::TERM);
            nodes.insert(host, hosts::spawn(fleet, NAMES[host]).await_ready());
        }
        _ => return String::new(),
    }
    await_whole(nodes);
    format!("{} of {host}", if choice == 0 { "restart" } else { "stop and start" })
}

/// Freezes the leader while the typists call it in vain.
fn stall_leader(nodes: &[Node], typists: &mut [Typist]) {
    let leader = await_voters(nodes);
    nodes[leader].suspend();
    std::thread::scope(|scope| {
        for typist in &mut *typists {
            scope.spawn(|| typist.give_up(&nodes[(leader + 1) % nodes.len()]));
        }
    });
    nodes[leader].signal(Signal::CONT);
    await_whole(nodes);
    typists.iter_mut().for_each(|it| it.await_usage(nodes));
}

/// The keys of all seeds of a run.
struct SeededKeys {
    customers: Vec<Customer>,
    guessers: Vec<Guesser>,
    typists: Vec<Typist>,
    subscribers: Vec<Subscriber>,
}

impl SeededKeys {
    fn new(seeds: Range<u64>, hosts: usize) -> Self {
        let customers = |seed| LIMITS.map(|it| Customer::new(seed, it, hosts));
        let guessers = |seed| guessers::LIMITS.map(|it| Guesser::new(seed, it));
        let typists = |seed| typists::LIMITS.map(|it| Typist::new(seed, it));
        Self {
            customers: seeds.clone().flat_map(customers).collect(),
            guessers: seeds.clone().flat_map(guessers).collect(),
            typists: seeds.clone().flat_map(typists).collect(),
            subscribers: seeds.map(Subscriber::new).collect(),
        }
    }

    fn act(&mut self, nodes: &[Node]) {
        self.typists.iter_mut().for_each(|it| it.act(nodes));
        self.subscribers.iter_mut().for_each(|it| it.act(nodes));
        self.customers.iter_mut().for_each(|it| it.act(nodes));
        self.guessers.iter_mut().for_each(|it| it.act(nodes));
        self.typists.iter_mut().for_each(|it| it.await_usage(nodes));
    }

    /// Ends what is temporary, and compares every key with its model.
    fn judge(self, nodes: &[Node]) {
        let Self { mut customers, guessers, mut typists, subscribers } = self;
        for customer in customers.iter_mut().filter(|it| it.has_override) {
            customer.switch_override(&nodes[0]);
        }
        typists.iter_mut().for_each(|it| while it.settle_any(&nodes[0]) {});
        customers.iter().for_each(|it| it.await_usage(nodes));
        guessers.iter().for_each(|it| it.await_standing(nodes));
        subscribers.iter().for_each(|it| it.await_period(nodes));
        typists.iter_mut().for_each(|it| it.await_usage(nodes));
        typists.iter().for_each(|it| it.assert_times(nodes));
        assert!(guessers.iter().map(|it| it.blocks).sum::<u64>() > guessers.len() as u64);
        let certain: u64 =
            customers.iter().flat_map(|it| it.usage.values()).map(|it| it.least).sum();
        assert!(certain > 100 * customers.len() as u64, "the seeds test too little");
    }
}

fn play(seeds: Range<u64>, size: usize) {
    let (fleet, mut rng) = (
        Fleet::with(&NAMES, CLUSTER, &format!("{VOTERS}{STORAGE}{LOGINS}")),
        Rng::new(seeds.start).fork(1),
    );
    if size == 1 {
        hosts::put(&fleet.folder().join("cluster.toml"), &format!("{STANDALONE}{STORAGE}"));
    }
    let mut keys = SeededKeys::new(seeds, size);
    (0..size).for_each(|host| export(&fleet, host, EXPORTS, &mut keys));
    let mut nodes = hosts::start(&fleet, &NAMES[..size]);
    await_whole(&nodes);
    for left in (0..EXPORTS).rev() {
        let rows = &[Row::Paid, Row::Small, Row::Missing][..if left == 0 { 1 } else { 3 }];
        let first = rng.index(NAMES.len());
        for round in 0..=NAMES.len() {
            keys.act(&nodes);
            if round == first && size > 1 {
                stall_leader(&nodes, &mut keys.typists);
            }
            pause(ROUND_GAP);
            let mishap = disturb(&fleet, &mut nodes, &mut rng);
            keys.customers
                .iter_mut()
                .filter(|_| !mishap.is_empty())
                .for_each(|it| it.story.push(mishap.clone()));
            if round == 0 {
                keys.customers.iter_mut().for_each(|it| it.exported = it.rng.one_of(rows));
            } else if round <= size {
                let host = (first + round) % size;
                export(&fleet, host, left, &mut keys);
                command(&nodes[host], "reload");
            }
            // Two hosts compare their usage once they have the same table.
            if round == 0 || round >= size {
                keys.customers
                    .iter()
                    .filter(|it| it.has_everywhere(Row::Paid))
                    .for_each(|it| it.await_usage(&nodes));
            }
        }
    }
    keys.judge(&nodes);
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn usage_in_a_cluster_follows_the_model() {
    play(0..10, NAMES.len());
}

#[test]
fn usage_on_a_standalone_node_follows_the_model() {
    play(0..10, 1);
}

#[test]
#[ignore = "takes eight minutes: scripts/long sequences"]
fn five_hundred_new_seeds_follow_the_model() {
    let first = testkit::time::unix_ms();
    process::report(&format!("seeds from {first}, 25 in each run"));
    std::thread::scope(|scope| {
        for (lane, size) in
            (first..first + 500).step_by(125).flat_map(|it| [(it, 1), (it, NAMES.len())])
        {
            scope.spawn(move || {
                (lane..lane + 125).step_by(25).for_each(|it| play(it..it + 25, size));
            });
        }
    });
}
