//! Commands, rules and tables that once had no effect, and did not say so.

use std::fs;
use std::time::Duration;

use serde_json::json;
use testkit::fleet::{left, spend};
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Fleet, HttpConnection, Node, pause, run_in, wait_until};

use super::customers::{LIMIT, command, export, start};

#[test]
fn a_key_command_that_misses_says_so_and_what_to_add() {
    let limit = |name| {
        format!(
            "[[limit]]\nname = '{name}'\nendpoint = '/in'\nkey = '{{{name}}}'\nrate = '9/30d'\n"
        )
    };
    let node = Node::start(&Config::new(&(limit("account") + &limit("ip"))));
    let ann = "ann --endpoint /in --attribute account=ann";
    command(&node, "check /in k --attribute account=ann --cost 3", 0);
    for (line, code, note) in [
        ("reset ann --all", 0, "nothing changed: no limit counts"),
        ("reset ann", 0, "give --endpoint /in --attribute account=ann"),
        ("reset a;b", 0, "--attribute account='a;b'"),
        ("reset ann --limit ip", 1, "counts by `{ip}`"),
        ("reset 2001:db8::/64", 0, "--attribute ip=2001:db8:: (--verbose shows 1 more)\n"),
        ("reset k --endpoint /in --attribute ip=2001:db8::/64", 0, "give one address"),
        ("grant k --units 1 --endpoint /in --attribute account=bob", 0, "has no usage"),
        ("refund k --endpoint /in --attribute account=bob", 0, "nothing changed"),
        (&format!("end-override {ann} --limit account"), 0, "nothing changed"),
        ("ban 192.0.2.7", 0, "--ip 192.0.2.7"),
        ("unban 192.0.2.8", 0, "--ip 192.0.2.8"),
        ("unban --ip 192.0.2.7", 0, "nothing changed"),
        ("ban bob", 0, "--attribute account=bob"),
    ] {
        let notes = command(&node, &format!("key {line}"), code).stderr;
        assert!(notes.contains(note), "{line}: {notes}");
    }
    for line in
        ["key ban", "key override --limit account --endpoint /in --attribute account=a --deny"]
    {
        let address = node.http_path().display().to_string();
        let words = Vec::from_iter(line.split(' ').chain(["Token abc", "--addr", &address]));
        let notes = run_in(node.fixture().folder(), &words).stderr;
        assert!(notes.contains("if that is a scheme"), "{line}: {notes}");
    }
    for verb in ["refund", "reset"] {
        let notes = command(&node, &format!("key {verb} {ann}"), 0).stderr;
        assert!(!notes.contains("nothing changed"), "{verb}: {notes}");
    }
}

/// A ban named only the first such limit, and none whose table listed the key.
#[test]
fn a_ban_names_every_limit_that_counts_by_an_attribute() {
    let limit =
        |name: &str| format!("[[limit]]\nname = '{name}'\nkey = '{{{name}}}'\nrate = '9/h'\n");
    let named = ["key", "ip", "account", "tenant"].map(limit).concat();
    let further: String = (0..99).map(|at| limit(&format!("a{at}"))).collect();
    let fixture = Fixture::new(&Config::new(&format!("{named}customers = 't.csv'\n{further}")));
    fs::write(fixture.folder().join("t.csv"), "key,rate\nacme,5/h\n").expect("a writable folder");
    let node = fixture.start();
    for key in ["acme", "stranger", "192.0.2.7"] {
        let notes = command(&node, &format!("key ban {key} --verbose"), 0).stderr;
        for note in ["reaches `ip`", "reaches `account`", "reaches `tenant`", "2 further limits"] {
            assert!(notes.contains(note), "{key}: {notes}");
        }
        assert!(!notes.contains("reaches `key`"), "{notes}");
    }
}

/// A peek printed 14 hints, and a ban eight.
#[test]
fn a_command_gives_two_hints_unless_it_is_verbose() {
    let limits = (0..7).map(|at| {
        format!(
            "[[limit]]\nname = 'a{at}'\nkey = '{{a{at}}}'\nrate = '9/h'\n\
             [[limit]]\nname = 'e{at}'\nendpoint = '/{at}'\nrate = '9/h'\n"
        )
    });
    let node = Node::start(&Config::new(&String::from_iter(limits)));
    let peek = command(&node, "key peek acme", 0);
    assert_eq!(peek.stdout, "no limit applies\n");
    assert!(peek.stderr.contains("add --all") && peek.stderr.contains("a0=acme"), "{peek:?}");
    for (line, all) in [("peek acme", 14), ("ban acme", 7), ("grant bob --units 1", 14)] {
        let hints = |flag| {
            let notes = command(&node, &format!("key {line}{flag}"), 0).stderr;
            Vec::from_iter(
                notes.lines().filter(|it| !it.contains("nothing changed")).map(str::to_owned),
            )
        };
        let [_, last] = hints("").try_into().expect("two hints");
        assert!(last.ends_with(&format!(" shows {} more)", all - 2)), "{last}");
        assert_eq!(hints(" --verbose").len(), all, "{line}");
    }
}

