//! Tables of customers on running nodes: reloads, `rlnode usage`, and the `key` commands.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use testkit::fleet::{left, spend};
use testkit::process::{finish, rlnode_path};
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fixture, Fleet, HttpConnection, Node, pause, run_in, wait_until};

/// Nothing refills while a test runs.
pub(super) const LIMIT: &str = r#"
[[limit]]
name = "api"
rate = "10/30d"
customers = "customers.csv"
plan = [{ name = "pro", rate = "100/30d" }, { name = "gold", rate = "700/30d" }]
"#;

/// Puts a table in place that was finished long ago, so that no reload waits for it.
pub(super) fn export(folder: &Path, rows: &str) {
    let draft = folder.join("draft");
    let mut file = File::create(&draft).expect("a writable folder");
    write!(file, "key,plan\n{rows}").expect("file I/O");
    file.set_modified(UNIX_EPOCH).expect("file I/O");
    fs::rename(draft, folder.join("customers.csv")).expect("file I/O");
}

pub(super) fn start(tables: &str, rows: &str) -> Node {
    let fixture = Fixture::new(&Config::new(tables));
    export(fixture.folder(), rows);
    fixture.start()
}

#[track_caller]
pub(super) fn command(node: &Node, words: &str, code: i32) -> Ended {
    let address = node.http_path().display().to_string();
    let words: Vec<_> = words.split(' ').chain(["--addr", &address]).collect();
    let ended = run_in(node.fixture().folder(), &words);
    assert_eq!(ended.code, Some(code), "{words:?}: {ended:?}");
    ended
}

/// Waits for the pause after an export, and for the reload that follows.
#[track_caller]
fn await_left(node: &Node, key: &str, units: u64) {
    wait_until("the new table", PATIENCE, || left(node, key) == units);
}

fn rows(node: &Node) -> u64 {
    node.status()["customers"][0]["rows"].as_u64().expect("a table")
}

#[test]
fn a_changed_table_applies_by_itself_and_a_bad_one_changes_nothing() {
    let node = start(LIMIT, "secret-ann,pro\n");
    let folder = node.fixture().folder();
    assert_eq!(spend(&node, "secret-ann", 30), 30);
    export(folder, "secret-ann,gold\nsecret-bob,pro\n");
    await_left(&node, "secret-ann", 670);

    export(folder, "secret-ann,pro\nsecret-bob,secret-cy\n");
    let error = command(&node, "reload", 1).stderr;
    assert!(error.contains("customers.csv: line 3, column 2 (`plan`)"), "{error}");
    assert_eq!((left(&node, "secret-ann"), rows(&node)), (670, 2));
    assert!(node.status()["file"]["error"].as_str().is_some_and(|it| it.contains("line 3")));
    let (status, metrics) = (command(&node, "status", 0).stdout, node.metrics());
    assert!(status.contains("table of api: 2 customers, digest "), "{status}");
    assert_eq!(metrics.get("rlnode_customers", &[("limit", "api")]), Some(2));
    assert_eq!(metrics.get("rlnode_config_in_force", &[]), Some(0));
    for text in [&error, &status, &node.status().to_string(), metrics.text(), &node.log().text()] {
        assert!(!text.contains("secret-"), "{text}");
    }

    export(folder, "secret-ann,pro\nsecret-bob,pro\n");
    await_left(&node, "secret-ann", 70);
    let why = command(&node, "why / secret-ann", 0).stdout;
    assert!(why.contains("in the table with the plan `pro`"), "{why}");
    let explained = run_in(folder, &["explain"]).stdout;
    assert!(explained.contains("2 in `pro`") && !explained.contains("secret-"), "{explained}");
    assert!(run_in(folder, &["validate"]).stdout.contains("2 customers in `api`"));
}

#[test]
fn validate_warns_if_the_customers_do_not_fit() {
    for (entries, warns) in [(2, true), (4, false)] {
        let node =
            start(&format!("[memory]\nmax_entries = {entries}\n{LIMIT}"), "ann,pro\nbob,pro\n");
        let ended = run_in(node.fixture().folder(), &["validate"]);
        let has_warned = format!("{ended:?}").contains("raise `max_entries` in [memory]");
        assert_eq!((ended.code, has_warned), (Some(0), warns), "{ended:?}");
    }
}

