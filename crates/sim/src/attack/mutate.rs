//! Generates random attacks from patterns that are known to cause overshoot, and mutates them.

use compact::CompactSort;
use limiter::internals::Leeway;
use rng::Rng;

use super::plan::{
    Attack, AttackFault, END_US_MAX, FAULTS_MAX, KEYS_MAX, LINK_DELAYS_MAX, LinkDelay, MOVES_MAX,
    Move,
};
use super::{AttackTarget, BurstScale, Family};
use crate::scenario::all_nodes;

/// A millisecond and a second, in µs.
const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
/// The latest start of a generated move or fault.
const DRAWN_US_MAX: u64 = 12 * SECOND;
/// Link delays that are short enough for all peers to stay reachable. In these tables, a repeated
/// value is drawn more often.
const DELAYS_US: [u64; 8] = [200, 1_000, 1_000, 1_000, 1_000, 5_000, 20_000, 75_000];
const SLOW_US: [u64; 5] = [3_000, 8_000, 20_000, 50_000, 75_000];
const BURSTS_LARGE: [u64; 6] = [100, 200, 300, 1000, 1000, 1000];
const BURSTS_SMALL: [u64; 9] = [1, 2, 3, 5, 10, 20, 20, 50, 99];
const WINDOWS_MS: [u64; 9] = [50, 100, 300, 1_000, 1_000, 3_000, 10_000, 60_000, 3_600_000];
const WAITS_MS: [u64; 6] = [0, 5, 8, 20, 50, 650];

/// Generates a random attack for `target`.
pub(super) fn draw(target: &AttackTarget, rng: &mut Rng) -> Attack {
    let is_slow = rng.below(4) == 0;
    let mut attack = Attack {
        nodes: target.nodes,
        seed: rng.below(1 << 20),
        leeway: Leeway::default(),
        is_in_step: false,
        burst: draw_burst(target.scale, rng),
        window_ms: rng.one_of(&WINDOWS_MS),
        wait_ms: rng.one_of(&WAITS_MS),
        delay_us: rng.one_of(&DELAYS_US),
        jitter_us: rng.one_of(&[0, 0, 0, 0, 500, 5_000]),
        loss_ppm: rng.one_of(&[0, 0, 0, 0, 0, 20_000]),
        links: Vec::new(),
        moves: Vec::new(),
        faults: Vec::new(),
    };
    if is_slow {
        let (node, delay_us) = (1 << rng.index(target.nodes), rng.one_of(&SLOW_US));
        let all = all_nodes(target.nodes);
        attack.links.push(LinkDelay { from: node, to: all, delay_us });
        attack.links.push(LinkDelay { from: all, to: node, delay_us });
    }
    let mut at_us = rng.below(300 * MS);
    for _ in 0..rng.between(2, 9) {
        let step = draw_move(&attack, at_us, rng);
        // The next move either overlaps this one or follows it.
        at_us += if rng.below(2) == 0 { step.within_us } else { 0 } + draw_gap(&attack, rng);
        attack.moves.push(step);
    }
    if target.family == Family::Disturbed && rng.below(4) == 0 {
        cut_in_turn(&mut attack, rng);
    } else if target.family == Family::Disturbed {
        for _ in 0..rng.between(1, FAULTS_MAX as u64) {
            let fault = draw_fault(&attack, rng);
            attack.faults.push(fault);
        }
    }
    clamp_to_bounds(&mut attack);
    attack
}

/// Replaces the moves. One node after the other earns a large share and is then cut off, so that
/// the others skip it. All get a flood before any node counts as lost.
fn cut_in_turn(attack: &mut Attack, rng: &mut Rng) {
    let cuts = ((attack.nodes - 1) / 2).clamp(1, FAULTS_MAX);
    let turn_us = rng.between(30, 90) * MS;
    let mut at_us = rng.below(300 * MS);
    let to_us = at_us + 480 * MS;
    let mut count = (attack.burst * rng.between(2, 8) / 100).max(2);
    let ask = |at_us, nodes, count, within_us| Move {
        at_us,
        nodes,
        key: 0,
        count,
        cost: 1,
        within_us,
        step_us: 0,
    };
    attack.moves.clear();
    for nodes in (0..cuts).map(|node| 1 << node) {
        attack.moves.push(ask(at_us, nodes, count, MS));
        at_us += turn_us;
        attack.faults.push(AttackFault::Partition { from_us: at_us, to_us, nodes, one_way: false });
        // The next node must outweigh the demand of those before it.
        count += count / 2;
    }
    attack.moves.push(ask(at_us + 10 * MS, all_nodes(attack.nodes), attack.burst, 50 * MS));
}

