//! All members lose a limit, each at its own time, and get it back.

use limiter::{Limit, Quota};

use super::disk::{Disk, quotas};
use super::fetches::{ALL, assert_left, debit, gain, lose, stable};
use super::network::{Network, config, hourly};
use crate::config::SECOND;

/// A stable cluster that counts 100 units.
fn used(quota: &Quota) -> Network {
    let mut net = stable(quota);
    debit(&net, "a", 100);
    net.run(2 * SECOND);
    net
}

fn roll_out(net: &mut Network, names: &[&'static str], edit: impl Fn(&mut Network, &'static str)) {
    for name in names {
        edit(net, name);
        net.run(2 * SECOND);
    }
}

/// Stops a member, and starts it from its storage with `limit`.
fn restart(net: &mut Network, name: &'static str, limit: Limit) {
    let disk = Disk::save(net, name);
    net.crash(name);
    net.run(2 * SECOND);
    net.start(name, config(name, 3), vec![limit]);
    disk.load(net, name);
}

#[test]
fn only_what_a_member_has_missed_can_be_spent_again() {
    // If `a` regains the limit first, it lacks the 20 units that the others have admitted without it.
    let orders = [(ALL, 130), (["c", "a", "b"], 110)];
    for (quota, (back, left)) in quotas().into_iter().zip(orders.repeat(2)) {
        let mut net = used(&quota);
        roll_out(&mut net, &ALL, |net, name| {
            debit(net, name, 10);
            net.run(SECOND);
            lose(net, name);
        });
        roll_out(&mut net, &back, |net, name| {
            gain(net, name, &quota);
            debit(net, name, 20);
        });
        assert_left(&net, left);
    }
}

#[test]
fn usage_that_only_a_later_member_has_kept_reaches_the_earlier_ones() {
    for quota in quotas() {
        let mut net = stable(&quota);
        roll_out(&mut net, &["a", "b"], |net, name| lose(net, name));
        debit(&net, "c", 100);
        lose(&net, "c");
        roll_out(&mut net, &ALL, |net, name| gain(net, name, &quota));
        net.run(2 * SECOND);
        assert_left(&net, 200);
    }
}

#[test]
fn rolling_restarts_with_a_wrong_file_and_back_keep_the_usage() {
    for quota in quotas() {
        let mut net = used(&quota);
        roll_out(&mut net, &ALL, |net, name| restart(net, name, hourly("other")));
        roll_out(&mut net, &ALL, |net, name| restart(net, name, Limit::new("l", quota.clone())));
        assert_left(&net, 200);
    }
}

#[test]
fn a_member_without_the_limit_does_not_undo_a_reset() {
    // A member that is cut off gets the reset in a row of the tail, or else in a snapshot.
    for (is_cut, has_tail) in [(false, true), (true, true), (true, false)] {
        for quota in quotas() {
            let mut net = used(&quota);
            lose(&net, "a");
            for peer in ["b", "c"].into_iter().filter(|_| is_cut) {
                net.partition("a", peer);
                net.nodes[peer].limiter.replica().bound_tail(if has_tail { usize::MAX } else { 0 });
            }
            net.run(4 * SECOND);
            net.reset("b", b"alice");
            net.run(2 * SECOND);
            debit(&net, "b", 30);
            net.run(2 * SECOND);
            net.reconnect();
            net.run(8 * SECOND);
            gain(&net, "a", &quota);
            net.run(4 * SECOND);
            assert_left(&net, 270);
        }
    }
}
