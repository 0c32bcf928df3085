//! A limit with `per_node` on real members: which commands reach whom, and what survives a restart.

use testkit::fleet::await_connected;
use testkit::time::PATIENCE;
use testkit::{Ended, Fleet, Node, run, wait_until};

const FILE: &str = "[storage]\ndir = 'usage-{node}'\n\
                    [[limit]]\nname = 'own'\nrate = '10/day'\nper_node = true\n";

const ROUTES: &str =
    "[[limit]]\nname = 'route'\nendpoint = '/export'\nrate = '1/day'\nper_node = true\n";

fn command(node: &Node, words: &str) -> Ended {
    let address = node.stream_path().display().to_string();
    run(&[&Vec::from_iter(words.split(' '))[..], &["--addr", &address]].concat())
}

fn admitted(node: &Node, key: &str, checks: usize) -> usize {
    let path = format!("/v1/auth?endpoint=/&key={key}");
    (0..checks).filter(|_| node.connection().get(&path).status == 200).count()
}

#[test]
fn a_reset_says_that_it_reaches_one_node_and_a_ban_or_override_reaches_all() {
    let fleet = Fleet::waiting(&["a", "b"], &format!("{FILE}{ROUTES}"));
    let nodes = fleet.start();
    assert_eq!([admitted(&nodes[0], "ann", 15), admitted(&nodes[1], "ann", 15)], [10, 10]);

    let reset = command(&nodes[0], "key reset ann --all");
    assert_eq!(reset.code, Some(0), "{reset:?}");
    let said = reset.stdout + &reset.stderr;
    assert!(said.contains("changed `own` and `route` only on the node that was asked"), "{said}");
    assert!(command(&nodes[0], "why / ann").stdout.contains("on this host only"));

    for words in ["key override bob --limit own --rate 3/day --for 1h", "key ban eve --for 1h"] {
        let ended = command(&nodes[0], words);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    wait_until("the ban", PATIENCE, || command(&nodes[1], "check / eve --op peek").code == Some(1));
    assert_eq!([admitted(&nodes[0], "bob", 5), admitted(&nodes[1], "bob", 5)], [3, 3]);
    assert_eq!([admitted(&nodes[0], "ann", 15), admitted(&nodes[1], "ann", 15)], [10, 0]);
}

#[test]
fn a_stored_member_returns_with_its_own_usage_and_no_other() {
    let fleet = Fleet::waiting(&["a", "b"], FILE);
    let mut nodes = fleet.start();
    assert_eq!([admitted(&nodes[0], "ann", 7), admitted(&nodes[1], "ann", 2)], [7, 2]);
    let returned = fleet.spawn_after(nodes.remove(1), |node| {
        node.stop();
    });
    nodes.push(returned.await_ready());
    await_connected(&nodes);
    assert_eq!([admitted(&nodes[0], "ann", 15), admitted(&nodes[1], "ann", 15)], [3, 8]);
}
