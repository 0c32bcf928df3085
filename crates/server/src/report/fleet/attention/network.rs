//! Finds the hosts that have no link, and the links that are broken or slow.

use config::display;

use super::{CLOCK, Findings, Kind, NOT_READY, Severity};
use crate::report::cluster_status::{AbsentJson, ClusterStatusJson};
use crate::report::fleet::links::Links;
use crate::report::fleet::{FleetMember, MemberState};

const MISSING: Kind = (Severity::Critical, "missing");
const ABSENT: Kind = (Severity::Critical, "absent");
const FORGOTTEN: Kind = (Severity::Warning, "forgotten");
const PARTITION: Kind = (Severity::Critical, "partition");
const LATE: Kind = (Severity::Warning, "late");
const DISTANT: Kind = (Severity::Warning, "distant");

impl Findings {
    pub(super) fn of_links(&mut self, own_name: &str, cluster: &ClusterStatusJson) {
        let advice = cluster.advice.as_deref().unwrap_or_default();
        let unreached = || cluster.peers.iter().filter(|peer| !peer.is_reachable());
        let mut missing = Vec::new();
        for (peer, name) in unreached().filter_map(|peer| Some((peer, peer.name.clone()?))) {
            if peer.is_missing() {
                missing.push(name);
            } else {
                let remedy =
                    "wait until it has joined or resynced; if it flaps, look for packet loss";
                self.add(NOT_READY, &name, "has a link, but shares no usage yet", remedy);
            }
        }
        match unreached().filter(|peer| peer.name.is_none()).count() {
            0 => {}
            1 => missing.push("an expected member".to_owned()),
            count => missing.push(format!("each of {count} expected members")),
        }
        for subject in missing {
            let remedy = format!("start it, or repair the network. Until then, {advice}");
            self.add(MISSING, &subject, format!("has no link to {own_name}"), remedy);
        }
        for name in cluster.peers.iter().filter(|it| it.clock_off).filter_map(|it| it.name.as_ref())
        {
            let problem = format!(
                "the wall clock is more than {} ms off that of {own_name}, which shifts its windows",
                cluster::SKEW_MAX_MS
            );
            self.add(CLOCK, name, problem, "synchronise both with NTP");
        }
        for (entry, why) in &cluster.unresolved {
            let remedy = "repair the name, or remove it from `peers`";
            self.add(ABSENT, entry, format!("cannot be looked up: {why}"), remedy);
        }
    }

    pub(super) fn of_broken_links(
        &mut self,
        own_name: &str,
        members: &[FleetMember],
        links: &Links<'_>,
    ) {
        let is_reachable = |name: &&str| {
            members.iter().any(|it| it.name == *name && it.state == MemberState::Reachable)
        };
        for FleetMember { name, health, .. } in members {
            let Some(health) = health else { continue };
            let mut ends = links.indirect(name);
            ends.extend(health.unreached.iter().map(String::as_str).filter(is_reachable));
            let witness = if ends.iter().all(is_reachable) { own_name } else { "another member" };
            let ends = Vec::from_iter(ends).join(", ");
            let gap = match (ends.is_empty(), health.indirect) {
                (true, 0) => continue,
                (true, count) => format!("{}, but its peers do", display::count(count, "node")),
                (false, _) => format!("{ends}, but {witness} does"),
            };
            let problem = format!("does not reach {gap}, so a burst can pass at both ends");
            let remedy = "open the peer port (UDP) between them, and check routes and `advertise`";
            self.add(PARTITION, name, problem, remedy);
        }
    }

    pub(super) fn of_slow_members(&mut self, members: &[FleetMember], links: &Links<'_>) {
        let is_pair = members.iter().filter(|it| it.state == MemberState::Reachable).count() == 2;
        let hosts = if is_pair { "both hosts, because either can cause this" } else { "its host" };
        for FleetMember { name, .. } in members {
            if let Some(percent) = links.late_percent(name) {
                let problem = format!("is often late, for {percent} % of the recent batches");
                let remedy =
                    format!("check CPU quota, steal time, swap and packet loss on {hosts}");
                self.add(LATE, name, problem, remedy);
            }
            if let Some(us) = links.distance_us(name) {
                let problem = format!(
                    "is always {} ms from its region, so callers with the default wait are denied",
                    us / 1_000
                );
                let remedy = "check its route, or make it a client of the others; if it must be \
                              there, let callers opt in to the needed wait and set its `region`";
                self.add(DISTANT, name, problem, remedy);
            }
        }
    }

    pub(super) fn of_former_members(&mut self, cluster: &ClusterStatusJson) {
        let is_member =
            |name: &String| cluster.peers.iter().any(|it| it.name.as_ref() == Some(name));
        for AbsentJson { entry, hosts, addresses, nodes, refused } in &cluster.absent {
            let members = nodes.iter().filter(|it| is_member(it)).count() as u64;
            if members >= *hosts && refused.is_none() {
                continue;
            }
            let mut place = format!("`{entry}` in `peers`");
            if *addresses != [entry.as_str()] {
                place = format!("{} of {place}", addresses.join(", "));
            }
            let (problem, remedy) = match refused {
                None => (
                    format!("no node answers at {place}"),
                    match cluster.indirect {
                        0 => "start it, or remove it from `peers` if it is gone for good",
                        _ => "repair the link if other members reach it, and otherwise start it",
                    },
                ),
                Some(reason) => (
                    format!("the link to {place} is refused for `{reason}`"),
                    "read the log of that node, which names the file or setting to correct",
                ),
            };
            let subjects = if nodes.is_empty() { std::slice::from_ref(entry) } else { nodes };
            subjects.iter().for_each(|subject| self.add(ABSENT, subject, &problem, remedy));
        }
        let is_absent = |name| cluster.absent.iter().any(|it| it.nodes.contains(name));
        for member in &cluster.forgotten_members {
            if !is_absent(&member.name) && !is_member(&member.name) {
                let problem = "went missing in the last hour, and is no longer a member";
                let remedy = "start it; if it is gone for good, this notice ends by itself";
                self.add(FORGOTTEN, &member.name, problem, remedy);
            }
        }
    }
}
