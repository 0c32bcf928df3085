//! Compares what the members measure on their links, to find the host or the link that is at fault.
//!
//! A measurement involves two hosts, so no single report can tell which of them is sick.

use compact::{CompactSort, SortedMap, SortedSet};

use super::{FleetMember, Health, LinkHealth};
use crate::report::distance::is_too_distant;
use crate::report::saturation;

/// A peer stands out if it is late twice as often as is usual, plus this many percentage points.
/// The factor allows for a fleet in which all hosts are busy.
const LATE_POINTS_MIN: u64 = 10;

/// The reports of the members, by name.
pub(super) struct Links<'m>(SortedMap<&'m str, &'m Health>);

impl<'m> Links<'m> {
    pub(super) fn new(members: &'m [FleetMember]) -> Self {
        Self(members.iter().filter_map(|it| Some((&*it.name, it.health.as_ref()?))).collect())
    }

    /// Returns the typical percentage of batches for which `name` is late, if most of its observers
    /// single it out. A stalled observer finds all its peers late, so it singles out none.
    pub(super) fn late_percent(&self, name: &str) -> Option<u64> {
        let votes = self.0.keys().filter_map(|observer| {
            let percent = self.link(observer, name)?.late_percent?;
            Some(self.singles_out(observer, name, percent)?.then_some(percent))
        });
        // `None` sorts first, so the median is a percentage only if most votes are.
        lower_median(votes)?
    }

    /// Returns `None` if the `observer` has yet to measure its other peers.
    fn singles_out(&self, observer: &str, name: &str, percent: u64) -> Option<bool> {
        if self.links_of(observer).len() == 1 {
            // A pair has no third opinion. Each end is suspect unless the other is clearly worse.
            let reverse = self.link(name, observer).and_then(|it| it.late_percent).unwrap_or(0);
            return Some(stands_out(percent, 0) && !stands_out(reverse, percent));
        }
        let others = self.links_of(observer).iter().filter(|it| it.name != name);
        Some(stands_out(percent, lower_median(others.filter_map(|it| it.late_percent))?))
    }

    /// Returns the least round trip between `name` and most of its region, if that is too long for
    /// the default wait. A fleet whose callers have always waited long enough has no such problem.
    pub(super) fn distance_us(&self, name: &str) -> Option<u64> {
        if self.0.values().all(|it| it.short_wait_denials == 0) {
            return None;
        }
        let too_distant = |distances: &[(&str, u64)]| {
            lower_median(distances.iter().map(|(_, us)| *us)).filter(|us| is_too_distant(*us))
        };
        let distances = self.distances_us(name);
        // Idle members measure nothing. The only known distance may thus be that to the remote host.
        if let [(other, _)] = distances[..] {
            let of_other = self.distances_us(other);
            if of_other.len() > 1 && too_distant(&of_other).is_some() {
                return None;
            }
        }
        too_distant(&distances)
    }

    /// The distances from `name` to the members of its region, as either end has measured them.
    fn distances_us(&self, name: &str) -> Vec<(&'m str, u64)> {
        let distance = |other: &'m str| {
            let ends = [self.link(name, other), self.link(other, name)].into_iter().flatten();
            Some((other, ends.filter_map(|it| it.distance_us).min()?))
        };
        self.0.keys().copied().filter_map(distance).collect()
    }

    /// Returns the nodes that have a link with a peer of `name`, but none with `name`.
    pub(super) fn indirect(&self, name: &str) -> SortedSet<&'m str> {
        // Links never begin everywhere at once. Only the member knows whether a gap has lasted.
        if self.0.get(name).is_none_or(|it| it.indirect == 0) {
            return SortedSet::new();
        }
        let of_peers = self.links_of(name).iter().flat_map(|peer| self.links_of(&peer.name));
        let mut names: SortedSet<_> = of_peers.map(|it| it.name.as_str()).collect();
        names.retain(|other| *other != name && self.link(name, other).is_none());
        names
    }

    /// Whether `from` has a link to `to`, even if it does not count that peer yet.
    pub(super) fn is_linked(&self, from: &str, to: &str) -> bool {
        self.link(from, to).is_some()
    }

    /// Whether `name` reports more checks or more replication than it can handle.
    pub(super) fn is_under_load(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|it| {
            let mut warnings = saturation::warnings(it.busy_percent, it.behind_ms, it.is_saturated);
            it.overload.is_present() || warnings.next().is_some()
        })
    }

    fn link(&self, from: &str, to: &str) -> Option<&'m LinkHealth> {
        self.links_of(from).iter().find(|it| it.name == to)
    }

    fn links_of(&self, name: &str) -> &'m [LinkHealth] {
        self.0.get(name).map_or(&[], |it| &it.links)
    }
}

fn stands_out(percent: u64, usual_percent: u64) -> bool {
    percent >= usual_percent.saturating_mul(2).saturating_add(LATE_POINTS_MIN)
}

