//! Hill climbing: keeps the most damaging of some random attacks and mutates them repeatedly.
//!
//! The target, the seed and the effort determine a climb completely.

use rng::Rng;

use super::breed::{bound_burst, draw, vary};
use super::{Aim, Attack, Damage, Family};

/// The size of the population.
const KEPT: usize = 6;

/// The bounds of a climb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effort {
    /// The number of random attacks to start from.
    pub draws: u64,
    /// The number of mutations to try.
    pub steps: u64,
    /// The largest burst to attack.
    pub burst_max: u64,
}

/// The result of a climb.
#[derive(Clone, Debug)]
pub struct Best {
    /// The most damaging attack. `None` means that no attack stayed within the target's family.
    pub attack: Option<(Attack, Damage)>,
    /// The number of attacks that ran.
    pub runs: u64,
    /// Each attack that violated an invariant, with its first violation.
    pub broken: Vec<(String, String)>,
}

/// Climbs from the `known` attacks and from random ones that `seed` generates.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn climb(aim: &Aim, seed: u64, effort: Effort, known: &[Attack]) -> Result<Best, String> {
    let cell = [aim.nodes as u64, aim.accuracy as u64, aim.family as u64, aim.scale as u64];
    let part = cell.into_iter().fold(0, |part, number| part * 64 + number);
    let mut rng = Rng::new(seed).fork(part);
    let burst_max = effort.burst_max;
    let mut climb = Climb { aim: *aim, burst_max, kept: Vec::new(), runs: 0, broken: Vec::new() };
    for attack in known {
        climb.meet(attack.clone())?;
    }
    for _ in 0..effort.draws {
        climb.meet(draw(aim, &mut rng))?;
    }
    for _ in 0..effort.steps {
        if climb.kept.is_empty() {
            break;
        }
        // The minimum of two draws favours the most damaging attacks.
        let place = rng.index(climb.kept.len()).min(rng.index(climb.kept.len()));
        climb.meet(vary(&climb.kept[place].0, aim, &mut rng))?;
    }
    climb.simplify()?;
    let attack = climb.kept.into_iter().next();
    Ok(Best { attack, runs: climb.runs, broken: climb.broken })
}

struct Climb {
    aim: Aim,
    burst_max: u64,
    /// The worst attacks so far, worst first.
    kept: Vec<(Attack, Damage)>,
    runs: u64,
    broken: Vec<(String, String)>,
}

impl Climb {
    /// Removes every part of the worst attack that does not add to its damage.
    fn simplify(&mut self) -> Result<(), String> {
        if self.kept.first().is_none_or(|(_, damage)| damage.figure(self.aim.scale) == 0) {
            return Ok(());
        }
        let (mut attack, damage) = self.kept.swap_remove(0);
        self.kept = vec![(attack.clone(), damage.clone())];
        let scale = self.aim.scale;
        let mut place = 0;
        while let Some(simpler) = simpler(&attack, place) {
            let kept = std::mem::take(&mut self.kept);
            self.meet(simpler.clone())?;
            match self.kept.pop() {
                Some((_, less)) if less.figure(scale) >= damage.figure(scale) => {
                    self.kept = vec![(simpler.clone(), less)];
                    attack = simpler;
                }
                _ => {
                    self.kept = kept;
                    place += 1;
                }
            }
        }
        Ok(())
    }

    /// Runs an attack, and keeps it if it is among the worst.
    fn meet(&mut self, mut attack: Attack) -> Result<(), String> {
        bound_burst(&mut attack, self.burst_max);
        let damage = attack.run()?;
        self.runs += 1;
        if let Some(what) = damage.broken.first() {
            self.broken.push((attack.to_string(), what.clone()));
        }
        if self.aim.family == Family::Undisturbed && damage.changes > 0 {
            return Ok(());
        }
        // On a tie the newer attack replaces the older. The climb can then cross plateaus, and
        // keeps no duplicates.
        if let Some(same) = self.kept.iter_mut().find(|(_, kept)| kept.score == damage.score) {
            *same = (attack, damage);
            return Ok(());
        }
        let place = self.kept.partition_point(|(_, kept)| kept.score > damage.score);
        self.kept.insert(place, (attack, damage));
        self.kept.truncate(KEPT);
        Ok(())
    }
}

/// Returns `attack` without the optional part at `place`, or `None` past the last part.
///
/// The optional parts are moves, link delays, faults, jitter and loss. The only move and the only
/// fault must stay.
fn simpler(attack: &Attack, place: usize) -> Option<Attack> {
    let mut simpler = attack.clone();
    let moves = if attack.moves.len() > 1 { attack.moves.len() } else { 0 };
    let faults = if attack.faults.len() > 1 { attack.faults.len() } else { 0 };
    let after_lines = moves + attack.lines.len();
    let numbers = [&mut simpler.jitter_us, &mut simpler.loss_ppm];
    if place < moves {
        simpler.moves.remove(place);
    } else if place < after_lines {
        simpler.lines.remove(place - moves);
    } else if place < after_lines + faults {
        simpler.faults.remove(place - after_lines);
    } else {
        let number =
            numbers.into_iter().filter(|number| **number > 0).nth(place - after_lines - faults)?;
        *number = 0;
    }
    Some(simpler)
}
