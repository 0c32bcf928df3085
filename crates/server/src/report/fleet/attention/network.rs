//! Finds the hosts that have no link, and the links that are broken or slow.

use compact::SortedSet;
use config::display;

use super::{Finding, Findings, Kind, Severity};
use crate::report::cluster_status::{AbsentJson, ClusterStatusJson};
use crate::report::exact::ExactJson;
use crate::report::fleet::links::Links;
use crate::report::fleet::{FleetMember, MemberState};
use crate::report::query::NoReport;

const IF_IT_RUNS: &str = "if it runs, check the firewall for its UDP port, and the MTU";
/// A broken link can also be the cause of the load, so the network remains the second suspect.
const RELIEVE: &str = "hosts lose their links under load, so give the busy ones more CPU or fewer \
                       checks, and ask again";
const IF_IT_LASTS: &str = "if the same link stays broken, check the path to its UDP port";

impl Findings {
    /// If the asked node is cut off, puts the cause first, in place of all its consequences.
    pub(super) fn reduce_to_cause(
        &mut self,
        own_name: &str,
        (cluster, exact): (&ClusterStatusJson, Option<&ExactJson>),
        links: &Links<'_>,
        unix_s: i64,
    ) {
        let ClusterStatusJson { cut_off: Some(cause), reached, members, .. } = cluster else {
            return;
        };
        let kind = match cluster.certificate_ends_s <= unix_s {
            true => Kind::Certificate,
            false if reached < members => Kind::Missing,
            false => Kind::Absent,
        };
        let consequences = [kind, Kind::Missing, Kind::Absent, Kind::Forgotten, Kind::NotReady];
        self.0.retain(|it| !consequences.contains(&it.kind));
        let mut remedy = cause.remedy.clone();
        if kind == Kind::Missing && links.is_under_load(own_name) {
            remedy = format!("{RELIEVE}. If it stays cut off: {remedy}");
        }
        if reached < members {
            remedy += &format!(". This node serves at most {reached}/{members} of every limit");
        }
        if exact.is_some_and(|it| it.isolated) {
            remedy += ". Its exact limits have no leader, so `when_isolated` decides them";
        }
        let finding = Finding::new(kind, own_name, &cause.problem, &remedy);
        self.0.insert(0, Finding { severity: Severity::Critical, ..finding });
    }

    /// Reports each host without a link once, by the most specific evidence.
    pub(super) fn of_links(
        &mut self,
        own_name: &str,
        cluster: &ClusterStatusJson,
        links: &Links<'_>,
    ) {
        let mut hosts = Self::default();
        hosts.of_peers(own_name, cluster, links.is_under_load(own_name));
        hosts.of_former_members(cluster);
        // A host that peers reach is running, and its broken link is a finding already.
        let running = links.indirect(own_name);
        hosts.0.retain_mut(|it| {
            it.subjects.retain(|name| !running.contains(name.as_str()));
            !it.subjects.is_empty()
        });
        self.0.append(&mut hosts.0);
        let first = self.0.iter_mut().find(|it| [Kind::Missing, Kind::Absent].contains(&it.kind));
        if let Some((first, advice)) = first.zip(cluster.advice.as_ref()) {
            first.remedy += &format!(". Until then, {advice}");
        }
    }

