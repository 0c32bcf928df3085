//! Plans fault injection: the link profile, and kills, pauses, slowdowns and partitions of single
//! nodes, and the throttling of all. The cluster carries out the plan.

use std::fmt;

use compact::CompactSort;

pub use relay::LinkProfile;

use crate::clock::{NS_PER_MS, NS_PER_S};
use crate::convert::to_usize;
use crate::units::parse_duration;

/// 100 % in parts per million.
const ALL_PPM: u32 = 1_000_000;
/// A slow node alternately stops and runs for this long. That is longer than a check waits on a
/// healthy LAN, and too short for its peers to lose it.
pub(crate) const SLOW_STOP_NS: u64 = 150 * NS_PER_MS;
/// A throttled node stops for this long in every period, as under a CPU quota that it has used up.
pub(crate) const THROTTLE_STOP_NS: u64 = 30 * NS_PER_MS;
/// The default period of a CPU quota in Linux.
const THROTTLE_PERIOD_NS: u64 = 100 * NS_PER_MS;

/// The node and the time span of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeOutage {
    /// Index of the node.
    pub node: usize,
    /// The start of the fault, counted from the start of the run.
    pub from_ns: u64,
    /// The end of the fault.
    pub to_ns: u64,
}

impl NodeOutage {
    /// Name of the node.
    pub fn name(&self) -> String {
        node_name(self.node)
    }

    /// Whether it affects `node` at `at_ns`.
    pub(crate) fn covers(&self, node: usize, at_ns: u64) -> bool {
        self.node == node && (self.from_ns..self.to_ns).contains(&at_ns)
    }

    /// The steps between the first stop of a slowdown and its end.
    fn slow_steps(&self) -> impl Iterator<Item = FaultStep> {
        let times = (self.from_ns..self.to_ns).step_by(to_usize(SLOW_STOP_NS)).skip(1);
        let actions = [FaultAction::Resume, FaultAction::Pause].into_iter().cycle();
        times.zip(actions).map(|(at_ns, action)| FaultStep { at_ns, node: self.node, action })
    }
}

impl fmt::Display for NodeOutage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from_ms, to_ms) = (self.from_ns / NS_PER_MS, self.to_ns / NS_PER_MS);
        write!(f, "{}@{from_ms}ms..{to_ms}ms", self.name())
    }
}

/// Name of the node of this index: `a` for 0.
pub fn node_name(node: usize) -> String {
    let letter = u32::try_from(node).ok().and_then(|node| char::from_digit(node + 10, 36));
    letter.map_or_else(|| format!("n{node}"), String::from)
}

/// Parses an outage such as `b@2s..4s`.
pub fn parse_outage(text: &str) -> Result<NodeOutage, String> {
    let fail = || format!("`{text}` is not NODE@FROM..TO, such as b@2s..4s");
    let (node, time) = text.split_once('@').ok_or_else(fail)?;
    let (from, to) = time.split_once("..").ok_or_else(fail)?;
    let mut letters = node.chars();
    let (Some(letter), None) = (letters.next(), letters.next()) else { return Err(fail()) };
    let number = letter.to_digit(36).and_then(|digit| digit.checked_sub(10)).ok_or_else(fail)?;
    let ns = |text: &str| {
        let time = parse_duration(text).map_err(|_| fail())?;
        u64::try_from(time.as_nanos()).map_err(|_| fail())
    };
    let (from_ns, to_ns) = (ns(from)?, ns(to)?);
    if to_ns <= from_ns {
        return Err(fail());
    }
    Ok(NodeOutage { node: usize::try_from(number).map_err(|_| fail())?, from_ns, to_ns })
}

/// Parses `10%` or `0.5%` into parts per million.
pub fn parse_percent(text: &str) -> Result<u32, String> {
    let fail = || format!("`{text}` is not a percentage from 0% to 100% with up to four decimals");
    let number = text.strip_suffix('%').ok_or_else(fail)?;
    let (whole, parts) = number.split_once('.').unwrap_or((number, ""));
    let is_plain = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !is_plain(whole) || !is_plain(parts) || parts.len() > 4 {
        return Err(fail());
    }
    let whole: u32 = whole.parse().map_err(|_| fail())?;
    let parts: u32 = format!("{parts:0<4}").parse().map_err(|_| fail())?;
    let ppm = whole.checked_mul(ALL_PPM / 100).and_then(|ppm| ppm.checked_add(parts));
    ppm.filter(|&ppm| ppm <= ALL_PPM).ok_or_else(fail)
}

/// All faults of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InjectedFaults {
    /// The profile of every link, in both directions.
    pub link: LinkProfile,
    /// Nodes that are killed, and started again.
    pub kill: Vec<NodeOutage>,
    /// Nodes that are paused.
    pub pause: Vec<NodeOutage>,
    /// Nodes that are partitioned from their peers.
    pub cut: Vec<NodeOutage>,
    /// Nodes that run only half of the time.
    pub slow: Vec<NodeOutage>,
}

