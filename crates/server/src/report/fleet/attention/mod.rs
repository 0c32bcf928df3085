//! Finds what needs an operator's attention in a fleet, and says what to do about it.

mod voters;

use std::collections::BTreeSet;
use std::fmt;

use config::display;
use limiter::CARRIED;
use member::tls::Expiry;
use serde::{Deserialize, Serialize};

use super::links::Links;
use super::{FleetMember, Health, MemberState};
use crate::host::certificate::expiry_state;
use crate::report::cluster_status::{AbsentJson, ClusterStatusJson};
use crate::report::exact::ExactJson;
use crate::report::query::NoReport;

/// A journal is normally a second old.
const STORAGE_BEHIND_MS: u64 = 30_000;
const MEMORY_PERCENT_MAX: u64 = 80;

/// One problem of some members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attention {
    /// How urgent it is.
    pub severity: Severity,
    /// The kind of problem, in one word for programs.
    pub kind: String,
    /// The members, or the entry of `peers`, that it concerns.
    pub subjects: Vec<String>,
    /// What is wrong with them.
    pub problem: String,
    /// What to do.
    pub remedy: String,
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Requests may get wrong answers now, or a host is down.
    Critical,
    /// Anything else.
    Warning,
}

impl fmt::Display for Attention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.subjects.join(", "), self.problem, self.remedy)
    }
}

/// Collects problems, and merges those that differ only in their subject.
#[derive(Default)]
struct Findings(Vec<Attention>);