const TEMPLATES: &str = "\
    [[limit]]\nname = 'api'\nrate = '9/h'\n\
    [[limit]]\nname = 'users'\nkey = '{tenant}:{key}'\nrate = '9/h'\n\
    [[limit]]\nname = 'all'\nkey = '*'\nrate = '9/h'\n\
    [[limit]]\nname = 'routes'\nendpoint = '/files/*'\nkey = '{key}:{route}'\nrate = '9/h'\n";

/// Both commands said "done", and covered nobody.
#[test]
fn a_ban_or_override_refuses_a_pattern_unless_it_is_literal() {
    let node = Node::start(&Config::new(TEMPLATES));
    let listed = || ["key bans", "key overrides"].map(|it| command(&node, it, 0).stdout).concat();
    let empty = listed();
    for (verb, target, rest, undo) in [
        ("ban", "*@junk.example", "", "unban"),
        ("ban", "bot-*@junk.example", "", "unban"),
        ("override", "enterprise:* --limit api", " --unlimited", "end-override"),
        ("override", "*:ann --limit users", " --deny", "end-override"),
        ("override", "ann --attribute tenant=ac* --limit users", " --deny", "end-override"),
    ] {
        let line = format!("key {verb} {target}{rest}");
        let refusal = command(&node, &line, 1).stderr;
        assert!(refusal.contains("`match`") && refusal.contains("--literal"), "{refusal}");
        assert_eq!(listed(), empty, "{line}");
        command(&node, &format!("{line} --literal"), 0);
        assert_ne!(listed(), empty, "{line}");
        command(&node, &format!("key {undo} {target}"), 0);
        assert_eq!(listed(), empty, "{line}");
    }
}

#[test]
fn a_star_that_top_itself_shows_is_no_pattern() {
    let node = Node::start(&Config::new(TEMPLATES));
    for target in ["* --limit all", "ann:/files/* --limit routes"] {
        assert_eq!(command(&node, &format!("key override {target} --deny"), 0).stdout, "done\n");
    }
    assert!(!node.log().text().contains("matches only itself"));
}

/// Programs ban the keys that callers choose, so a refusal would protect those with a `*`.
#[test]
fn the_node_takes_a_star_literally_and_warns() {
    let node = Node::start(&Config::new(TEMPLATES));
    let send = |route: &str, body: serde_json::Value| {
        let mut operator = HttpConnection::unix(&node.http_path()).expect("a node");
        let path = format!("/v1/keys/{route}");
        let answer = operator.request("POST", &path, &[], body.to_string().as_bytes()).json();
        assert_eq!(answer["changed"], 1, "{answer}");
        answer.get("warning").is_some()
    };
    assert!(!send("ban", json!({ "key": "eve" })));
    assert!(send("ban", json!({ "key": "eve*" })));
    assert!(node.log().wait_for("matches only itself", PATIENCE));
    assert!(!send("unban", json!({ "key": "eve*" })));
    assert!(send("override", json!({ "key": "eve*", "limit_name": "api", "deny": true })));
}

