//! Lists and wildcards on a running node: its reloads, and the commands that read conditions.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::UNIX_EPOCH;

use rustix::process::Signal;
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, HttpConnection, Listener, Node, check, run, wait_until};

use super::customers::command;
use crate::lifecycle::storage::{STORAGE, await_saved};

const BOTS: &str = r#"
[[limit]]
name = "bots"
endpoint = ["GET *.css", "POST /users/{id}/*"]
match = { agent = { file = "bots.txt" } }
absent = "user"
rate = "1/30d"
"#;

/// The old date spares the node its wait for a writer.
fn publish(folder: &Path, list: &str) {
    let draft = folder.join("draft");
    let mut file = File::create(&draft).expect("a writable folder");
    file.write_all(list.as_bytes()).expect("file I/O");
    file.set_modified(UNIX_EPOCH).expect("file I/O");
    fs::rename(draft, folder.join("bots.txt")).expect("file I/O");
}

fn start_spent() -> Node {
    let fixture = Fixture::new(&Config::new(BOTS));
    publish(fixture.folder(), "*bot*\n");
    let node = fixture.start();
    assert_eq!(["Bot/1", "robot", "curl/8"].map(|it| passes(&node, it)), [true, false, true]);
    node
}

fn passes(node: &Node, agent: &str) -> bool {
    let request = check("GET /a/b.css", "k").with_attribute(b"agent", agent.as_bytes());
    node.client(Listener::Http).decide_all(&[request]).remove(0).expect("an answer").allowed
}

#[test]
fn a_node_refuses_an_emptied_list_and_notices_the_next_one() {
    let node = start_spent();
    publish(node.fixture().folder(), "");
    let error = command(&node, "reload", 1).stderr;
    assert!(error.contains("bots.txt: the list is empty"), "{error}");
    assert_eq!(["robot", "curl/8"].map(|it| passes(&node, it)), [false, true]);

    publish(node.fixture().folder(), "*bot*\ncurl/*\n");
    wait_until("the longer list", PATIENCE, || !passes(&node, "curl/8"));
}

/// An empty list of bans used to fail every reload and start.
#[test]
fn a_list_of_bans_may_be_empty_and_a_blank_one_gets_a_notice() {
    let tables = "[ban]\nips = { file = 'bots.txt' }\n[[limit]]\nname = 'a'\nrate = '100/h'\n";
    let fixture = Fixture::new(&Config::new(tables));
    publish(fixture.folder(), "");
    let node = fixture.start();
    let assert_state = |is_banned: bool, has_notice: bool| {
        let request = check("GET /", "k").with_attribute(b"ip", b"192.0.2.7");
        let answer = node.client(Listener::Http).decide_all(&[request]).remove(0);
        assert_eq!(answer.expect("an answer").allowed, !is_banned);
        for words in ["status", "status --fleet"] {
            let text = command(&node, words, 0).stdout;
            assert_eq!(text.contains("`bots.txt` is blank"), has_notice, "{text}");
        }
    };
    assert_state(false, true);
    for (list, is_banned) in [("192.0.2.7\n", true), ("", true), ("", true), ("# none\n", false)] {
        publish(node.fixture().folder(), list);
        let warnings = command(&node, "reload", 0).stderr;
        assert_eq!(
            warnings.matches("is blank").count(),
            usize::from(list.is_empty()),
            "{warnings}"
        );
        assert_state(is_banned, list.is_empty());
    }
}

/// A node that started or restarted after a failed download used to ban nobody.
#[test]
fn a_blank_list_lifts_no_ban_at_a_restart_or_a_start() {
    let tables = "[ban]\nips = { file = 'bots.txt' }\n[[limit]]\nname = 'a'\nrate = '100/h'\n";
    let fixture = Fixture::new(&Config::new(&format!("{STORAGE}{tables}")));
    let banned = |node: &Node| {
        ["192.0.2.7", "2001:db8::1", "192.0.2.8"].map(|address| {
            let request = check("GET /", "k").with_attribute(b"ip", address.as_bytes());
            !node.client(Listener::Stream).decide(&request).allowed
        })
    };
    publish(fixture.folder(), "192.0.2.7\n192.0.2.8\n");
    let mut node = fixture.start();
    publish(fixture.folder(), "192.0.2.7\n2001:db8::/32\n");
    command(&node, "reload", 0);
    await_saved(&node);

    publish(fixture.folder(), "");
    node.restart();
    assert_eq!(banned(&node), [true, true, false]);
    await_saved(&node);
    node.end(Signal::KILL);
    let node = fixture.start();
    assert_eq!(banned(&node), [true, true, false]);

    await_saved(&node);
    publish(fixture.folder(), "# none\n");
    command(&node, "reload", 0);
    node.stop();
    publish(fixture.folder(), "");
    assert_eq!(banned(&fixture.start()), [false; 3]);
}

/// One address in a downloaded list of each kind used to fail every reload and start.
#[test]
fn a_ban_of_an_exempt_address_stops_nothing_and_why_names_each_ban() {
    let tables = "[allow]\nips = { file = 'search.txt' }\n[ban]\nips = { file = 'bots.txt' }\n\
                  keys = 'thief'\n[[limit]]\nname = 'a'\nrate = '100/h'\n";
    let fixture = Fixture::new(&Config::new(tables));
    fs::write(fixture.folder().join("search.txt"), "192.0.2.7\n").expect("a writable folder");
    publish(fixture.folder(), "# none\n");
    let node = fixture.start();
    publish(fixture.folder(), "# tonight\n192.0.2.7\n203.0.113.0/24\n");
    command(&node, "reload", 0);
    let assert_why = |node: &Node, words: &str, part: &str| {
        let text = command(node, &format!("why {words}"), 0).stdout;
        assert!(text.contains(part), "{text}");
    };
    assert_why(&node, "/ --ip 203.0.113.9", "`203.0.113.0/24` is banned in [ban], from ");
    node.stop();

    let node = fixture.start();
    let warning = "bots.txt:2: `***` is not banned";
    assert!(node.log().wait_for(warning, PATIENCE), "{}", node.log().text());
    assert_why(&node, "/ --ip 192.0.2.7", "status 200: allowed by [allow]");
    assert_why(&node, "/ k --attribute ip=203.0.113.9", "bots.txt:3\n");
    assert_why(&node, "/ thief --attribute ip=203.0.113.9", "ban: the key is banned in [ban]\n");
    command(&node, "key ban --ip 192.0.2.7", 0);
    assert_why(&node, "/ --ip 192.0.2.7", "ban: `192.0.2.7` is banned by an operator");

    let mut stranger = HttpConnection::tcp(node.http()).expect("the node listens");
    let why = stranger.get("/v1/why?key=k&attr.ip=203.0.113.9").json();
    assert!(why["next"]["reason"] == "banned" && why.get("ban").is_none(), "{why}");
}

#[test]
fn commands_explain_and_reach_a_limit_with_patterns() {
    let node = start_spent();
    command(&node, "key reset k --limit bots --all", 0);
    assert!(passes(&node, "robot"));
    let call = ["why", "GET /a.css", "k", "--attribute", "user=u", "--addr"];
    let address = node.http_path().display().to_string();
    let why = run(&[&call[..], &[&address]].concat()).stdout;
    for cause in ["`agent` matches none of its patterns", "`user` is present"] {
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn explain_says_how_to_name_a_file() {
    let fixture = Fixture::new(&Config::new(BOTS));
    let file = fixture.config_path().display().to_string();
    let ended = run(&["explain", &file]);
    assert!(ended.stderr.contains(&format!("`rlnode explain --config {file}`")), "{ended:?}");
}
