//! `rlnode usage` for finished periods, unlimited plans and keys of several parts.
//!
//! No test can wait for midnight. Instead, the nodes stop, and their journals are moved into the past.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};
use testkit::fleet::{await_connected, await_reachable};
use testkit::node::STATE_DIRECTORY;
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Config, Fixture, Fleet, Node, run, wait_until};

use super::customers::{command, export};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const ROWS: &str = "ann,pro\nmax,enterprise\n";

/// A day in the time zone that has noon when the test begins.
struct Today {
    zone: String,
    start_ms: u64,
    began_ms: u64,
}

impl Today {
    fn new() -> Self {
        let began_ms = unix_ms();
        let hour = (began_ms % DAY_MS / HOUR_MS).cast_signed();
        // These zones have the opposite sign of their offset.
        let zone = format!("Etc/GMT{:+}", hour - 12);
        Self { zone, start_ms: began_ms - began_ms % HOUR_MS - 12 * HOUR_MS, began_ms }
    }

    /// A daily limit with `settings`, and a journal that outlasts each process.
    fn limit(&self, settings: &str) -> String {
        format!(
            "[storage]\ndir = '{{node}}.usage'\n[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\n\
             limit = '10 per calendar-day'\ntime_zone = '{}'\n{settings}\n",
            self.zone
        )
    }

    fn with_table(&self, settings: &str) -> String {
        let plans = "plan = [{ name = 'pro', limit = '100 per calendar-day' }, \
                     { name = 'enterprise', unlimited = true }]";
        self.limit(&format!("customers = 'customers.csv'\n{plans}\n{settings}"))
    }

    /// Makes the journals in `folder` those of nodes that started the day before yesterday, and stopped
    /// yesterday at this time.
    fn pass(&self, folder: &Path) {
        let folders =
            fs::read_dir(folder).expect("a folder").map(|it| it.expect("an entry").path());
        let journals = folders.filter(|it| it.extension().is_some_and(|it| it == "usage"));
        for file in journals.flat_map(|it| fs::read_dir(it).expect("a journal")) {
            let path = file.expect("a file").path();
            let mut bytes = fs::read(&path).expect("file I/O");
            let mut rest = bytes.as_mut_slice();
            while rest.starts_with(b"RLNJ") {
                let length = u32::from_le_bytes(rest[12..16].try_into().expect("four bytes"));
                let (frame, later) = rest.split_at_mut(80 + length as usize);
                self.backdate(frame);
                rest = later;
            }
            fs::write(path, bytes).expect("file I/O");
        }
    }

    /// See `storage-format.md`.
    fn backdate(&self, frame: &mut [u8]) {
        let unix_ns = u64::from_le_bytes(frame[40..48].try_into().expect("eight bytes"));
        let clocks = [0, 0, unix_ns - DAY_MS * 1_000_000];
        frame[24..48].copy_from_slice(clocks.map(u64::to_le_bytes).as_flattened());
        lower(&mut frame[80..], self.start_ms..=self.start_ms, DAY_MS);
        let started = self.began_ms / MINUTE_MS..=unix_ms() / MINUTE_MS + 1;
        lower(&mut frame[80..], started, 2 * DAY_MS / MINUTE_MS);
        let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
        let add = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), shift);
        let checksum = !frame[8..].iter().fold(u32::MAX, add);
        frame[4..8].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Takes `by` off each varint in `payload` that is one of `numbers`.
fn lower(payload: &mut [u8], numbers: RangeInclusive<u64>, by: u64) {
    let varint = |number: u64| {
        let groups = (0..=number.ilog2() / 7).map(|group| number >> (7 * group));
        groups
            .map(|rest| (rest.to_le_bytes()[0] & 0x7f) | (u8::from(rest > 0x7f) << 7))
            .collect::<Vec<_>>()
    };
    for (old, new) in numbers.map(|number| (varint(number), varint(number - by))) {
        while let Some(at) = payload.windows(old.len()).position(|it| it == old) {
            payload[at..at + old.len()].copy_from_slice(&new);
        }
    }
}

#[track_caller]
fn list(node: &Node, flags: &str) -> Value {
    serde_json::from_str(&command(node, &format!("usage --json{flags}"), 0).stdout).expect("JSON")
}

/// The units of each row, and why the list is partial.
#[track_caller]
fn totals(node: &Node, flags: &str) -> Value {
    let listed = list(node, flags);
    let used: Vec<_> =
        listed["usage"].as_array().expect("rows").iter().map(|it| &it["used"]).collect();
    assert_eq!(listed["is_partial"], listed["partial"] != json!([]));
    json!([used, listed["partial"]])
}

#[track_caller]
fn await_totals(node: &Node, flags: &str, expected: &Value) {
    let what = format!("{expected} at {}", node.fixture().node());
    wait_until(&what, 2 * PATIENCE, || totals(node, flags) == *expected);
}