#[test]
fn an_export_in_progress_is_not_loaded_even_on_request() {
    let node = start(LIMIT, "ann,pro\n");
    let mut file = File::create(node.fixture().folder().join("customers.csv")).expect("a file");
    writeln!(file, "key,plan\nann,gold").expect("file I/O");
    let mut written = 1;
    std::thread::scope(|scope| {
        let reload = scope.spawn(|| command(&node, "reload", 1).stderr);
        while !reload.is_finished() {
            writeln!(file, "k{written},pro").expect("file I/O");
            written += 1;
            pause(Duration::from_millis(50));
        }
        assert!(reload.join().expect("it ends").contains("still being written"));
    });
    assert_eq!(left(&node, "ann"), 100);
    drop(file);
    wait_until("the whole table", PATIENCE, || rows(&node) == written);
    wait_until("a successful reload", PATIENCE, || node.status()["file"]["reloads"] == 1);
}

#[test]
fn a_reload_warns_when_more_than_a_tenth_of_the_rows_vanish() {
    let table =
        |keys: std::ops::Range<u32>| keys.map(|n| format!("k{n},pro\n")).collect::<String>();
    let node = start(LIMIT, &table(0..100));
    export(node.fixture().folder(), &table(10..110));
    assert_eq!(command(&node, "reload", 0).stderr, "");
    export(node.fixture().folder(), &table(21..200));
    let warning = "11 of 100 customers have vanished from the table of `api`";
    assert!(command(&node, "reload", 0).stderr.contains(warning));
    assert!(command(&node, "status", 0).stdout.contains(warning));
    assert!(node.log().wait_for(warning, PATIENCE));
    // The node may have reloaded by itself before a script asks it to.
    assert!(command(&node, "reload", 0).stderr.contains(warning));
    assert!(!command(&node, "status", 0).stdout.contains(warning));
}

#[test]
fn a_file_above_the_size_limit_is_refused_unread() {
    let fixture = Fixture::new(&Config::new(LIMIT));
    let file = File::create(fixture.folder().join("customers.csv")).expect("a writable folder");
    file.set_len(1 << 40).expect("a sparse file");
    let ended = run_in(fixture.folder(), &["validate"]);
    assert!(ended.code == Some(1) && ended.stderr.contains("larger than 256 MiB"), "{ended:?}");
}

#[test]
fn usage_survives_a_new_plan_at_a_stop_and_at_a_handover() {
    let node = start(&format!("[storage]\ndir = 'usage'\n{LIMIT}"), "ann,pro\n");
    let fixture = node.fixture().clone();
    assert_eq!(spend(&node, "ann", 60), 60);
    node.stop();
    export(fixture.folder(), "ann,gold\n");
    let mut node = fixture.start();
    assert_eq!(left(&node, "ann"), 640);
    export(fixture.folder(), "ann,pro\n");
    node.restart();
    assert_eq!(left(&node, "ann"), 40);
    node.stop();
}

#[test]
fn a_suspended_customer_keeps_the_usage_through_a_commit_and_restarts() {
    let limit = LIMIT.replace("10/30d", "10/s").replace("}]", "}, { name = 'off', deny = true }]");
    let fleet = Fleet::new(&["a", "b"], &limit);
    export(fleet.folder(), "ann,pro\n");
    let mut nodes = fleet.start();
    let post = |path, body: Value| {
        nodes[0].connection().request("POST", path, &[], body.to_string().as_bytes()).json()
    };
    let call = json!({ "endpoint": "/", "key": "ann", "cost": 35, "max_wait_ms": 1_000 });
    let reserved = post("/v1/reserve", call);
    await_left(&nodes[1], "ann", 65);
    export(fleet.folder(), "ann,off\n");
    nodes.iter().for_each(|node| await_left(node, "ann", 0));
    post("/v1/commit", json!({ "id": reserved["reservation"]["id"], "cost": 40 }));
    nodes[0].restart();
    let joining = fleet.spawn_after(nodes.remove(1), Node::stop);
    nodes.push(joining.await_ready());
    export(fleet.folder(), "ann,pro\n");
    nodes.iter().for_each(|node| await_left(node, "ann", 60));
}

#[test]
fn usage_says_which_overrides_and_members_it_lacks() {
    let overrides = "override = [{ name = 'bulk', attributes = { kind = 'bulk' }, rate = '5/30d' }, \
                     { name = 'vip', keys = ['cy'], rate = '5/30d' }]";
    let fleet = Fleet::new(&["a", "b"], &format!("{LIMIT}{overrides}"));
    export(fleet.folder(), "ann,pro\n");
    let mut nodes = fleet.start();
    let notes = command(&nodes[0], "usage", 0).stderr;
    assert!(notes.contains("left out `api/bulk`") && !notes.contains("vip"), "{notes}");
    nodes.remove(1).crash();
    wait_until("a note on the partition", PATIENCE, || {
        command(&nodes[0], "usage", 0).stderr.contains("lacks the usage of missing members")
    });
}