    fn of_peers(&mut self, own_name: &str, cluster: &ClusterStatusJson, is_under_load: bool) {
        let unreached = || cluster.peers.iter().filter(|peer| !peer.is_reachable());
        let refused = || cluster.absent.iter().filter(|it| it.refused.is_some() && it.hosts == 1);
        let mut missing = Vec::new();
        for (peer, name) in unreached().filter_map(|peer| Some((peer, peer.name.clone()?))) {
            if !peer.is_missing() {
                let remedy =
                    "wait until it has joined or resynced; if it flaps, look for packet loss";
                self.add(Kind::NotReady, &name, "has a link, but shares no usage yet", remedy);
            } else if !refused().any(|it| it.nodes.contains(&name)) {
                missing.push(name);
            }
        }
        // An entry of `peers` says more about a member that never connected.
        let unseen = unreached().filter(|peer| peer.name.is_none()).count() as u64;
        let absent: u64 = cluster.absent.iter().map(|it| non_members(cluster, it)).sum();
        match unseen.saturating_sub(absent + cluster.unresolved.len() as u64) {
            0 => {}
            1 => missing.push("an expected member".to_owned()),
            count => missing.push(format!("each of {count} expected members")),
        }
        for subject in missing {
            let remedy = match is_under_load {
                true => format!("start it, unless it runs: {RELIEVE}; {IF_IT_LASTS}"),
                false => format!("start it; {IF_IT_RUNS}"),
            };
            self.add(Kind::Missing, &subject, format!("has no link to {own_name}"), remedy);
        }
        for name in cluster.peers.iter().filter(|it| it.clock_off).filter_map(|it| it.name.as_ref())
        {
            let problem = format!(
                "the wall clock is more than {} ms off that of {own_name}, which shifts its windows",
                cluster::SKEW_MAX_MS
            );
            self.add(Kind::Clock, name, problem, "synchronise both with NTP");
        }
        for (entry, why) in &cluster.unresolved {
            let remedy = "repair the name, or remove it from `peers`";
            self.add(Kind::Absent, entry, format!("cannot be looked up: {why}"), remedy);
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
            let remedy = remedy_for_gap(name, &ends, members, links);
            let ends = Vec::from_iter(ends).join(", ");
            let gap = match (ends.is_empty(), health.indirect) {
                (true, 0) => continue,
                (true, count) => format!("{}, but its peers do", display::count(count, "node")),
                (false, _) => format!("{ends}, but {witness} does"),
            };
            let problem = format!("does not reach {gap}, so a burst can pass at both ends");
            self.add(Kind::Partition, name, problem, remedy);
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
                self.add(Kind::Late, name, problem, remedy);
            }
            if let Some(us) = links.distance_us(name) {
                let problem = format!(
                    "is always {} ms from its region, so callers with the default wait are denied",
                    us / 1_000
                );
                let remedy = "check its route, or make it a client of the others; if it must be \
                              there, let callers opt in to the needed wait and set its `region`";
                self.add(Kind::Distant, name, problem, remedy);
            }
        }
    }

    pub(super) fn of_former_members(&mut self, cluster: &ClusterStatusJson) {
        for absent @ AbsentJson { entry, addresses, nodes, refused, .. } in &cluster.absent {
            if non_members(cluster, absent) == 0 && refused.is_none() {
                continue;
            }
            let mut place = format!("`{entry}` in `peers`");
            if *addresses != [entry.as_str()] {
                place = format!("{} of {place}", addresses.join(", "));
            }
            let problem = match refused {
                None => format!("no node answers at {place}"),
                Some(reason) => format!("the link to {place} is refused for `{reason}`"),
            };
            let remedy = match refused.as_deref() {
                None if cluster.indirect > 0 => {
                    "repair the link if other members reach it, and otherwise start it"
                }
                None => &format!("start it, or remove it from `peers` if it is gone; {IF_IT_RUNS}"),
                Some("expired") => {
                    "renew the expired certificate with `rlnode cert renew`, and install it; if both \
                     are valid, check the clocks"
                }
                Some(_) => "read the log of that node, which names the file or setting to correct",
            };
            let subjects = if nodes.is_empty() { std::slice::from_ref(entry) } else { nodes };
            for subject in subjects {
                self.add(Kind::Absent, subject, &problem, remedy);
            }
        }
        let is_absent = |name| cluster.absent.iter().any(|it| it.nodes.contains(name));
        for member in &cluster.forgotten_members {
            if !is_absent(&member.name) && !is_member(cluster, &member.name) {
                let problem = "went missing in the last hour, and is no longer a member";
                let remedy = "start it; if it is gone for good, run `rlnode node forget NAME`";
                self.add(Kind::Forgotten, &member.name, problem, remedy);
            }
        }
    }
}

/// What to do if `name` does not reach the `ends`, although another member does.
fn remedy_for_gap(
    name: &str,
    ends: &SortedSet<&str>,
    members: &[FleetMember],
    links: &Links<'_>,
) -> String {
    if !ends.is_empty() && ends.iter().all(|end| links.is_linked(name, end)) {
        return "they have a link and are still merging their usage, which takes CPU; if that \
                lasts on idle hosts, look for packet loss, and for an MTU below 1280"
            .into();
    }
    // A host that has a link but cannot report in time is most likely too busy.
    let is_silent =
        |host| members.iter().any(|it| it.name == host && it.no_report == Some(NoReport::Silent));
    if ends.iter().chain([&name]).any(|host| links.is_under_load(host) || is_silent(*host)) {
        return format!("{RELIEVE}; {IF_IT_LASTS}");
    }
    "open the peer port (UDP) between them, and check routes and `advertise`".into()
}

/// Counts the `absent` hosts that are not known to be members.
fn non_members(cluster: &ClusterStatusJson, absent: &AbsentJson) -> u64 {
    let members = absent.nodes.iter().filter(|name| is_member(cluster, name));
    absent.hosts.saturating_sub(members.count() as u64)
}

fn is_member(cluster: &ClusterStatusJson, name: &str) -> bool {
    cluster.peers.iter().any(|peer| peer.name.as_deref() == Some(name))
}
