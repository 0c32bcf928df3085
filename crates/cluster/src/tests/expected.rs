//! Corrections of an `expect` that has counted several addresses of one node.

use super::network::{Network, config, hourly};
use crate::Readiness;
use crate::config::SECOND;

fn start(net: &mut Network, name: &'static str, expect: usize) {
    net.start(name, config(name, expect), vec![hourly("l")]);
}

fn correct(net: &mut Network, name: &'static str, members: usize) {
    let now_ns = net.now_ns;
    net.node(name).cluster.correct_expect(now_ns, members);
    net.touch(name);
}

#[test]
fn a_corrected_pair_has_the_whole_limit_before_or_after_it_would_have_formed() {
    for wait_ns in [SECOND, 5 * SECOND] {
        let mut net = Network::new();
        start(&mut net, "a", 4);
        start(&mut net, "b", 4);
        net.run(wait_ns);
        correct(&mut net, "a", 2);
        correct(&mut net, "b", 2);
        net.run(SECOND);
        assert_eq!(net.status("a").readiness, Readiness::Ready);
        assert_eq!((net.members("a"), net.remaining("a")), ((2, 2), 100));
        assert_eq!(net.counts("a").forgotten, 0);
        net.run(15 * SECOND);
        assert!(!net.status("a").retains_tail);
    }
}

#[test]
fn a_joining_node_corrects_only_a_size_that_its_own_addresses_explain() {
    for (size, adopted, corrected) in [(4, 3, 2), (5, 5, 5)] {
        let mut net = Network::new();
        start(&mut net, "a", size);
        net.run(4 * SECOND);
        start(&mut net, "b", 4);
        correct(&mut net, "b", 3);
        net.run(2 * SECOND);
        assert_eq!(net.members("b"), (2, adopted));
        correct(&mut net, "b", 2);
        assert_eq!(net.members("b"), (2, corrected));
    }
}

#[test]
fn a_correction_keeps_a_missing_member() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.crash("c");
    net.run(SECOND);
    correct(&mut net, "a", 2);
    assert_eq!(net.members("a"), (2, 3));
}