#[test]
fn members_share_the_usage_and_the_digest_of_a_table() {
    let fleet = Fleet::new(&["a", "b"], LIMIT);
    export(fleet.folder(), "ann,pro\nbob,gold\n");
    let nodes = fleet.start();
    let digests = || [0, 1].map(|at| nodes[at].status()["customers"][0]["digest"].clone());
    let before = digests();
    assert_eq!(spend(&nodes[0], "ann", 40), 40);
    export(fleet.folder(), "ann,gold\nbob,gold\n");
    nodes.iter().for_each(|node| await_left(node, "ann", 660));
    let after = digests();
    assert!(
        before[0] == before[1] && after[0] == after[1] && before != after,
        "{before:?} {after:?}"
    );
    assert!(
        command(&nodes[1], "usage --csv", 0).stdout.contains("\nann,api,gold,counted,700,40,660,")
    );
}

#[test]
fn usage_lists_every_customer_once_and_only_for_operators() {
    let many: String = (0..4_500).map(|n| format!("k{n:04},pro\n")).collect();
    let node = start(LIMIT, &format!("{many}=cmd,pro\n\"a\u{1b}[2Jb\",\n"));
    for (key, units) in
        [("k0007", 80), ("k4499", 81), ("=cmd", 100), ("a\u{1b}[2Jb", 9), ("new", 3)]
    {
        assert_eq!(spend(&node, key, units), units);
    }
    assert_eq!(node.metrics().get("rlnode_near_limit_total", &[("limit", "api")]), Some(22));
    let listed = |words| {
        let all: Value = serde_json::from_str(&command(&node, words, 0).stdout).expect("JSON");
        let rows = all["usage"].as_array().expect("a list").iter();
        rows.map(|row| (row["key"].as_str().expect("text").to_owned(), row["used"].as_u64()))
            .collect::<Vec<_>>()
    };
    let all = listed("usage --json");
    assert!(all.len() == 4_502 && all.is_sorted_by(|a, b| a.0 < b.0));

    let csv = command(&node, "usage --above 80% --csv", 0).stdout;
    let starts: Vec<_> = csv.lines().map(|it| it.rsplitn(6, ',').last().expect("cells")).collect();
    let expected = [
        "'=cmd,api,pro,counted,100,100,0",
        "a\\u{1b}[2Jb,api,,counted,10,9,1",
        "k4499,api,pro,counted,100,81,19",
    ];
    assert_eq!(starts[1..], expected);
    let text = command(&node, "usage --above 80", 0).stdout;
    assert!(text.lines().count() == 4 && !text.contains('\u{1b}'), "{text}");

    fs::write(node.fixture().folder().join("keys.txt"), "new\nk0007\n").expect("file I/O");
    let expected = [("new".into(), Some(3)), ("k0007".into(), Some(80))];
    assert_eq!(listed("usage --keys keys.txt --json"), expected);
    assert!(command(&node, "usage --limit other", 2).stderr.contains("no limit of that name"));

    let post = |mut connection: HttpConnection, body: Value| {
        connection.request("POST", "/v1/usage", &[], body.to_string().as_bytes()).status
    };
    let tcp = HttpConnection::tcp(node.http()).expect("a connection");
    assert_eq!(post(tcp, json!({ "limit_name": "api" })), 403);
    let unix = HttpConnection::unix(&node.http_path()).expect("a connection");
    assert_eq!(post(unix, json!({ "limit_name": "api", "keys": vec!["k"; 2_001] })), 400);
}