#[test]
fn a_node_lists_yesterday_in_every_form_until_it_loses_its_storage() {
    let today = Today::new();
    let fixture = Fixture::new(&Config::new(&today.with_table("")));
    export(fixture.folder(), ROWS);
    let node = fixture.start();
    command(&node, "check / ann --cost 90", 0);
    command(&node, "check / max --cost 5000", 0);
    assert_eq!(totals(&node, ""), json!([[90, 5_000], ["start"]]));
    node.stop();
    today.pass(fixture.folder());

    let mut node = fixture.start();
    command(&node, "check / ann --cost 100", 0);
    command(&node, "key reset ann", 0);
    node.restart();
    assert_eq!(totals(&node, ""), json!([[0, 0], []]));
    assert_eq!(totals(&node, " --previous"), json!([[90, 5_000], []]));
    assert_eq!(totals(&node, " --previous --above 80%"), json!([[90], []]));
    let row = &list(&node, " --previous")["usage"][1];
    let period = json!([today.start_ms - DAY_MS, today.start_ms, "unlimited"]);
    assert_eq!(json!([row["period_start_ms"], row["period_end_ms"], row["standing"]]), period);
    let day = row["first_day"].as_str().expect("a day");
    let text = command(&node, "usage --previous", 0);
    let words: Vec<_> = text.stdout.lines().nth(2).expect("a row").split_whitespace().collect();
    assert_eq!(words, ["api", "enterprise", "5000", "unlimited", "-", day, day, "max"]);
    assert!(!format!("{text:?}").contains("partial"), "{text:?}");
    let csv = command(&node, "usage --previous --csv", 0).stdout;
    assert!(csv.contains(&format!("\nann,api,pro,counted,100,90,,,,{day},{day},\n")), "{csv}");

    node.stop();
    fs::remove_dir_all(fixture.folder().join(format!("{}.usage", fixture.node()))).unwrap();
    let node = fixture.start();
    assert_eq!(totals(&node, " --previous --above 80%"), json!([[], ["start"]]));
    let text = command(&node, "usage --previous", 0);
    assert!(text.stdout.ends_with("\nthis list is partial: start\n"), "{text:?}");
    assert!(text.stderr.contains("without stored usage"), "{text:?}");
    assert!(command(&node, "usage --previous --csv", 0).stdout.ends_with(",start\n"));
}

/// The files looked as if the node had been down, and the list vouched for totals that were too low.
#[test]
fn a_start_after_a_time_without_storage_vouches_for_no_earlier_period() {
    for is_crash in [false, true] {
        let today = Today::new();
        let text = today.with_table("").replace("[storage]\ndir = '{node}.usage'\n", "");
        let fixture = Fixture::new(&Config::new(&text));
        // Without a state directory, the default folder lies beside the file.
        let start = || {
            let mut command = fixture.command();
            command.env(STATE_DIRECTORY, "");
            Node::spawn_unready(Arc::clone(&fixture), command).await_ready()
        };
        export(fixture.folder(), ROWS);
        let node = start();
        command(&node, "check / ann --cost 90", 0);
        node.stop();
        today.pass(fixture.folder());

        let node = start();
        assert_eq!(totals(&node, ""), json!([[0, 0], []]));
        if is_crash {
            node.crash();
        } else {
            node.stop();
            let stored = fs::read_to_string(fixture.config_path()).expect("file I/O");
            fs::write(fixture.config_path(), format!("storage = false\n{stored}"))
                .expect("file I/O");
            let node = start();
            command(&node, "check / ann --cost 7", 0);
            node.stop();
            fs::write(fixture.config_path(), stored).expect("file I/O");
        }
        assert_eq!(totals(&start(), ""), json!([[0, 0], ["start"]]), "{is_crash}");
    }
}

#[test]
fn a_customer_whose_row_has_gone_keeps_the_former_period_in_the_list() {
    let text = "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\nlimit = '10 per calendar-month'\n\
                customers = 'customers.csv'\nplan = [{ name = 'pro', limit = '100 per calendar-year' }]\n";
    let fixture = Fixture::new(&Config::new(text));
    export(fixture.folder(), "ann,pro\nbob,pro\n");
    let node = fixture.start();
    command(&node, "check / ann --cost 90", 0);
    export(fixture.folder(), "bob,pro\n");
    command(&node, "reload", 0);
    fs::write(fixture.folder().join("keys"), "ann\n").expect("file I/O");
    assert_eq!(totals(&node, " --previous --keys keys"), json!([[90, 0], ["moved", "start"]]));
}