fn draw_burst(scale: BurstScale, rng: &mut Rng) -> u64 {
    match scale {
        BurstScale::Large => rng.one_of(&BURSTS_LARGE),
        BurstScale::Small => rng.one_of(&BURSTS_SMALL),
    }
}

fn draw_move(attack: &Attack, at_us: u64, rng: &mut Rng) -> Move {
    let (nodes, burst) = (some_nodes(attack.nodes, rng), attack.burst);
    let share = burst.div_ceil(attack.nodes as u64);
    let within_us = rng.one_of(&[0, 0, 300, 2 * MS, 10 * MS, 100 * MS]);
    let step_us = rng.one_of(&[0, 0, 0, 60, -60, 400, -400, 2_000, -2_000]);
    let step = Move { at_us, nodes, key: 0, count: 1, cost: 1, within_us, step_us };
    match rng.below(8) {
        // A whole share or more, almost at once.
        0 | 1 => Move { count: rng.one_of(&[share, burst / 2, burst, burst + burst / 2]), ..step },
        // Just below the threshold of an early flush.
        2 => Move { count: share * 24 / 100, ..step },
        // Sustained demand, which earns a large share.
        3 => {
            let within_us = rng.between(100, 2_000) * MS;
            Move { count: burst * rng.between(1, 4) / 2, within_us, step_us: 0, ..step }
        }
        // Claims that are too small to make a peer publish.
        4 => {
            let (count, within_us) = (rng.between(1, 20), rng.between(10, 300) * MS);
            Move { count, within_us, ..step }
        }
        // Other hot keys use up the flush budget.
        5 => {
            let key = 1 + rng.index(KEYS_MAX - 1);
            let length_ms = rng.between(20, 400);
            let within_us = length_ms * MS;
            Move { key, count: length_ms * rng.between(1, 3), within_us, step_us: 0, ..step }
        }
        // A cost above any share needs an earmark.
        _ => {
            let cost = (burst * rng.between(2, 100) / 100).max(1);
            Move { cost, count: rng.between(1, 4), ..step }
        }
    }
}

/// Draws the time until the next move, in µs.
fn draw_gap(attack: &Attack, rng: &mut Rng) -> u64 {
    match rng.below(6) {
        // Before the node replicates the usage.
        0 => rng.below(500),
        // While the usage is in flight.
        1 => 500 + rng.below(2 * attack.delay_us),
        // Around an acknowledgement.
        2 => 2 * attack.delay_us + rng.below(2 * MS),
        // Around the deadline of a deferred check.
        3 => attack.wait_ms * MS + rng.below(2 * MS),
        4 => log_uniform(SECOND / 4, rng),
        _ => log_uniform(2 * SECOND, rng),
    }
}

/// Draws a number up to `most`. Every order of magnitude is about equally likely.
fn log_uniform(most: u64, rng: &mut Rng) -> u64 {
    let bits = u64::from(u64::BITS - most.leading_zeros());
    (rng.next_u64() >> (u64::BITS as u64 - 1 - rng.below(bits))).min(most)
}

fn some_nodes(nodes: usize, rng: &mut Rng) -> u64 {
    let all = all_nodes(nodes);
    let one = 1 << rng.index(nodes);
    match rng.below(5) {
        0 | 1 => all,
        2 => one,
        3 => all & !one,
        _ => (rng.next_u64() & all) | one,
    }
}

/// Draws a fault near the time of a move.
fn draw_fault(attack: &Attack, rng: &mut Rng) -> AttackFault {
    let around_us = attack.moves[rng.index(attack.moves.len())].at_us;
    let from_us = (around_us + log_uniform(SECOND, rng)).saturating_sub(log_uniform(SECOND, rng));
    let to_us = from_us + 50 * MS + log_uniform(4 * SECOND, rng);
    let node = rng.index(attack.nodes);
    match rng.below(7) {
        0..=3 => {
            let nodes = some_nodes(attack.nodes, rng);
            AttackFault::Partition { from_us, to_us, nodes, one_way: rng.below(4) == 0 }
        }
        4 => AttackFault::Crash { from_us, to_us, node },
        5 => AttackFault::Pause { from_us, to_us, node },
        _ => AttackFault::Restart { from_us, to_us, node },
    }
}

/// Returns `attack` with one to three mutations.
pub(super) fn mutate(attack: &Attack, target: &AttackTarget, rng: &mut Rng) -> Attack {
    let mut attack = attack.clone();
    for _ in 0..rng.between(1, 3) {
        match rng.below(16) {
            0 => mutate_parameters(&mut attack, target, rng),
            1 => mutate_links(&mut attack, rng),
            2 if target.family == Family::Disturbed => mutate_faults(&mut attack, rng),
            3 if target.family == Family::Disturbed => mutate_faults(&mut attack, rng),
            4 => shift_from(&mut attack, rng),
            5 => mutate_moves(&mut attack, rng),
            _ => mutate_move(&mut attack, rng),
        }
    }
    clamp_to_bounds(&mut attack);
    attack
}