/// An action that begins or ends a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultAction {
    /// SIGKILL.
    Kill,
    /// Restarts the node with the same configuration.
    Start,
    /// SIGSTOP.
    Pause,
    /// SIGCONT.
    Resume,
    /// Drops all traffic between the node and its peers.
    Isolate,
    /// Restores that traffic.
    Rejoin,
}

/// A timed action on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultStep {
    /// The due time, counted from the start of the run.
    pub at_ns: u64,
    /// Index of the node.
    pub node: usize,
    /// What happens to it.
    pub action: FaultAction,
}

impl InjectedFaults {
    /// Returns the spans of all kills, pauses and partitions.
    pub fn outages(&self) -> impl Iterator<Item = &NodeOutage> {
        [&self.kill, &self.pause, &self.cut].into_iter().flatten()
    }

    /// Verifies that the faults fit a run of `members` nodes that lasts `length_ns`.
    ///
    /// # Errors
    /// Names a fault of an unknown node, or one that ends after the run. Fails if every node
    /// is slow at once.
    pub fn verify(&self, members: usize, length_ns: u64) -> Result<(), String> {
        let is_slow = |node, at_ns| self.slow.iter().any(|it| it.covers(node, at_ns));
        let slows_all = |it: &&NodeOutage| (0..members).all(|node| is_slow(node, it.from_ns));
        if let Some(last) = self.slow.iter().find(slows_all) {
            return Err(format!("`{last}` leaves no healthy node to judge; raise --members"));
        }
        self.outages().chain(&self.slow).try_for_each(|outage| {
            if outage.node >= members {
                let last = node_name(members - 1);
                Err(format!("there is no node `{}`; name one of a to {last}", outage.name()))
            } else if outage.to_ns > length_ns {
                let seconds = length_ns as f64 / NS_PER_S as f64;
                Err(format!("`{outage}` ends after the run of {seconds} s"))
            } else {
                Ok(())
            }
        })
    }

    /// Whether traffic between the nodes must pass through a relay.
    pub fn needs_relay(&self) -> bool {
        self.link != LinkProfile::default() || !self.cut.is_empty()
    }

    /// Whether the faults can cause a partition, which then does not indicate an overloaded
    /// machine.
    pub fn may_partition(&self) -> bool {
        self.link.loss_ppm > 0 || self.outages().next().is_some()
    }

    /// Returns all steps, sorted by time.
    pub fn steps(&self) -> Vec<FaultStep> {
        let kinds = [
            (&self.kill, FaultAction::Kill, FaultAction::Start),
            (&self.pause, FaultAction::Pause, FaultAction::Resume),
            (&self.cut, FaultAction::Isolate, FaultAction::Rejoin),
            (&self.slow, FaultAction::Pause, FaultAction::Resume),
        ];
        let mut steps: Vec<_> = kinds
            .into_iter()
            .flat_map(|(events, first, then)| events.iter().map(move |event| (event, first, then)))
            .flat_map(|(event, first, then)| {
                let step = |at_ns, action| FaultStep { at_ns, node: event.node, action };
                [step(event.from_ns, first), step(event.to_ns, then)]
            })
            .chain(self.slow.iter().flat_map(NodeOutage::slow_steps))
            .collect();
        // One fault must not end the pause of another.
        steps.retain(|step| {
            step.action != FaultAction::Resume
                || !self.pause.iter().any(|it| it.covers(step.node, step.at_ns))
        });
        steps.compact_sort_by_key(|step| step.at_ns);
        steps
    }
}

/// Returns the steps that throttle all of `members` nodes for `length_ns`, sorted by time. The nodes
/// are evenly out of phase, and all of them run at the end.
pub fn throttle_steps(members: usize, length_ns: u64) -> Vec<FaultStep> {
    let mut steps = Vec::new();
    for node in 0..members {
        let phase_ns = THROTTLE_PERIOD_NS * node as u64 / members as u64;
        for at_ns in (phase_ns..length_ns).step_by(to_usize(THROTTLE_PERIOD_NS)) {
            steps.push(FaultStep { at_ns, node, action: FaultAction::Pause });
            let at_ns = length_ns.min(at_ns + THROTTLE_STOP_NS);
            steps.push(FaultStep { at_ns, node, action: FaultAction::Resume });
        }
    }
    steps.compact_sort_by_key(|step| step.at_ns);
    steps
}