/// The warnings about a valid limit with `settings` and a table of `rows`.
fn warnings(settings: &str, rows: &str) -> String {
    let fixture = Fixture::new(&Config::new(&(LIMIT.replace("/30d", "/s") + settings + "\n")));
    export(fixture.folder(), rows);
    let ended = run_in(fixture.folder(), &["validate"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.stderr
}

#[test]
fn what_cannot_match_gets_a_warning_without_its_key() {
    for (settings, rows, warning) in [
        ("key = '{ip}'", "::1,\n192.0.2.7/32,\n::/64,\n", "line 3, like 1 more, is a network"),
        ("key = '{ip}'", "secret,\n", "line 2 has no address"),
        ("", "CORP\\\\secret,\n", "line 2 has two backslashes"),
        ("", "'-secret,\n", "line 2 begins with the `'`"),
        ("", "\"secret \",\n", "white space at an end"),
        (
            "present = 'key'\n[request]\nkey = 'header:Authorization'",
            "Bearer secret,\nsecret,\n",
            "line 2 begins with a scheme",
        ),
        ("", "Token secret,\n", "line 2 begins with a word such as `Token`"),
        ("keys = ['ann']", "secret,\n", "the limit's own `keys` lack it"),
        ("override = [{ keys = ['secret'], deny = true }]", "secret,\n", "an override lists"),
        ("override = [{ keys = ['secret*'], deny = true }]", "", "entry 1 has a `*`"),
        ("key = '{ip}'\nkeys = ['::1', '10.0.0.0/8']", "", "entry 2 is a network"),
        ("attributes = { plan = 'pro*' }", "", "the attribute `plan` has a `*`"),
        ("[ban]\nkeys = ['10.0.0.0/8']", "", "move it to `ips`"),
        ("key = '{ip}'\n[allow]\nkeys = ['192.0.2.7']", "", "move it to `ips`"),
        ("endpoint = 'POST/login'", "", "write `POST /login`"),
        ("endpoint = 'PSOT /login'", "", "write the method `POST`"),
        ("endpoint = '/a,/b'", "", "for each path"),
        ("endpoint = 'ANY /users'", "", "write `/users`"),
    ] {
        let said = warnings(settings, rows);
        assert!(said.contains(warning) && !said.contains("secret"), "{settings} {rows}: {said}");
    }
    let many: Vec<_> = (0..23).map(|n| format!("{{ keys = ['{n}*'], deny = true }}")).collect();
    assert!(warnings(&format!("override = [{}]", many.join(",")), "").contains("3 more warnings"));
}

#[test]
fn what_can_match_gets_no_warning() {
    for (settings, rows) in [
        ("endpoint = 'PURGE /a'", "CORP\\bob,\n'tis,\n2001:db8::/64,\n"),
        ("key = '{ip}'\nkeys = ['2001:db8::1']", "[2001:DB8::2]:80,\n"),
        ("endpoint = 'shop.Cart/Add'\n[ban]\nkeys = ['192.0.2.7', '2001:db8::/64']", "bob,\n"),
    ] {
        assert_eq!(warnings(settings, rows), "");
    }
}

#[test]
fn usage_reads_the_keys_of_its_own_report() {
    let keys = ["192.0.2.7", "-Xk3f9", "007", "a;=b", "'tis", "CORP\\bob"];
    let node = start(LIMIT, &keys.map(|key| format!("{key},pro\n")).concat());
    for key in keys {
        assert_eq!(spend(&node, key, 3), 3);
    }
    let report = command(&node, "usage --csv", 0).stdout;
    fs::write(node.fixture().folder().join("report.csv"), report).expect("file I/O");
    let again = command(&node, "usage --csv --keys report.csv", 0).stdout;
    assert_eq!(again.matches(",pro,counted,100,3,97,").count(), keys.len(), "{again}");
}

#[test]
fn tables_that_replace_each_other_without_a_pause_load() {
    let node = start(LIMIT, "");
    let fixture = node.fixture().clone();
    let draft = fixture.folder().join("draft");
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            wait_until("the new table", PATIENCE, || left(&node, "ann") == 700);
            command(&node, "reload", 0);
            node.stop();
            assert_eq!(left(&fixture.start(), "ann"), 700);
        });
        while !operator.is_finished() {
            fs::write(&draft, "key,plan\nann,gold\n").expect("file I/O");
            fs::rename(&draft, draft.with_file_name("customers.csv")).expect("file I/O");
            pause(Duration::from_millis(30));
        }
    });
}

#[test]
fn the_node_warns_of_slots_that_nobody_reserves() {
    let limit =
        |name| format!("[[limit]]\nname = '{name}'\nendpoint = '/{name}'\nconcurrency = 20\n");
    let node = Node::start(&Config::new(&(limit("reserve") + &limit("check"))));
    for line in ["check /reserve ann --reserve", "check /check ann"].repeat(10) {
        command(&node, line, 0);
    }
    assert!(node.log().wait_for("concurrency is not limited by `check`,", PATIENCE));
    assert_eq!(node.log().text().matches("the option `outcome`").count(), 1);
}

#[test]
fn top_ranks_the_fleet_by_the_units_of_checks_and_debits() {
    let fleet = Fleet::new(&["a", "b"], "[[limit]]\nname = 'api'\nrate = '100000/h'\n");
    let nodes = fleet.start();
    for node in &nodes {
        assert_eq!(spend(node, "often", 5), 5);
        for (op, cost) in [("check", 300), ("debit", 50), ("peek", 7), ("check", 200_000)] {
            let body = json!({ "key": "heavy", "op": op, "cost": cost, "max_wait_ms": 1_000 });
            node.connection().request("POST", "/v1/check", &[], body.to_string().as_bytes());
        }
    }
    let text = command(&nodes[0], "top --by units", 0).stdout;
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        words.contains("units true count limit key 700 700 api heavy 10 10 api often Counts"),
        "{text}"
    );
    assert!(!command(&nodes[0], "top --json", 0).stdout.contains("units"));
    assert_eq!(nodes[0].connection().get("/v1/top?by=weight").status, 400);
}