fn mutate_parameters(attack: &mut Attack, target: &AttackTarget, rng: &mut Rng) {
    match rng.below(8) {
        0 => attack.seed = rng.below(1 << 20),
        1 => attack.burst = draw_burst(target.scale, rng),
        2 => attack.window_ms = rng.one_of(&WINDOWS_MS),
        3 => attack.wait_ms = rng.one_of(&WAITS_MS),
        4 => attack.delay_us = rng.one_of(&DELAYS_US),
        5 => attack.jitter_us = rng.one_of(&[0, 500, 5_000]),
        6 => attack.loss_ppm = rng.one_of(&[0, 20_000]),
        _ => attack.burst = target.scale.fit(scaled(attack.burst, rng)),
    }
}

fn mutate_links(attack: &mut Attack, rng: &mut Rng) {
    if !attack.links.is_empty() && rng.below(2) == 0 {
        let index = rng.index(attack.links.len());
        if rng.below(3) == 0 {
            attack.links.remove(index);
        } else {
            attack.links[index].delay_us = scaled(attack.links[index].delay_us, rng);
        }
    } else if attack.links.len() < LINK_DELAYS_MAX {
        let (from, to) = (some_nodes(attack.nodes, rng), some_nodes(attack.nodes, rng));
        attack.links.push(LinkDelay { from, to, delay_us: rng.one_of(&SLOW_US) });
    }
}

fn mutate_faults(attack: &mut Attack, rng: &mut Rng) {
    let index = rng.index(attack.faults.len());
    match rng.below(4) {
        0 => {
            let fault = draw_fault(attack, rng);
            attack.faults[index] = fault;
        }
        1 if attack.faults.len() < FAULTS_MAX => {
            let fault = draw_fault(attack, rng);
            attack.faults.push(fault);
        }
        2 if attack.faults.len() > 1 => {
            attack.faults.remove(index);
        }
        _ => {
            let (from_us, to_us) = attack.faults[index].times_mut();
            let time_us = if rng.below(2) == 0 { from_us } else { to_us };
            *time_us = moved(*time_us, SECOND, rng);
        }
    }
}

/// Shifts a random move, and everything after it, in time.
fn shift_from(attack: &mut Attack, rng: &mut Rng) {
    let from_us = attack.moves[rng.index(attack.moves.len())].at_us;
    let by_us = log_uniform(SECOND / 4, rng);
    let is_later = rng.below(2) == 0;
    let shifted = |at_us: u64| {
        if at_us < from_us {
            at_us
        } else if is_later {
            at_us + by_us
        } else {
            at_us.saturating_sub(by_us)
        }
    };
    for step in &mut attack.moves {
        step.at_us = shifted(step.at_us);
    }
    for fault in &mut attack.faults {
        let (fault_us, to_us) = fault.times_mut();
        (*fault_us, *to_us) = (shifted(*fault_us), shifted(*to_us));
    }
}

/// Removes, repeats or adds a move.
fn mutate_moves(attack: &mut Attack, rng: &mut Rng) {
    let index = rng.index(attack.moves.len());
    let may_add = attack.moves.len() < MOVES_MAX;
    match rng.below(3) {
        0 if attack.moves.len() > 1 => {
            attack.moves.remove(index);
        }
        1 if may_add => {
            let at_us = attack.moves[index].at_us + draw_gap(attack, rng);
            let again = Move { at_us, ..attack.moves[index] };
            attack.moves.push(again);
        }
        _ if may_add => {
            let at_us = attack.moves[index].at_us + draw_gap(attack, rng);
            let step = draw_move(attack, at_us, rng);
            attack.moves.push(step);
        }
        _ => {}
    }
}

fn mutate_move(attack: &mut Attack, rng: &mut Rng) {
    let index = rng.index(attack.moves.len());
    let (nodes, burst) = (attack.nodes, attack.burst);
    let step = &mut attack.moves[index];
    match rng.below(9) {
        0 | 1 => step.at_us = moved(step.at_us, SECOND / 4, rng),
        2 => step.nodes = some_nodes(nodes, rng),
        3 => step.nodes ^= 1 << rng.index(nodes),
        4 => step.count = scaled(step.count, rng),
        5 => step.cost = scaled(step.cost, rng),
        6 => step.within_us = moved(step.within_us, SECOND / 4, rng),
        7 => step.step_us = rng.one_of(&[0, 60, -60, 400, -400, 2_000, -2_000, 10_000]),
        _ => {
            // Keep the total units, but change the cost per request.
            let units = (step.count * step.cost).max(1);
            step.cost = (burst * rng.between(0, 60) / 100).max(1);
            step.count = units.div_ceil(step.cost);
        }
    }
}

