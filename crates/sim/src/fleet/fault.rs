//! The faults of a sick host. Each stays below the failure timeout, so no member is lost to it.

use std::ops::Range;

use crate::clock::{MS, SECOND};
use crate::network::Partition;
use crate::scenario::{Scenario, ScriptAction, all_nodes};

/// The host is sick during these milliseconds of every [`CYCLE_NS`].
const SPELLS_MS: [Range<u64>; 4] = [50..100, 300..700, 1_000..1_100, 1_500..1_700];
const CYCLE_NS: u64 = 2 * SECOND;
/// A link resumes up to 120 ms after its cut, and its last ping may have come 100 ms before. A longer
/// cut would thus reach the failure timeout.
const CUT_NS_MAX: u64 = 275 * MS;
/// A host dies this long before the load ends.
const UNDETECTED_NS: u64 = 400 * MS;
const LOSS_PPM: u64 = 10_000;
const FAR_ROUND_TRIP_NS: u64 = 10 * MS;

/// What is wrong with a fleet. The sick host is the first member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FleetFault {
    /// It pauses for 50 to 400 ms, and its clients go to the next member.
    Stall,
    /// The first three members do so together.
    ThreeStalls,
    /// It dies, and the load ends before its peers notice.
    Death,
    /// All its links stop for 50 to 400 ms, and it still serves.
    Lag,
    /// Only its link to the second member does so.
    SlowLink,
    /// Every link loses 1 % of its frames.
    Loss,
    /// It has always been a round trip of 10 ms away.
    Far,
}

impl FleetFault {
    /// Every fault.
    pub const ALL: [Self; 7] = [
        Self::Stall,
        Self::ThreeStalls,
        Self::Death,
        Self::Lag,
        Self::SlowLink,
        Self::Loss,
        Self::Far,
    ];

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stall => "stall",
            Self::ThreeStalls => "three-stalls",
            Self::Death => "death",
            Self::Lag => "lag",
            Self::SlowLink => "slow-link",
            Self::Loss => "loss",
            Self::Far => "far",
        }
    }

    /// Parses the name of a fault.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|fault| fault.as_str() == word)
    }

    /// Adds the fault to a scenario that has its links and its end.
    pub(super) fn inject(self, scenario: &mut Scenario) {
        match self {
            Self::Stall => pause(scenario, 1),
            Self::ThreeStalls => pause(scenario, scenario.nodes.min(3)),
            Self::Death => {
                scenario.script.push((scenario.end_ns - UNDETECTED_NS, ScriptAction::Crash(0)));
            }
            Self::Lag => cut(scenario, all_nodes(scenario.nodes) & !1),
            Self::SlowLink => cut(scenario, 0b10),
            Self::Loss => scenario.links.loss_ppm = LOSS_PPM,
            Self::Far => {
                for peer in 1..scenario.nodes {
                    scenario.links.delay_ns[0][peer] = FAR_ROUND_TRIP_NS / 2;
                    scenario.links.delay_ns[peer][0] = FAR_ROUND_TRIP_NS / 2;
                }
            }
        }
    }

    /// Whether a check that `node` got at `at_ns` shows what the fault does to healthy members.
    pub(super) fn is_judged(self, node: usize, at_ns: u64, end_ns: u64) -> bool {
        match self {
            Self::Stall | Self::Lag | Self::Far => node >= 1,
            Self::SlowLink => node >= 2,
            Self::ThreeStalls => node >= 3,
            Self::Death => (end_ns - UNDETECTED_NS..end_ns).contains(&at_ns),
            Self::Loss => true,
        }
    }
}

/// The times at which the host is sick, in a load that ends at `end_ns`.
pub(super) fn spells(end_ns: u64) -> impl Iterator<Item = Range<u64>> {
    let of_cycle = |cycle: u64| {
        SPELLS_MS.map(|ms| cycle * CYCLE_NS + ms.start * MS..cycle * CYCLE_NS + ms.end * MS)
    };
    (0..).flat_map(of_cycle).take_while(move |spell| spell.end <= end_ns)
}

fn pause(scenario: &mut Scenario, nodes: usize) {
    for spell in spells(scenario.end_ns) {
        let pauses = (0..nodes).map(|node| (spell.start, ScriptAction::Pause(node, spell.end)));
        scenario.script.extend(pauses);
    }
}

/// Cuts the first member off from the `peers` in this bit mask.
fn cut(scenario: &mut Scenario, peers: u64) {
    for Range { start: from_ns, end } in spells(scenario.end_ns) {
        let to_ns = end.min(from_ns + CUT_NS_MAX);
        scenario.links.partitions.push(Partition {
            from_ns,
            to_ns,
            a: 1,
            b: peers,
            one_way: false,
        });
    }
}
