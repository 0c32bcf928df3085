//! A search for attacks: runs the climbs for each target in turn and reports their results.

use limiter::internals::Leeway;

use super::climb::{Effort, climb};
use super::finds::{AttackFind, AttackFinds, Origin};
use super::{Attack, AttackDamage, AttackTarget, BurstScale, Family};

/// The scope of a search for attacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttackSearch {
    /// The cluster sizes.
    pub sizes: Vec<usize>,
    /// The families of attacks.
    pub families: Vec<Family>,
    /// Scales of bursts.
    pub scales: Vec<BurstScale>,
    /// The first seed and the number of seeds.
    pub seeds: (u64, u64),
    /// The bounds of each climb.
    pub effort: Effort,
    /// Whether climbs also start from the committed finds.
    pub is_from_known: bool,
}

impl AttackTarget {
    /// The target of the climb with `seed`. Two consecutive seeds cover both scales, so size,
    /// family and seed identify a climb.
    pub fn of_seed(nodes: usize, family: Family, seed: u64) -> Self {
        let scale = if seed & 1 == 0 { BurstScale::Large } else { BurstScale::Small };
        Self { nodes, family, scale }
    }
}

impl AttackSearch {
    /// Runs one climb per seed, adds each new worst case to `finds`, and reports to `emit`. Returns
    /// the number of attacks that violated an invariant, or exceeded the price of an overdraft.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn run(&self, finds: &mut AttackFinds, mut emit: impl FnMut(&str)) -> Result<u64, String> {
        let mut violations = 0;
        let (first, seeds) = self.seeds;
        for nodes in &self.sizes {
            for family in &self.families {
                for seed in first..first + seeds {
                    let target = AttackTarget::of_seed(*nodes, *family, seed);
                    if self.scales.contains(&target.scale) {
                        violations += self.climb(&target, seed, finds, &mut emit)?;
                    }
                }
            }
        }
        Ok(violations)
    }

    fn climb(
        &self,
        target: &AttackTarget,
        seed: u64,
        finds: &mut AttackFinds,
        emit: &mut impl FnMut(&str),
    ) -> Result<u64, String> {
        let known = if self.is_from_known { finds.attacks(target) } else { Vec::new() };
        let best = climb(target, seed, self.effort, &known)?;
        finds.searched.runs += best.runs;
        let AttackTarget { nodes, family, scale } = *target;
        let family = family.as_str();
        let what = format!("N={nodes} {family} {seed} ({} burst)", scale.as_str());
        if let Some((attack, fault)) = best.violations.first() {
            let more = best.violations.len() - 1;
            emit(&format!("# BROKEN, and {more} more: {what}: {fault}\n# {attack}"));
        }
        let Some((attack, damage)) = best.attack else {
            emit(&format!("# {what}: every attack made a peer unreachable"));
            return Ok(best.violations.len() as u64);
        };
        let find = |attack, damage: &AttackDamage| AttackFind {
            figure: damage.figure(scale),
            origin: Origin::Climb(seed, attack),
        };
        let found = find(attack.clone(), &damage);
        emit(&format!("# {what}: score {}\n{found}", damage.score));

        // Only attacks without an overdraft are stored, because its price comes on top of them.
        let plain = Attack { leeway: Leeway::default(), ..attack };
        let damage = plain.run()?;
        let is_in_family = target.family == Family::Disturbed || damage.changes == 0;
        let plain = find(plain, &damage);
        if is_in_family && finds.worst(target).is_none_or(|worst| worst.figure < plain.figure) {
            emit(&format!("# {what}: the new worst find has {}", plain.figure));
            finds.finds.push(plain);
        }
        let stated =
            (2..=nodes).filter_map(|nodes| finds.worst(&AttackTarget { nodes, ..*target }));
        if stated.map(|it| it.figure).max().is_some_and(|stated| found.figure > stated) {
            emit(&format!("# BROKEN: {what}: above the price plus the worst find without it"));
            return Ok(best.violations.len() as u64 + 1);
        }
        Ok(best.violations.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_seeds_are_one_for_each_scale() {
        let scales = [4, 5].map(|seed| AttackTarget::of_seed(3, Family::Disturbed, seed).scale);
        assert_eq!(scales, [BurstScale::Large, BurstScale::Small]);
    }

    #[test]
    fn a_climb_replays_from_its_seed() {
        let session = AttackSearch {
            sizes: vec![2],
            families: vec![Family::Undisturbed],
            scales: vec![BurstScale::Small],
            seeds: (0, 2),
            effort: Effort {
                draws: 8,
                steps: 8,
                burst_max: u64::MAX,
                is_in_step: false,
                leeway: Leeway::default(),
            },
            is_from_known: false,
        };
        let run = || {
            let mut finds = AttackFinds::default();
            let mut lines = Vec::new();
            let violations = session.run(&mut finds, |line| lines.push(line.to_owned())).unwrap();
            (finds, lines, violations)
        };
        let (finds, lines, violations) = run();
        assert_eq!(run(), (finds.clone(), lines, violations));
        assert_eq!((finds.finds.len(), violations), (1, 0));
        assert!(finds.searched.runs >= 16, "the runs include draws, steps and simplifications");
        // The finds survive a round trip through text, and reproduce their figures.
        assert_eq!(AttackFinds::parse(&finds.to_string()).as_ref(), Ok(&finds));
        assert_eq!(finds.clone().measured().unwrap().finds, finds.finds);
    }
}