/// Raises or lowers `number` by a random step, from 1 to about its own size.
fn scaled(number: u64, rng: &mut Rng) -> u64 {
    let by = 1 + number * rng.one_of(&[0, 2, 10, 30, 50, 100]) / 100;
    if rng.below(2) == 0 { number + by } else { number.saturating_sub(by).max(1) }
}

/// Shifts `time_us` by up to `most_us` in either direction.
fn moved(time_us: u64, most_us: u64, rng: &mut Rng) -> u64 {
    let by_us = log_uniform(most_us, rng);
    if rng.below(2) == 0 { time_us + by_us } else { time_us.saturating_sub(by_us) }
}

/// Caps the burst at `most`, and fits the moves to the new burst.
pub(super) fn bound_burst(attack: &mut Attack, most: u64) {
    if attack.burst > most {
        attack.burst = most;
        clamp_to_bounds(attack);
    }
}

/// Clamps all values of a generated or mutated attack to their valid ranges.
fn clamp_to_bounds(attack: &mut Attack) {
    let all = all_nodes(attack.nodes);
    for line in &mut attack.links {
        line.delay_us = line.delay_us.clamp(1, SLOW_US[SLOW_US.len() - 1]);
    }
    let burst = attack.burst;
    for step in &mut attack.moves {
        step.at_us = step.at_us.min(DRAWN_US_MAX);
        step.within_us = step.within_us.min(3 * SECOND);
        step.cost = step.cost.clamp(1, if step.key == 0 { burst } else { 1 });
        step.count = step.count.clamp(1, 3_000.min(8 * burst + 1_000));
        step.nodes = if step.nodes & all == 0 { 1 } else { step.nodes & all };
    }
    attack.moves.compact_sort_by_key(|step| step.at_us);
    for fault in &mut attack.faults {
        if let AttackFault::Partition { nodes, .. } = fault
            && (*nodes == all || *nodes == 0)
        {
            *nodes = 1;
        }
        let (from_us, to_us) = fault.times_mut();
        *from_us = (*from_us).min(DRAWN_US_MAX);
        *to_us = (*to_us).clamp(*from_us + 10 * MS, END_US_MAX);
    }
    separate_outages(&mut attack.faults);
}

/// Makes all crashes, pauses and restarts hit the same node, and postpones those that overlap.
///
/// An attack that stops every node before the first is back erases all usage. That result needs no
/// search.
fn separate_outages(faults: &mut [AttackFault]) {
    faults.compact_sort_by_key(AttackFault::from_us);
    let (mut free_us, mut stopped) = (0, None);
    for fault in faults {
        match fault {
            AttackFault::Partition { .. } => continue,
            AttackFault::Crash { node, .. }
            | AttackFault::Pause { node, .. }
            | AttackFault::Restart { node, .. } => {
                *node = *stopped.get_or_insert(*node);
            }
        }
        let (from_us, to_us) = fault.times_mut();
        let length_us = *to_us - *from_us;
        *from_us = (*from_us).max(free_us).min(END_US_MAX - length_us.min(END_US_MAX));
        *to_us = *from_us + length_us;
        free_us = *to_us + 10 * MS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_and_mutated_attacks_round_trip_through_text() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let nodes = rng.one_of(&[2, 3, 5, 50]);
            let target = AttackTarget {
                nodes,
                family: rng.one_of(&Family::ALL),
                scale: rng.one_of(&BurstScale::ALL),
            };
            let mut attack = draw(&target, &mut rng);
            for _ in 0..50 {
                let text = attack.to_string();
                assert_eq!(Attack::parse(&text).as_ref(), Ok(&attack), "{text}");
                assert_eq!(target.family == Family::Disturbed, !attack.faults.is_empty(), "{text}");
                assert_eq!(target.scale, BurstScale::of(attack.burst), "{text}");
                attack = mutate(&attack, &target, &mut rng);
            }
        }
    }

    #[test]
    fn log_uniform_draws_span_magnitudes_within_the_bound() {
        let mut rng = Rng::new(1);
        let drawn: Vec<u64> = (0..1_000).map(|_| log_uniform(1_000_000, &mut rng)).collect();
        assert!(drawn.iter().all(|n| *n <= 1_000_000));
        assert!(drawn.iter().filter(|n| **n < 1_000).count() > 200);
        assert!(drawn.iter().filter(|n| **n > 100_000).count() > 100);
    }
}