/// Describes the faults, as in `5 ms delay, 10 % lost, kill b@2000ms..4000ms`. Writes nothing if
/// there are none.
impl fmt::Display for InjectedFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LinkProfile { delay, jitter, loss_ppm, duplicate_ppm, reorder_ppm } = self.link;
        let mut words = Vec::new();
        for (time, what) in [(delay, "delay"), (jitter, "of jitter")] {
            if !time.is_zero() {
                words.push(format!("{} ms {what}", time.as_millis()));
            }
        }
        for (ppm, what) in
            [(loss_ppm, "lost"), (duplicate_ppm, "duplicated"), (reorder_ppm, "reordered")]
        {
            if ppm > 0 {
                words.push(format!("{} % {what}", f64::from(ppm) / f64::from(ALL_PPM / 100)));
            }
        }
        for (events, what) in [
            (&self.kill, "kill"),
            (&self.pause, "pause"),
            (&self.cut, "partition"),
            (&self.slow, "slow"),
        ] {
            words.extend(events.iter().map(|event| format!("{what} {event}")));
        }
        f.write_str(&words.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock::NS_PER_S;

    #[test]
    fn parses_an_outage() {
        let event = parse_outage("b@2s..4500ms").unwrap();
        assert_eq!(event, NodeOutage { node: 1, from_ns: 2 * NS_PER_S, to_ns: 4500 * NS_PER_MS });
        assert_eq!(event.to_string(), "b@2000ms..4500ms");
        assert_eq!(parse_outage("C@0s..1s").unwrap().node, 2);
        for text in ["", "b", "b@2s", "b@4s..2s", "b@2s..2s", "bb@1s..2s", "1@1s..2s", "b@1..2"] {
            assert!(parse_outage(text).unwrap_err().contains(&format!("`{text}`")), "{text}");
        }
    }

    #[test]
    fn parses_a_percentage() {
        for (text, ppm) in [("0%", 0), ("10%", 100_000), ("0.5%", 5000), ("100%", 1_000_000)] {
            assert_eq!(parse_percent(text), Ok(ppm));
        }
        for text in ["", "10", "%", "101%", "100.1%", "-1%", "1.23456%", "x%"] {
            assert!(parse_percent(text).unwrap_err().contains(&format!("`{text}`")), "{text}");
        }
    }

    #[test]
    fn every_outage_becomes_two_steps_sorted_by_time() {
        let faults = InjectedFaults {
            kill: vec![parse_outage("a@2s..4s").unwrap()],
            cut: vec![parse_outage("b@1s..3s").unwrap()],
            ..InjectedFaults::default()
        };
        let actions: Vec<_> = faults.steps().iter().map(|step| (step.node, step.action)).collect();
        assert_eq!(
            actions,
            [
                (1, FaultAction::Isolate),
                (0, FaultAction::Kill),
                (1, FaultAction::Rejoin),
                (0, FaultAction::Start)
            ]
        );
    }

    #[test]
    fn a_slow_node_runs_half_of_the_time_unless_it_is_paused() {
        let slow = vec![parse_outage("a@1s..1700ms").unwrap()];
        let mut faults = InjectedFaults { slow, ..InjectedFaults::default() };
        let times_ms = |faults: &InjectedFaults, action| -> Vec<u64> {
            let steps = faults.steps().into_iter().filter(|it| it.action == action);
            steps.map(|it| it.at_ns / NS_PER_MS).collect()
        };
        assert_eq!(times_ms(&faults, FaultAction::Pause), [1_000, 1_300, 1_600]);
        assert_eq!(times_ms(&faults, FaultAction::Resume), [1_150, 1_450, 1_700]);
        faults.pause.push(parse_outage("a@1200ms..2s").unwrap());
        assert_eq!(times_ms(&faults, FaultAction::Resume), [1_150, 2_000]);
    }

    #[test]
    fn throttled_nodes_stop_out_of_phase_and_run_at_the_end() {
        let times_ms = |node, action| -> Vec<u64> {
            let steps = throttle_steps(2, 170 * NS_PER_MS).into_iter();
            let own = steps.filter(|it| (it.node, it.action) == (node, action));
            own.map(|it| it.at_ns / NS_PER_MS).collect()
        };
        assert_eq!([0, 1].map(|it| times_ms(it, FaultAction::Pause)), [[0, 100], [50, 150]]);
        assert_eq!([0, 1].map(|it| times_ms(it, FaultAction::Resume)), [[30, 130], [80, 170]]);
    }

    #[test]
    fn faults_determine_relay_partitions_and_description() {
        let none = InjectedFaults::default();
        assert!(!none.needs_relay() && !none.may_partition() && none.to_string().is_empty());
        let slow = LinkProfile { delay: Duration::from_millis(5), ..LinkProfile::default() };
        let slow = InjectedFaults { link: slow, ..InjectedFaults::default() };
        assert!(slow.needs_relay() && !slow.may_partition());
        let pause = vec![parse_outage("a@1s..2s").unwrap()];
        let halted = InjectedFaults { pause, ..InjectedFaults::default() };
        assert!(!halted.needs_relay() && halted.may_partition());
        let lossy = LinkProfile { loss_ppm: 5000, ..slow.link };
        let words = InjectedFaults { link: lossy, ..halted }.to_string();
        assert_eq!(words, "5 ms delay, 0.5 % lost, pause a@1000ms..2000ms");
    }
}