/// The severity and the name of a kind of problem.
type Kind = (Severity, &'static str);

const MISSING: Kind = (Severity::Critical, "missing");
const ABSENT: Kind = (Severity::Critical, "absent");
const FORGOTTEN: Kind = (Severity::Warning, "forgotten");
const NOT_READY: Kind = (Severity::Warning, "not_ready");
const PARTITION: Kind = (Severity::Critical, "partition");
const NO_REPORT: Kind = (Severity::Warning, "no_report");
const VERSION: Kind = (Severity::Warning, "version");
const LIMITS: Kind = (Severity::Critical, "limits");
const LISTS: Kind = (Severity::Critical, "lists");
const GATEWAYS: Kind = (Severity::Critical, "gateways");
const VOTERS: Kind = (Severity::Critical, "voters");
const CUSTOMERS: Kind = (Severity::Critical, "customers");
const VANISHED: Kind = (Severity::Warning, "vanished");
const RELOAD: Kind = (Severity::Critical, "reload");
const RESTART: Kind = (Severity::Warning, "restart");
const CREDENTIALS: Kind = (Severity::Warning, "credentials");
const REFUSED: Kind = (Severity::Warning, "refused");
const STORAGE: Kind = (Severity::Critical, "storage");
const MEMORY: Kind = (Severity::Warning, "memory");
const GAP: Kind = (Severity::Warning, "gap");
const LAG: Kind = (Severity::Warning, "lag");
const LATE: Kind = (Severity::Warning, "late");
const DISTANT: Kind = (Severity::Warning, "distant");
const UNTRACKED: Kind = (Severity::Warning, "untracked");
const CLOCK: Kind = (Severity::Warning, "clock");

/// The kind of problem, the words for the certificate, and the remedy.
const CLUSTER_CERTIFICATE: [&str; 3] =
    ["certificate", "the certificate", "renew it with `rlnode cert renew`, and reload"];
const LISTENER_CERTIFICATE: [&str; 3] = [
    "listener_certificate",
    "the certificate of the listeners",
    "replace the files of `[tls]`, as with `rlnode cert server --force`; the node reloads them",
];

/// Judges the fleet that the node `own_name` sees at `unix_s`.
pub(super) fn find(
    own_name: &str,
    (cluster, exact): (Option<&ClusterStatusJson>, Option<&ExactJson>),
    members: &[FleetMember],
    unix_s: i64,
) -> Vec<Attention> {
    let mut findings = Findings::default();
    let links = Links::new(members);
    // A broken link comes first, because it explains why a running host is missing or absent.
    findings.of_broken_links(own_name, members, &links);
    if let Some(cluster) = cluster {
        findings.of_links(own_name, cluster);
        findings.of_former_members(cluster);
    }
    if let Some(exact) = exact {
        findings.of_voters(exact, unix_s);
    }
    findings.of_differences(members);
    findings.of_slow_members(members, &links);
    for FleetMember { name, health, no_report, .. } in members {
        if *no_report == Some(NoReport::Silent) {
            let remedy = "ask again; if it stays silent, look at its CPU and its log";
            findings.add(NO_REPORT, name, "has a link, but sent no report in time", remedy);
        }
        let Some(health) = health else { continue };
        findings.of_files(name, health);
        findings.of_host(name, health, unix_s);
        findings.of_memory(name, health);
    }
    findings.0.sort_by_key(|it| it.severity);
    findings.0
}

/// The hosts that no longer show as members: the absent ones of `peers`, and the forgotten.
pub fn of_former_members(cluster: &ClusterStatusJson) -> Vec<Attention> {
    let mut findings = Findings::default();
    findings.of_former_members(cluster);
    findings.0
}

/// What is wrong with the voters at `unix_s`.
pub fn of_voters(exact: &ExactJson, unix_s: i64) -> Vec<Attention> {
    let mut findings = Findings::default();
    findings.of_voters(exact, unix_s);
    findings.0
}

impl Findings {
    fn add(
        &mut self,
        kind: Kind,
        subject: &str,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        let ((severity, kind), problem, remedy) = (kind, problem.into(), remedy.into());
        match self.0.iter_mut().find(|it| it.problem == problem && it.remedy == remedy) {
            Some(same) => same.subjects.push(subject.to_owned()),
            None => {
                let (kind, subjects) = (kind.to_owned(), vec![subject.to_owned()]);
                self.0.push(Attention { severity, kind, subjects, problem, remedy });
            }
        }
    }

    fn of_links(&mut self, own_name: &str, cluster: &ClusterStatusJson) {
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

    fn of_broken_links(&mut self, own_name: &str, members: &[FleetMember], links: &Links<'_>) {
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

    fn of_slow_members(&mut self, members: &[FleetMember], links: &Links<'_>) {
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

    fn of_former_members(&mut self, cluster: &ClusterStatusJson) {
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

    fn of_differences(&mut self, members: &[FleetMember]) {
        let version = |it: &FleetMember| match &it.health {
            Some(health) => Some(health.version.clone()),
            None => (it.no_report? == NoReport::OldRelease).then(|| "before 0.3.0".to_owned()),
        };
        let other_versions = outliers(members, version);
        for (name, own, usual) in &other_versions {
            let problem = format!("runs another version ({own}) than {usual}");
            self.add(VERSION, name, problem, "finish the upgrade, one node at a time");
        }
        let remedy = "give all nodes the same file; each reloads it by itself";
        for (name, _, usual) in outliers(members, |it| Some(&it.health.as_ref()?.limits_digest)) {
            self.add(LIMITS, name, format!("has other limits than {usual}"), remedy);
        }
        for (name, _, usual) in outliers(members, |it| Some(&it.health.as_ref()?.lists_digest)) {
            self.add(
                LISTS,
                name,
                format!("has other `[allow]` or `[ban]` lists than {usual}"),
                remedy,
            );
        }
        for (name, _, usual) in outliers(members, |it| Some(&it.health.as_ref()?.voters)) {
            self.add(VOTERS, name, format!("has other `voters` than {usual}"), remedy);
        }
        let gateways = |it: &FleetMember| {
            let is_comparable = other_versions.iter().all(|(name, ..)| *name != it.name);
            Some(it.health.as_ref().filter(|_| is_comparable)?.gateways_digest.clone())
        };
        for (name, _, usual) in outliers(members, gateways) {
            self.add(
                GATEWAYS,
                name,
                format!("has other `paths` or `[[envoy]]` than {usual}"),
                remedy,
            );
        }
        let tables = |it: &FleetMember| {
            let tables = it.health.as_ref()?.customers.iter();
            Some(
                tables
                    .map(|it| (it.limit_name.clone(), it.digest.clone()))
                    .collect::<BTreeSet<_>>(),
            )
        };
        for (name, _, usual) in outliers(members, tables) {
            let remedy = "give all nodes the same table and plans; each reloads them by itself";
            self.add(CUSTOMERS, name, format!("has other customers or plans than {usual}"), remedy);
        }
    }

    fn of_files(&mut self, name: &str, health: &Health) {
        for warning in &health.reload_warnings {
            self.add(
                VANISHED,
                name,
                warning,
                "if that is intended, the next reload ends this notice",
            );
        }
        if let Some(error) = &health.reload_error {
            let problem = format!("the reload failed, so the previous limits stay active: {error}");
            self.add(RELOAD, name, problem, "correct the file; `rlnode validate` shows all errors");
        }
        if !health.needs_restart.is_empty() {
            let problem = format!("changes are not active: {}", health.needs_restart.join(", "));
            self.add(RESTART, name, problem, "run `rlnode restart` there");
        }
        if let Some(error) = &health.restart_error {
            let problem = format!("the last restart failed: {error}");
            self.add(RESTART, name, problem, "remove the cause, and run `rlnode restart` there");
        }
        for why in &health.not_renewed {
            let problem = format!("keeps its previous credentials: {why}");
            self.add(CREDENTIALS, name, problem, "correct that, and run `rlnode reload` there");
        }
    }

    fn of_memory(&mut self, name: &str, health: &Health) {
        const RAISE: &str = "raise `max` in `[memory]`, and restart";
        // Earlier releases report only their entries.
        let entries_percent = health.entries.saturating_mul(100) / health.entries_max.max(1);
        if health.memory_percent.max(entries_percent) > MEMORY_PERCENT_MAX {
            let problem = format!("more than {MEMORY_PERCENT_MAX} % of the memory is in use");
            let largest = health.largest_limit.as_ref();
            let holder = largest.map(|it| format!(", and the limit `{}` holds the most", it.name));
            let remedy = match largest.filter(|it| it.name != CARRIED).map(|it| it.evicts) {
                Some(false) => format!("in a flood of keys, give it `evict = true`; or {RAISE}"),
                Some(true) => format!("it evicts to make room; if this is no flood, {RAISE}"),
                None => RAISE.to_owned(),
            };
            self.add(MEMORY, name, problem + &holder.unwrap_or_default(), remedy);
        }
        if health.has_gap {
            let problem = "lacks usage that found no room, so some keys may get units again there";
            self.add(GAP, name, problem, format!("wait until that usage has expired, or {RAISE}"));
        }
    }

    fn of_host(&mut self, name: &str, health: &Health, unix_s: i64) {
        if health.readiness != "ready" {
            let remedy = "if that lasts, `rlnode status` there says why";
            self.add(NOT_READY, name, format!("is {}", health.readiness), remedy);
        }
        if health.is_refusing_clients {
            let problem = "keeps refusing clients, whose requests may pass unchecked";
            self.add(REFUSED, name, problem, "its notices and its log name them and the reason");
        }
        let certificates = [
            (health.certificate_ends_s, health.certificate_due_s, CLUSTER_CERTIFICATE),
            (
                health.listener_certificate_ends_s,
                health.listener_certificate_due_s,
                LISTENER_CERTIFICATE,
            ),
        ];
        for (ends_s, due_s, [kind, what, remedy]) in certificates {
            let expiry = ends_s.map(|it| Expiry::from_report(it, due_s));
            let Some(state) = expiry.and_then(|it| expiry_state(it, unix_s)) else { continue };
            let severity =
                if ends_s <= Some(unix_s) { Severity::Critical } else { Severity::Warning };
            self.add((severity, kind), name, format!("{what} {state}"), remedy);
        }
        if let Some(storage) = &health.storage
            && (storage.error.is_some() || storage.saved_ago_ms > STORAGE_BEHIND_MS)
        {
            let slow =
                format!("nothing was saved for {}", display::duration_ms(storage.saved_ago_ms));
            let problem =
                format!("a crash would lose usage: {}", storage.error.as_ref().unwrap_or(&slow));
            self.add(STORAGE, name, problem, "look at the disk, and at the folder's owner");
        }
        if health.has_untracked_usage {
            let problem = "has too many active keys to track their partition quotas, so some may \
                           get the whole limit in each group";
            let remedy = "end the partition; to track more keys, raise `max` in `[memory]`";
            self.add(UNTRACKED, name, problem, remedy);
        }
        if health.is_lagging {
            let remedy = "look for packet loss, or a host that is short of CPU";
            self.add(LAG, name, "its peers acknowledge its usage late", remedy);
        }
    }
}

/// Returns the members whose `value` differs from the most frequent one. Each comes with its value,
/// and with words for the members that have the frequent one.
fn outliers<'m, T: PartialEq>(
    members: &'m [FleetMember],
    value: impl Fn(&'m FleetMember) -> Option<T>,
) -> Vec<(&'m str, T, String)> {
    let values: Vec<_> = members.iter().filter_map(|it| Some((&*it.name, value(it)?))).collect();
    let alike = |value: &T| values.iter().filter(|(_, other)| other == value).count();
    // Of equally large groups, the one with the first name is the usual one.
    let Some(first) = (0..values.len()).rev().max_by_key(|at| alike(&values[*at].1)) else {
        return Vec::new();
    };
    let usual = match alike(&values[first].1) - 1 {
        0 => values[first].0.to_owned(),
        more => format!("{} and {more} more", values[first].0),
    };
    let differs: Vec<_> = values.iter().map(|(_, value)| *value != values[first].1).collect();
    let outliers = values.into_iter().zip(differs).filter(|(_, differs)| *differs);
    outliers.map(|((name, value), _)| (name, value, usual.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::cluster_status::{ForgottenJson, PeerStatusJson};
    use crate::report::customers::CustomersStatus;
    use crate::report::fleet::StorageHealth;

    const NOW_S: i64 = 1_800_000_000;
    const DAY_S: i64 = 86_400;

    fn healthy(name: &str) -> FleetMember {
        let health = Health {
            readiness: "ready".into(),
            certificate_ends_s: Some(NOW_S + 100 * DAY_S),
            storage: Some(StorageHealth { saved_ago_ms: 900, ..StorageHealth::default() }),
            entries: 80,
            entries_max: 100,
            ..Health::default()
        };
        let (name, health, state) = (name.into(), Some(health), MemberState::Reachable);
        FleetMember { name, state, since_ms: None, health, no_report: None }
    }

    /// The kinds and subjects that `a` finds.
    fn found(cluster: &ClusterStatusJson, members: &[FleetMember]) -> Vec<String> {
        let attention = find("a", (Some(cluster), None), members, NOW_S);
        attention.iter().map(|it| format!("{} {}", it.kind, it.subjects.join("+"))).collect()
    }

    #[test]
    fn a_filling_table_of_the_voters_is_found_before_it_denies() {
        let severity = |table_percent| {
            let exact = ExactJson { table_percent, ..ExactJson::default() };
            of_voters(&exact, NOW_S).first().map(|it| it.severity)
        };
        let (warning, critical) = (Some(Severity::Warning), Some(Severity::Critical));
        assert_eq!([49, 50, 74, 75].map(severity), [None, warning, warning, critical]);
    }

    #[test]
    fn each_fault_of_a_member_is_found_alone() {
        type Fault = fn(&mut Health);
        let faults: [(&str, Fault); 23] = [
            ("vanished", |it| it.reload_warnings = vec!["half are gone".into()]),
            ("customers", |it| {
                it.customers.push(CustomersStatus {
                    limit_name: "l".into(),
                    rows: 1,
                    digest: "1".into(),
                });
            }),
            ("version", |it| (it.version, it.gateways_digest) = ("9".into(), "1".into())),
            ("voters", |it| it.voters = ["b".into()].into()),
            ("gateways", |it| it.gateways_digest = "1".into()),
            ("limits", |it| it.limits_digest = "1".into()),
            ("lists", |it| it.lists_digest = "1".into()),
            ("reload", |it| it.reload_error = Some("bad".into())),
            ("restart", |it| it.needs_restart = vec!["memory.max".into()]),
            ("restart", |it| it.restart_error = Some("bad".into())),
            ("credentials", |it| it.not_renewed = vec!["bad".into()]),
            ("not_ready", |it| it.readiness = "starting".into()),
            ("certificate", |it| it.certificate_ends_s = Some(NOW_S + 9 * DAY_S)),
            ("storage", |it| it.storage.as_mut().expect("storage").saved_ago_ms = 31_000),
            ("storage", |it| it.storage.as_mut().expect("storage").error = Some("full".into())),
            ("listener_certificate", |it| it.listener_certificate_ends_s = Some(NOW_S)),
            ("memory", |it| it.entries = 81),
            ("memory", |it| it.memory_percent = 81),
            ("gap", |it| it.has_gap = true),
            ("untracked", |it| it.has_untracked_usage = true),
            ("partition", |it| it.indirect = 1),
            ("lag", |it| it.is_lagging = true),
            ("partition", |it| it.unreached = vec!["c".into(), "gone".into()]),
        ];
        let cluster = ClusterStatusJson::default();
        assert_eq!(found(&cluster, &["a", "b", "c"].map(healthy)), [""; 0]);
        for (kind, fault) in faults {
            let mut members = ["a", "b", "c"].map(healthy);
            fault(members[1].health.as_mut().expect("a report"));
            assert_eq!(found(&cluster, &members), [format!("{kind} b")]);
        }
    }

    #[test]
    fn the_minority_is_named_even_if_it_has_the_asked_node_and_urgent_things_come_first() {
        let mut members = ["a", "b", "c", "d", "e", "old", "library", "slow"].map(healthy);
        for member in &mut members[..2] {
            member.health.as_mut().expect("a report").lists_digest = "1".into();
        }
        let reasons = [NoReport::OldRelease, NoReport::Declined, NoReport::Silent];
        for (member, why) in members[5..].iter_mut().zip(reasons) {
            (member.health, member.no_report) = (None, Some(why));
        }
        let cluster = ClusterStatusJson::default();
        assert_eq!(found(&cluster, &members), ["lists a+b", "version old", "no_report slow"]);
        let lists = &find("a", (Some(&cluster), None), &members, NOW_S)[0];
        assert!(lists.problem.ends_with("than c and 2 more"), "{lists}");
    }

    /// They were listed as "an expected member, an expected member".
    #[test]
    fn members_that_were_never_seen_are_counted() {
        let peers = vec![PeerStatusJson { state: "missing".into(), ..Default::default() }; 2];
        let cluster = ClusterStatusJson { peers, ..ClusterStatusJson::default() };
        assert_eq!(found(&cluster, &[]), ["missing each of 2 expected members"]);
    }

    #[test]
    fn a_dead_host_is_reported_once_at_every_stage() {
        let missing = PeerStatusJson {
            name: Some("c".into()),
            state: "missing".into(),
            ..PeerStatusJson::default()
        };
        let absent = AbsentJson {
            entry: "h:1".into(),
            hosts: 1,
            nodes: vec!["c".into()],
            ..AbsentJson::default()
        };
        let mut cluster = ClusterStatusJson {
            peers: vec![missing],
            absent: vec![absent],
            ..ClusterStatusJson::default()
        };
        assert_eq!(found(&cluster, &[]), ["missing c"]);
        cluster.peers.clear();
        cluster.forgotten_members.push(ForgottenJson { name: "c".into(), ago_ms: 1 });
        assert_eq!(found(&cluster, &[]), ["absent c"]);
        cluster.absent.clear();
        assert_eq!(found(&cluster, &[]), ["forgotten c"]);
    }
}
