//! A search for attacks: runs the climbs for each target in turn and reports their results.

use limiter::Accuracy;

use super::climb::{Effort, climb};
use super::finds::{Find, Finds, Origin};
use super::text::mode_word;
use super::{Aim, Family, Scale};

/// The scope of a search for attacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The cluster sizes.
    pub sizes: Vec<usize>,
    /// The families of attacks.
    pub families: Vec<Family>,
    /// Accuracies of limits.
    pub accuracies: Vec<Accuracy>,
    /// Scales of bursts.
    pub scales: Vec<Scale>,
    /// The first seed and the number of seeds.
    pub seeds: (u64, u64),
    /// The bounds of each climb.
    pub effort: Effort,
    /// Whether climbs also start from the committed finds.
    pub is_from_known: bool,
}

impl Aim {
    /// The target of the climb with `seed`. Four consecutive seeds cover every accuracy and scale,
    /// so size, family and seed identify a climb.
    pub fn of_seed(nodes: usize, family: Family, seed: u64) -> Self {
        let accuracy = if seed & 2 == 0 { Accuracy::Balanced } else { Accuracy::Fast };
        let scale = if seed & 1 == 0 { Scale::Large } else { Scale::Small };
        Self { nodes, accuracy, family, scale }
    }
}

impl Session {
    /// Runs one climb per seed, adds each new worst case to `finds`, and reports to `say`. Returns
    /// the number of attacks that violated an invariant.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn run(&self, finds: &mut Finds, mut say: impl FnMut(&str)) -> Result<u64, String> {
        let mut broken = 0;
        let (first, seeds) = self.seeds;
        for nodes in &self.sizes {
            for family in &self.families {
                for seed in first..first + seeds {
                    let aim = Aim::of_seed(*nodes, *family, seed);
                    if self.accuracies.contains(&aim.accuracy) && self.scales.contains(&aim.scale) {
                        broken += self.climb(&aim, seed, finds, &mut say)?;
                    }
                }
            }
        }
        Ok(broken)
    }

    fn climb(
        &self,
        aim: &Aim,
        seed: u64,
        finds: &mut Finds,
        say: &mut impl FnMut(&str),
    ) -> Result<u64, String> {
        let known = if self.is_from_known { finds.attacks(aim) } else { Vec::new() };
        let best = climb(aim, seed, self.effort, &known)?;
        finds.searched.runs += best.runs;
        let Aim { nodes, accuracy, family, scale } = *aim;
        let (mode, family) = (mode_word(accuracy), family.as_str());
        let what = format!("N={nodes} {family} {seed} ({mode}, {} burst)", scale.as_str());
        if let Some((attack, fault)) = best.broken.first() {
            let more = best.broken.len() - 1;
            say(&format!("# BROKEN, and {more} more: {what}: {fault}\n# {attack}"));
        }
        let Some((attack, damage)) = best.attack else {
            say(&format!("# {what}: every attack made a peer unreachable"));
            return Ok(best.broken.len() as u64);
        };
        let find = Find { figure: damage.figure(scale), origin: Origin::Climb(seed, attack) };
        say(&format!("# {what}: score {}\n{find}", damage.score));
        if finds.worst(aim).is_none_or(|worst| worst.figure < find.figure) {
            finds.finds.push(find);
        }
        Ok(best.broken.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_seeds_are_one_for_each_accuracy_and_scale() {
        let aims: Vec<Aim> = (4..8).map(|seed| Aim::of_seed(3, Family::Disturbed, seed)).collect();
        let kinds: std::collections::BTreeSet<_> =
            aims.iter().map(|aim| (aim.accuracy as u8, aim.scale)).collect();
        assert_eq!(kinds.len(), 4);
    }

    #[test]
    fn a_climb_replays_from_its_seed() {
        let session = Session {
            sizes: vec![2],
            families: vec![Family::Undisturbed],
            accuracies: vec![Accuracy::Balanced],
            scales: vec![Scale::Small],
            seeds: (0, 4),
            effort: Effort { draws: 8, steps: 8, burst_max: u64::MAX },
            is_from_known: false,
        };
        let run = || {
            let mut finds = Finds::default();
            let mut lines = Vec::new();
            let broken = session.run(&mut finds, |line| lines.push(line.to_owned())).unwrap();
            (finds, lines, broken)
        };
        let (finds, lines, broken) = run();
        assert_eq!(run(), (finds.clone(), lines, broken));
        assert_eq!((finds.finds.len(), broken), (1, 0));
        assert!(finds.searched.runs >= 16, "the runs include draws, steps and simplifications");
        // The finds survive a round trip through text, and reproduce their figures.
        assert_eq!(Finds::parse(&finds.to_string()).as_ref(), Ok(&finds));
        assert_eq!(finds.clone().measured().unwrap().finds, finds.finds);
    }
}
