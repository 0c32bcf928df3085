//! An override with `original_name` keeps its usage while the hosts' files differ.

use std::fs;

use limiter::Op;
use testkit::fleet::{STEADY_CLUSTER, await_connected};
use testkit::process::rlnode;
use testkit::time::PATIENCE;
use testkit::{Fleet, Node, check, wait_until};

use super::features::command;
use super::{LOGINS, VOTERS, ask_leader, await_voters};

fn limit(name: &str) -> String {
    format!(
        "[[limit]]\nname = '{name}'\nendpoint = '/{name}'\nexact = {}\nrate = '1/h'\n\
         [[limit.override]]\nkeys = 'alice'\nrate = '1/day'\nburst = 50\n",
        name == "exact"
    )
}

#[test]
fn a_rename_host_by_host_keeps_replicated_and_exact_usage() {
    let names = ["a", "b", "c"];
    let limits = [VOTERS, LOGINS, &limit("exact"), &limit("shared")].concat();
    let fleet = Fleet::with(&names, STEADY_CLUSTER, &limits);
    let old = fs::read_to_string(fleet.folder().join("cluster.toml")).unwrap();
    let new = old.replace("keys =", "name = 'large'\noriginal_name = 'key=alice'\nkeys =");
    let file_of = |name: &str| fleet.folder().join(format!("{name}.toml"));
    let nodes = names.map(|name| {
        fs::write(file_of(name), &old).unwrap();
        let fixture = fleet.fixture(name);
        let mut process = rlnode(&["--node", name, "--config"]);
        process.arg(file_of(name));
        Node::spawn_unready(fixture, process)
    });
    let nodes = nodes.map(Node::await_ready);
    await_connected(&nodes);
    await_voters(&nodes);

    for (node, left) in nodes.iter().zip([49, 48, 47]) {
        let requests = ["/exact", "/shared"].map(|endpoint| check(endpoint, "alice"));
        for request in &requests {
            assert!(ask_leader(&node.stream_path(), request, 1)[0].allowed);
        }
        fs::write(file_of("next"), &new).unwrap();
        fs::rename(file_of("next"), file_of(node.fixture().node())).unwrap();
        command(node, "reload");
        for peek in requests.map(|request| request.with_op(Op::Peek)) {
            let answer = |node: &Node| ask_leader(&node.stream_path(), &peek, 1).remove(0);
            wait_until("the same usage on every host", 3 * PATIENCE, || {
                nodes.iter().all(|node| answer(node).remaining == Some(left))
            });
        }
        assert!(node.status().to_string().contains("exact/large"));
    }
}