#[test]
fn yesterday_outlasts_a_stop_of_all_members_and_reaches_one_that_joins() {
    let today = Today::new();
    let fleet = Fleet::new(&["a", "b", "c"], &today.with_table(""));
    export(fleet.folder(), ROWS);
    let nodes = fleet.start();
    for node in &nodes {
        command(node, "check / ann --cost 20 --op debit", 0);
        command(node, "check / max --cost 700", 0);
    }
    nodes.iter().for_each(|node| await_totals(node, "", &json!([[60, 2_100], ["start"]])));
    nodes.into_iter().for_each(Node::stop);
    today.pass(fleet.folder());
    fs::remove_dir_all(fleet.folder().join("c.usage")).unwrap();

    let mut nodes = fleet.start();
    await_connected(&nodes);
    nodes.iter().for_each(|node| await_totals(node, " --previous", &json!([[60, 2_100], []])));
    assert_eq!(totals(&nodes[2], ""), json!([[0, 0], []]));

    nodes.remove(0).crash();
    await_reachable(&nodes[0], 2);
    await_totals(&nodes[0], " --previous", &json!([[60, 2_100], ["members"]]));
}

#[test]
fn an_exact_limit_counts_its_unlimited_plans_at_every_member() {
    let voters = "[exact]\nvoters = ['a', 'b', 'c']\ndir = '{node}.exact'\n";
    let fleet = Fleet::new(
        &["a", "b", "c"],
        &format!("{voters}{}", Today::new().with_table("exact = true")),
    );
    export(fleet.folder(), ROWS);
    let nodes = fleet.start();
    let has_leader = |node: &Node| {
        let address = node.http_path().display().to_string();
        run(&["usage", "--addr", &address]).code == Some(0)
    };
    wait_until("a leader", 3 * PATIENCE, || nodes.iter().all(has_leader));
    nodes.iter().for_each(|node| drop(command(node, "check / max --cost 700", 0)));
    await_totals(&nodes[1], "", &json!([[0, 2_100], ["start"]]));
    assert_eq!(totals(&nodes[1], " --previous"), json!([[0, 0], ["start"]]));
}

#[test]
fn keys_of_several_parts_come_whole_or_in_columns() {
    let today = Today::new();
    let fixture = Fixture::new(&Config::new(&today.limit("key = '{org}:{key}'")));
    let node = fixture.start();
    command(&node, "check / read --attribute org=acme --cost 3", 0);
    command(&node, "check / b:read --attribute org=a --cost 4", 0);
    node.stop();
    today.pass(fixture.folder());
    let node = fixture.start();

    let write = |text: &str| fs::write(fixture.folder().join("keys"), text).expect("file I/O");
    write("acme:read\nacme:write\n");
    assert_eq!(totals(&node, " --previous --keys keys"), json!([[3, 0], []]));
    write("class,company\nb:read,a\nread,a:b\n");
    let in_columns = " --previous --keys keys --column company --column class";
    assert_eq!(totals(&node, in_columns), json!([[4, 0], []]));
    assert_eq!(list(&node, in_columns)["usage"][0]["key"], "a:b:read");
    for (keys, why) in
        [("secret:b:read\n", "several ways"), ("secret\n", "does not have the parts")]
    {
        write(keys);
        let error = command(&node, "usage --keys keys", 2).stderr;
        assert!(error.contains(why) && error.contains("`{org}:{key}`"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn members_list_yesterday_for_the_plans_that_checks_name() {
    let today = Today::new();
    let plans = "plan_attribute = 'plan'\nplan = [{ name = 'pro', limit = '100 per \
                 calendar-day' }, { name = 'enterprise', unlimited = true }]";
    let fleet = Fleet::new(&["a", "b"], &today.limit(plans));
    fs::write(fleet.folder().join("keys"), "ann\nmax\n").expect("file I/O");
    let nodes = fleet.start();
    for node in &nodes {
        command(node, "check / ann --attribute plan=pro --cost 20", 0);
        command(node, "check / max --attribute plan=enterprise --cost 700", 0);
    }
    let counted = json!([[40, 1_400], ["start"]]);
    nodes.iter().for_each(|node| await_totals(node, " --keys keys", &counted));
    nodes.into_iter().for_each(Node::stop);
    today.pass(fleet.folder());

    let nodes = fleet.start();
    for node in &nodes {
        await_totals(node, " --previous --keys keys", &json!([[40, 1_400], []]));
        let row = &list(node, " --previous --keys keys")["usage"][1];
        assert_eq!(json!([row["plan"], row["standing"]]), json!(["enterprise", "unlimited"]));
    }
}

#[test]
fn only_limits_with_a_calendar_have_a_previous_period() {
    let hourly =
        super::customers::LIMIT.replace("\"api\"", "'burst'").replace("gold", "enterprise");
    let node = super::customers::start(&format!("{hourly}{}", Today::new().with_table("")), ROWS);
    assert_eq!(totals(&node, " --previous"), json!([[0, 0], ["start"]]));
    let error = command(&node, "usage --previous --limit burst", 2).stderr;
    assert!(error.contains("calendar-month"), "{error}");
}