/// An override of a customer whose plan came as an attribute said `done`, and changed nothing.
#[test]
fn key_commands_name_the_buckets_that_they_leave_out_or_cover_them() {
    let pro = "override = [{ name = 'pro', attributes = { plan = 'pro' }, absent = 'x', rate = '50/30d' }]";
    let each = "[[limit]]\nname = 'each'\nkey = '{key}:{endpoint}'\nrate = '999/30d'";
    let node = start(&format!("{LIMIT}{pro}\n{each}"), "ann,gold\n");
    let check = ["check", "/", "pia", "--attribute", "plan=pro", "--cost", "20", "--addr"];
    let address = node.stream_path().display().to_string();
    assert_eq!(run_in(node.fixture().folder(), &[&check[..], &[&address]].concat()).code, Some(0));

    let ended = command(&node, "key override pia --limit api --rate 90/30d", 0);
    assert_eq!(ended.stdout, "done\n");
    assert!(ended.stderr.contains("left out `api/pro`: add --all, or give --attribute plan=pro"));
    assert_eq!(command(&node, "key override pia --limit api --rate 80/30d --all", 0).stderr, "");
    let ended = command(&node, "key peek pia --all", 0);
    assert!(
        ended.stdout.contains("api: 80 of 80") && ended.stdout.contains("api/pro: 60 of 80"),
        "{ended:?}"
    );
    assert!(ended.stderr.contains("left out `each`: it counts by `{key}:{endpoint}`"), "{ended:?}");
    assert_eq!(
        command(&node, "key reset pia --limit api --all", 0).stdout,
        "2 buckets, 20 units given back\n"
    );

    // A customer of the table has one bucket, whatever the plan is.
    assert_eq!(spend(&node, "ann", 25), 25);
    assert!(command(&node, "key peek ann", 0).stdout.contains("api: 675 of 700"));
    assert_eq!(
        command(&node, "key reset ann --limit api", 0).stdout,
        "1 bucket, 25 units given back\n"
    );
}

/// `--all` once needed a first bucket that the key reached without it.
#[test]
fn all_reaches_a_named_limit_that_needs_an_endpoint() {
    let limit = "[[limit]]\nname = \"export\"\nendpoint = \"/export\"\nrate = \"9/30d\"\n";
    let node = Node::start(&Config::new(limit));
    command(&node, "check /export pia --cost 4", 0);
    let reset = command(&node, "key reset pia --limit export --all", 0);
    assert_eq!((&*reset.stdout, &*reset.stderr), ("1 bucket, 4 units given back\n", ""));
    command(&node, "key override pia --limit export --deny --all", 0);
    command(&node, "check /export pia", 1);
}

#[test]
fn a_table_without_rows_keeps_the_former_ones_unless_a_comment_says_so() {
    let mut node = start(LIMIT, "ann,pro\nbob,gold\n");
    let fixture = node.fixture().clone();
    assert_eq!(spend(&node, "ann", 30), 30);
    export(fixture.folder(), "");
    let edited = Config::new(&LIMIT.replace("100/30d", "200/30d"));
    fs::write(fixture.config_path(), edited.text()).expect("file I/O");
    let reloaded = command(&node, "reload", 0);
    assert!(format!("{reloaded:?}").contains("the table of `api` has no rows"), "{reloaded:?}");
    assert_eq!((left(&node, "ann"), left(&node, "bob"), rows(&node)), (170, 700, 2));
    assert!(command(&node, "status", 0).stdout.contains("has no rows"));
    let refused = node.try_restart();
    assert!(refused.stderr.contains("has no rows") && rows(&node) == 2, "{refused:?}");

    export(fixture.folder(), "# none\n");
    command(&node, "reload", 0);
    assert_eq!((left(&node, "bob"), rows(&node)), (10, 0));
    node.restart();
    assert!(!command(&node, "status", 0).stdout.contains("has no rows"));

    node.stop();
    let empty = File::create(fixture.folder().join("customers.csv")).expect("file I/O");
    empty.set_modified(UNIX_EPOCH).expect("file I/O");
    node = fixture.start();
    assert!(command(&node, "status --fleet", 0).stdout.contains("has no rows"));
}

#[test]
fn only_a_start_skips_bad_rows_and_reports_them_until_they_are_mended() {
    let bad =
        "ann,pro\nsecret-bob,secret-plan\n\"cy,pro\ndee,gold\n".to_owned() + &",pro\n".repeat(50);
    let mut node = start(LIMIT, &bad);
    let fixture = node.fixture().clone();
    assert_eq!([left(&node, "ann"), left(&node, "secret-bob"), left(&node, "dee")], [100, 10, 700]);
    let status = command(&node, "status --fleet", 1).stdout;
    let problem = "skipped 52 bad rows in the table of `api`, the first in line 3, column 2";
    assert!(status.contains(problem) && !status.contains("secret-"), "{status}");
    assert!(node.log().wait_for(problem, PATIENCE));

    let file = fixture.config_path().display().to_string();
    assert_eq!(run_in(fixture.folder(), &["validate", "--config", &file]).code, Some(1));
    command(&node, "reload", 1);
    export(fixture.folder(), "ann,pro\nsecret-bob,pro\ndee,gold\n");
    command(&node, "reload", 0);
    command(&node, "status --fleet", 0);

    export(fixture.folder(), &bad);
    assert_eq!(node.try_restart().code, Some(1));
    assert_eq!(left(&node, "secret-bob"), 100);
}