/// Returns the greatest value that more than half of the `values` reach.
fn lower_median<T: Copy + Ord>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values: Vec<_> = values.collect();
    values.compact_sort();
    Some(values[values.len().checked_sub(1)? / 2])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::fleet::MemberState;
    use crate::report::fleet::attention::Fleet;
    use crate::report::query::NoReport;

    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

    fn find(members: &[FleetMember]) -> Vec<serving::node::findings::Finding> {
        Fleet { own_name: "a", members, ..Fleet::default() }.find()
    }

    /// Each row has what one member measures for every member, both as a percentage and as
    /// milliseconds. An empty row is an idle member.
    fn fleet(rows: &[&[u64]]) -> Vec<FleetMember> {
        let member = |(from, row): (usize, &&[u64])| {
            let link = |to: usize| LinkHealth {
                name: NAMES[to].into(),
                late_percent: row.get(to).copied(),
                distance_us: row.get(to).map(|ms| ms * 1_000),
            };
            let links = (0..rows.len()).filter(|to| *to != from).map(link).collect();
            FleetMember {
                name: NAMES[from].into(),
                state: MemberState::Reachable,
                since_ms: None,
                health: Some(Health { links, ..Health::default() }),
                no_report: None,
                last_minute: None,
            }
        };
        rows.iter().enumerate().map(member).collect()
    }

    fn health(member: &mut FleetMember) -> &mut Health {
        member.health.as_mut().expect("a report")
    }

    fn named(kind: &str, members: &[FleetMember]) -> String {
        let found = find(members).into_iter().filter(|it| it.kind.name() == kind);
        found.flat_map(|it| it.subjects).collect()
    }

    #[test]
    fn a_member_is_late_if_most_observers_single_it_out() {
        let late = |rows: &[&[u64]]| named("late", &fleet(rows));
        assert_eq!(late(&[&[0, 1, 30], &[2, 0, 28], &[40, 45, 0]]), "c", "c blames the others");
        assert_eq!(late(&[&[0, 20, 35], &[25, 0, 30], &[30, 15, 0]]), "", "all are busy");
        assert_eq!(late(&[&[0, 15, 55], &[20, 0, 60], &[50, 60, 0]]), "c", "c also stalls");
        assert_eq!(late(&[&[0, 0, 30], &[0, 0, 0], &[30, 0, 0]]), "", "one link is slow");
        assert_eq!(late(&[&[], &[], &[40, 45, 0]]), "", "only the stalled member measures");
        assert_eq!(late(&[&[0, 1, 2, 30, 50], &[], &[], &[], &[]]), "de");
    }

    #[test]
    fn both_members_of_a_pair_are_named_unless_one_is_clearly_worse() {
        let late = |of_a, of_b| named("late", &fleet(&[&[0, of_b], &[of_a, 0]]));
        assert_eq!([late(5, 9), late(12, 45), late(30, 45)], ["", "b", "ab"]);
    }

    #[test]
    fn a_distant_member_is_named_once_callers_are_denied_whoever_measures_it() {
        let cases: [(&[&[u64]], &str); 5] = [
            (&[&[0, 1, 10], &[1, 0, 10], &[10, 10, 0]], "c"),
            (&[&[0, 1, 7], &[], &[]], "c"),
            (&[&[], &[], &[10, 10, 0]], "c"),
            (&[&[0, 10], &[]], "ab"),
            (&[&[0, 1, 5], &[1, 0, 5], &[5, 5, 0]], ""),
        ];
        for (rows, want) in cases {
            let mut members = fleet(rows);
            assert_eq!(named("distant", &members), "");
            health(&mut members[0]).short_wait_denials = 1;
            assert_eq!(named("distant", &members), want, "{rows:?}");
        }
    }

    /// Every split once got the advice to open the peer port.
    #[test]
    fn only_a_gap_between_hosts_without_load_is_blamed_on_the_network() {
        type Change = fn(&mut [FleetMember]);
        let cases: [(Change, &str); 8] = [
            (|_| {}, "open the peer port"),
            (|it| health(&mut it[0]).busy_percent = 99, "open the peer port"),
            (|it| health(&mut it[1]).overload.is_starved = true, "under load"),
            (|it| health(&mut it[1]).overload.is_starved = true, "stays broken"),
            (|it| health(&mut it[1]).is_saturated = true, "under load"),
            (|it| health(&mut it[2]).busy_percent = 99, "under load"),
            (|it| (it[2].health, it[2].no_report) = (None, Some(NoReport::Silent)), "under load"),
            (|it| health(&mut it[1]).links[0].name = "c".into(), "still merging"),
        ];
        for (change, want) in cases {
            let mut members = fleet(&[&[], &[], &[]]);
            members[1..].iter_mut().for_each(|it| health(it).links.truncate(1));
            health(&mut members[1]).unreached = vec!["c".into()];
            change(&mut members);
            let found = find(&members);
            let gap = found.iter().find(|it| it.kind.name() == "partition").expect("a gap");
            assert!(gap.remedy.contains(want), "{want}: {gap}");
        }
    }

    #[test]
    fn both_ends_of_a_lasting_gap_are_named_although_neither_counts_the_other() {
        let mut members = fleet(&[&[], &[], &[]]);
        members[1..].iter_mut().for_each(|it| health(it).links.truncate(1));
        assert_eq!(named("partition", &members), "");
        members[1..].iter_mut().for_each(|it| health(it).indirect = 1);
        assert_eq!(named("partition", &members), "bc");
        assert_eq!(Links::new(&members[..2]).indirect("b"), ["c"].into());
    }
}
