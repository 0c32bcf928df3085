//! Hill climbing: keeps the most damaging of some random attacks and mutates them repeatedly.
//!
//! The target, the seed and the effort determine a climb completely.

use limiter::internals::Leeway;
use rng::Rng;

use super::mutate::{bound_burst, draw, mutate};
use super::{Attack, AttackDamage, AttackTarget, Family};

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
    /// The `overdraft` and `when_late` of the attacked limit.
    pub leeway: Leeway,
    /// Whether every attack meets sync rounds in step.
    pub is_in_step: bool,
}

/// The result of a climb.
#[derive(Clone, Debug)]
pub struct ClimbResult {
    /// The most damaging attack. `None` means that no attack stayed within the target's family.
    pub attack: Option<(Attack, AttackDamage)>,
    /// The number of attacks that ran.
    pub runs: u64,
    /// Each attack that violated an invariant, with its first violation.
    pub violations: Vec<(String, String)>,
}

/// Climbs from the `known` attacks and from random ones that `seed` generates.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn climb(
    target: &AttackTarget,
    seed: u64,
    effort: Effort,
    known: &[Attack],
) -> Result<ClimbResult, String> {
    // The 0 keeps the climbs of the stored finds reproducible.
    let cell = [target.nodes as u64, 0, target.family as u64, target.scale as u64];
    let part = cell.into_iter().fold(0, |part, number| part * 64 + number);
    let mut rng = Rng::new(seed).fork(part);
    let mut climb =
        Climb { target: *target, effort, kept: Vec::new(), runs: 0, violations: Vec::new() };
    for attack in known {
        climb.evaluate(attack.clone())?;
    }
    for _ in 0..effort.draws {
        climb.evaluate(draw(target, &mut rng))?;
    }
    for _ in 0..effort.steps {
        if climb.kept.is_empty() {
            break;
        }
        // The minimum of two draws favours the most damaging attacks.
        let index = rng.index(climb.kept.len()).min(rng.index(climb.kept.len()));
        climb.evaluate(mutate(&climb.kept[index].0, target, &mut rng))?;
    }
    climb.simplify()?;
    let attack = climb.kept.into_iter().next();
    Ok(ClimbResult { attack, runs: climb.runs, violations: climb.violations })
}

struct Climb {
    target: AttackTarget,
    effort: Effort,
    /// The worst attacks so far, worst first.
    kept: Vec<(Attack, AttackDamage)>,
    runs: u64,
    violations: Vec<(String, String)>,
}

impl Climb {
    /// Removes every part of the worst attack that does not add to its damage.
    fn simplify(&mut self) -> Result<(), String> {
        if self.kept.first().is_none_or(|(_, damage)| damage.figure(self.target.scale) == 0) {
            return Ok(());
        }
        let (mut attack, damage) = self.kept.swap_remove(0);
        self.kept = vec![(attack.clone(), damage.clone())];
        let scale = self.target.scale;
        let mut index = 0;
        while let Some(simpler) = simpler(&attack, index) {
            let kept = std::mem::take(&mut self.kept);
            self.evaluate(simpler.clone())?;
            match self.kept.pop() {
                Some((_, less)) if less.figure(scale) >= damage.figure(scale) => {
                    self.kept = vec![(simpler.clone(), less)];
                    attack = simpler;
                }
                _ => {
                    self.kept = kept;
                    index += 1;
                }
            }
        }
        Ok(())
    }

    /// Runs an attack, and keeps it if it is among the worst.
    fn evaluate(&mut self, mut attack: Attack) -> Result<(), String> {
        bound_burst(&mut attack, self.effort.burst_max);
        attack.leeway = self.effort.leeway;
        attack.is_in_step = self.effort.is_in_step;
        let damage = attack.run()?;
        self.runs += 1;
        if let Some(what) = damage.violations.first() {
            self.violations.push((attack.to_string(), what.clone()));
        }
        if self.target.family == Family::Undisturbed && damage.changes > 0 {
            return Ok(());
        }
        // On a tie the newer attack replaces the older. The climb can then cross plateaus, and
        // keeps no duplicates.
        if let Some(same) = self.kept.iter_mut().find(|(_, kept)| kept.score == damage.score) {
            *same = (attack, damage);
            return Ok(());
        }
        let index = self.kept.partition_point(|(_, kept)| kept.score > damage.score);
        self.kept.insert(index, (attack, damage));
        self.kept.truncate(KEPT);
        Ok(())
    }
}

/// Returns `attack` without the optional part at `index`, or `None` past the last part.
///
/// The optional parts are moves, link delays, faults, jitter and loss. The only move and the only
/// fault must stay.
fn simpler(attack: &Attack, index: usize) -> Option<Attack> {
    let mut simpler = attack.clone();
    let moves = if attack.moves.len() > 1 { attack.moves.len() } else { 0 };
    let faults = if attack.faults.len() > 1 { attack.faults.len() } else { 0 };
    let after_lines = moves + attack.links.len();
    let numbers = [&mut simpler.jitter_us, &mut simpler.loss_ppm];
    if index < moves {
        simpler.moves.remove(index);
    } else if index < after_lines {
        simpler.links.remove(index - moves);
    } else if index < after_lines + faults {
        simpler.faults.remove(index - after_lines);
    } else {
        let number =
            numbers.into_iter().filter(|number| **number > 0).nth(index - after_lines - faults)?;
        *number = 0;
    }
    Some(simpler)
}