#[test]
fn only_a_start_accepts_a_scheme_in_a_table_or_list_and_applies_it_to_the_bare_key() {
    let leaked = "[[limit]]\nname = 'leaked'\nmatch.key = { file = 'leaked.txt' }\ndeny = true\n";
    for (rows, list, place) in [
        ("bob,pro\nBearer secret,gold\n", "stolen\n", "first in line 3"),
        ("secret,gold\n", "a\nBearer stolen\n", "leaked.txt:2"),
    ] {
        let fixture = Fixture::new(&Config::new(&format!("{LIMIT}{leaked}")));
        let write = |rows, list: &str| {
            let mut file = File::create(fixture.folder().join("leaked.txt")).expect("file I/O");
            file.write_all(list.as_bytes()).expect("file I/O");
            file.set_modified(UNIX_EPOCH).expect("file I/O");
            export(fixture.folder(), rows);
        };
        write(rows, list);
        let mut node = fixture.start();
        assert_eq!(left(&node, "secret"), 700);
        command(&node, "check / stolen", 1);
        let status = command(&node, "status --fleet", 1).stdout;
        assert!(status.contains("no reload succeeds"), "{status}");
        let refusal = command(&node, "reload", 1).stderr;
        for said in [status, refusal] {
            assert!(said.contains(place) && !said.contains("Bearer s"), "{said}");
        }
        assert_eq!(node.try_restart().code, Some(1));
        write("secret,gold\n", "stolen\n");
        command(&node, "reload", 0);
        // The failed restart remains a problem.
        assert!(!command(&node, "status --fleet", 1).stdout.contains("no reload succeeds"));
    }
}

#[test]
fn a_table_is_not_reloaded_while_its_writer_has_it_open() {
    let node = start(LIMIT, "ann,pro\nbob,pro\n");
    let mut file = File::create(node.fixture().folder().join("customers.csv")).expect("file I/O");
    write!(file, "key,plan\nann,gold\n").expect("file I/O");
    let error = command(&node, "reload", 1).stderr;
    assert!(error.contains("still being written"), "{error}");
    assert_eq!([left(&node, "ann"), left(&node, "bob")], [100, 100]);
    writeln!(file, "bob,gold").expect("file I/O");
    drop(file);
    await_left(&node, "bob", 700);
}

/// These are the changelog's steps for an override by keys. The limit is short here, because this release cannot
/// start with such an override in a long one.
#[test]
fn the_upgrade_steps_carry_the_usage_of_an_override_over_to_a_plan() {
    let limit = "[[limit]]\nname = 'monthly'\nrate = '10/20h'\n";
    let before = "override = [{ name = 'partners', keys = ['ann', 'b c'], rate = '100/30d' }]";
    let after = "customers = 'customers.csv'\nplan = [{ name = 'partners', rate = '100/30d' }]";
    let node = start(&format!("{limit}{before}"), "ann,partners\nb c,partners\n");
    let folder = node.fixture().folder();
    assert_eq!([spend(&node, "ann", 30), spend(&node, "b c", 7)], [30, 7]);
    fs::write(folder.join("partners.txt"), "ann\nb c\n").expect("file I/O");

    let changelog = include_str!("../../../CHANGELOG.md");
    let run_step = |step: &str| {
        let script = format!("rlnode() {{ \"$RLNODE\" \"$@\"; }}; set -e -o pipefail; {step}");
        let mut shell = Command::new("bash");
        shell.args(["-c", &script]).current_dir(folder);
        shell.env("RLNODE", rlnode_path()).env("RLNODE_ADDR", node.http_path());
        let ended = finish(shell);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    };
    run_step(markers::span(changelog, "save-usage"));
    let file = Config::new(&format!("{limit}{after}")).text();
    fs::write(node.fixture().config_path(), file).expect("file I/O");
    command(&node, "reload", 0);
    assert_eq!(left(&node, "ann"), 100);
    run_step(markers::block(changelog, "sh", "debit-usage"));
    assert_eq!([left(&node, "ann"), left(&node, "b c")], [70, 93]);
}
