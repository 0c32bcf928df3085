//! Finds what needs an operator's attention in a fleet, and says what to do about it.

mod differences;
mod network;
mod overload;
mod sampling;
mod voters;

use compact::CompactSort;
use config::display;
use member::tls::Expiry;
use serving::host::certificate::expiry_state;
use serving::node::findings::{Finding, FindingKind as Kind, Severity};
use serving::node::overload::Overload;

use super::links::Links;
use super::{FleetMember, Health, LimitValues};
use crate::report::cluster_status::ClusterStatusJson;
use crate::report::exact::ExactJson;
use crate::report::query::NoReport;
use crate::report::saturation;

/// A journal is normally a second old.
const STORAGE_BEHIND_MS: u64 = 30_000;
const MEMORY_PERCENT_MAX: u64 = 80;

const RENEW: &str = "renew it with `rlnode cert renew`, and install it";
const REPLACE: &str =
    "replace the files of `[tls]`, as with `rlnode cert server --force`; the node reloads them";

/// What the node `own_name` knows of its fleet at `unix_s`.
#[derive(Default)]
pub(super) struct Fleet<'f> {
    pub(super) own_name: &'f str,
    pub(super) cluster: Option<&'f ClusterStatusJson>,
    pub(super) exact: Option<&'f ExactJson>,
    pub(super) members: &'f [FleetMember],
    pub(super) limits: &'f [LimitValues],
    /// What each member has found in its own checks.
    pub(super) own_findings: Vec<Finding>,
    pub(super) unix_s: i64,
}

/// Collects findings, and merges those that differ only in their subject.
#[derive(Default)]
struct Findings(Vec<Finding>);

impl Fleet<'_> {
    /// Returns the problems, the most urgent first, and then the notices.
    pub(super) fn find(self) -> Vec<Finding> {
        let Self { own_name, cluster, exact, members, limits, mut own_findings, unix_s } = self;
        let mut findings = Findings::default();
        let links = Links::new(members);
        // An overload comes first, because it can cause most of the other problems.
        for FleetMember { name, health, .. } in members {
            health.iter().for_each(|health| findings.of_overload(name, &health.overload));
        }
        // A broken link comes next, because it explains why a running host is missing or absent.
        findings.of_broken_links(own_name, members, &links);
        if let Some(cluster) = cluster {
            findings.of_links(own_name, cluster, &links);
        }
        if let Some(exact) = exact {
            findings.of_voters(exact, cluster.is_some_and(|it| it.cut_off.is_some()), unix_s);
        }
        findings.of_differences(members, limits);
        own_findings.compact_sort_by(|a, b| a.subjects.cmp(&b.subjects));
        for finding in own_findings {
            findings.merge(finding);
        }
        findings.of_slow_members(members, &links);
        findings.of_sampling(members);
        // A planned restart must need no attention, and a host that `peers` no longer lists is no news.
        for left in cluster.iter().flat_map(|it| &it.left_members).filter(|it| it.listed) {
            let remedy = "start it again, or remove it from `peers` if it is gone for good";
            findings.add(Kind::Other, &left.name, left.to_string(), remedy);
        }
        for FleetMember { name, health, no_report, .. } in members {
            if *no_report == Some(NoReport::Silent) {
                let remedy = "ask again; if it stays silent, look at its CPU and its log";
                let problem = "has a link, but sent no report in time";
                findings.add(Kind::NoReport, name, problem, remedy);
            }
            let Some(health) = health else { continue };
            findings.of_files(name, health);
            findings.of_host(name, health, unix_s);
            findings.of_memory(name, health);
            for notice in &health.notices {
                findings.add(Kind::Other, name, notice, "");
            }
        }
        if let Some(cluster) = cluster {
            findings.reduce_to_cause(own_name, (cluster, exact), &links, unix_s);
        }
        findings.0.compact_sort_by_key(|it| it.severity);
        findings.0
    }
}

/// The hosts that no longer show as members: the absent ones of `peers`, and the forgotten.
pub fn of_former_members(cluster: &ClusterStatusJson) -> Vec<Finding> {
    let mut findings = Findings::default();
    findings.of_former_members(cluster);
    findings.0
}

/// What is wrong with the voters at `unix_s`, apart from what follows if the node `is_cut_off`.
pub fn of_voters(exact: &ExactJson, is_cut_off: bool, unix_s: i64) -> Vec<Finding> {
    let mut findings = Findings::default();
    findings.of_voters(exact, is_cut_off, unix_s);
    findings.0
}

/// The problem of the node `name`, if it has any symptom of an overload.
pub fn of_overload(name: &str, overload: &Overload) -> Option<Finding> {
    let mut findings = Findings::default();
    findings.of_overload(name, overload);
    findings.0.pop()
}

impl Findings {
    /// Returns the finding, whose severity is the usual one of its `kind`.
    fn add(
        &mut self,
        kind: Kind,
        subject: &str,
        problem: impl AsRef<str>,
        remedy: impl AsRef<str>,
    ) -> &mut Finding {
        self.merge(Finding::new(kind, subject, problem.as_ref(), remedy.as_ref()))
    }

    fn merge(&mut self, mut new: Finding) -> &mut Finding {
        let same =
            self.0.iter().position(|it| it.problem == new.problem && it.remedy == new.remedy);
        let Some(at) = same else { return self.0.push_mut(new) };
        self.0[at].subjects.append(&mut new.subjects);
        &mut self.0[at]
    }

    fn of_files(&mut self, name: &str, health: &Health) {
        for warning in &health.reload_warnings {
            let remedy = "if that is intended, the next reload ends this notice";
            self.add(Kind::Vanished, name, warning, remedy);
        }
        for problem in &health.skipped_rows {
            let remedy = "no reload succeeds until that file is correct; `rlnode validate FILE --node NAME` shows more";
            self.add(Kind::SkippedRows, name, problem, remedy);
        }
        if let Some(error) = &health.reload_error {
            let problem = format!("the reload failed, so the previous limits stay active: {error}");
            let remedy = "correct the file; `rlnode validate FILE --node NAME` shows all errors";
            self.add(Kind::Reload, name, problem, remedy);
        }
        if !health.needs_restart.is_empty() {
            let problem = format!("changes are not active: {}", health.needs_restart.join(", "));
            self.add(Kind::Restart, name, problem, "run `rlnode restart` there");
        }
        if let Some(error) = &health.restart_error {
            let problem = format!("the last restart failed: {error}");
            let remedy = "remove the cause, and run `rlnode restart` there";
            self.add(Kind::Restart, name, problem, remedy);
        }
        if let Some(refusal) = &health.refused_refund {
            let remedy = "the key stays charged; if no client should refund, look for that one";
            self.add(Kind::Refund, name, refusal, remedy);
        }
        for why in &health.not_renewed {
            let problem = format!("keeps its previous credentials: {why}");
            let remedy = "correct that, and run `rlnode reload` there";
            self.add(Kind::Credentials, name, problem, remedy);
        }
    }

    fn of_memory(&mut self, name: &str, health: &Health) {
        const RAISE: &str = "raise `max` in `[memory]`, and restart";
        // Eviction looks at half of the buckets, so with more light ones it takes no other.
        if health.memory_percent > MEMORY_PERCENT_MAX && health.evictable_percent <= 50 {
            let problem = format!("more than {MEMORY_PERCENT_MAX} % of the memory is in use");
            let largest = health.largest_limit.as_ref();
            let holder = largest.map(|it| format!(", and the limit `{}` holds the most", it.name));
            self.add(Kind::Memory, name, problem + &holder.unwrap_or_default(), RAISE);
        }
        if health.has_gap {
            let problem = "lacks usage that found no room, so some keys may get units again there";
            let remedy = format!("wait until that usage has expired, or {RAISE}");
            self.add(Kind::Gap, name, problem, remedy);
        }
        if health.lacks_room_for_slots {
            let problem =
                "has so many open reservations that the requests of gateways take no slots";
            let remedy = "add a concurrency limit by `{ip}`, or raise `reservations` in `[memory]`";
            self.add(Kind::NoSlots, name, problem, remedy);
        }
    }

    fn of_host(&mut self, name: &str, health: &Health, unix_s: i64) {
        if health.readiness != "ready" {
            let remedy = "if that lasts, `rlnode status` there says why";
            self.add(Kind::NotReady, name, format!("is {}", health.readiness), remedy);
        }
        if health.is_refusing_clients {
            let problem = "keeps refusing clients, whose requests may pass unchecked";
            let remedy = "its notices and its log name them and the reason";
            self.add(Kind::Refused, name, problem, remedy);
        }
        let certificates = [
            (Kind::Certificate, health.certificate_ends_s, health.certificate_due_s),
            (
                Kind::ListenerCertificate,
                health.listener_certificate_ends_s,
                health.listener_certificate_due_s,
            ),
        ];
        for (kind, ends_s, due_s) in certificates {
            let expiry =
                ends_s.zip(due_s).map(|(ends_s, due_s)| Expiry::from_report(ends_s, due_s));
            let Some(state) = expiry.and_then(|it| expiry_state(it, unix_s)) else { continue };
            let (problem, remedy) = match kind {
                Kind::Certificate => (format!("the certificate {state}"), RENEW),
                _ => (format!("the certificate of the listeners {state}"), REPLACE),
            };
            let finding = self.add(kind, name, problem, remedy);
            if ends_s <= Some(unix_s) {
                finding.severity = Severity::Critical;
            }
        }
        if let Some(storage) = &health.storage
            && (storage.error.is_some() || storage.saved_ago_ms > STORAGE_BEHIND_MS)
        {
            let slow =
                format!("nothing was saved for {}", display::duration_ms(storage.saved_ago_ms));
            let problem =
                format!("a crash would lose usage: {}", storage.error.as_ref().unwrap_or(&slow));
            self.add(Kind::Storage, name, problem, "look at the disk, and at the folder's owner");
        }
        if health.has_untracked_usage {
            let problem = "has too many active keys to track their partition quotas, so some may \
                           get the whole limit in each group";
            let remedy = "end the partition; to track more keys, raise `max` in `[memory]`";
            self.add(Kind::Untracked, name, problem, remedy);
        }
        if health.is_lagging {
            let remedy = "look for packet loss, or a host that is short of CPU";
            self.add(Kind::Lag, name, "its peers acknowledge its usage late", remedy);
        }
        for warning in
            saturation::warnings(health.busy_percent, health.behind_ms, health.is_saturated)
        {
            self.add(Kind::Saturated, name, warning.problem, warning.remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::cluster_status::{AbsentJson, CutOffJson, ForgottenJson, PeerStatusJson};
    use crate::report::customers::CustomersStatus;
    use crate::report::exact::VoterJson;
    use crate::report::fleet::{MemberState, StorageHealth};

    const NOW_S: i64 = 1_800_000_000;
    const DAY_S: i64 = 86_400;

    fn healthy(name: &str) -> FleetMember {
        let health = Health {
            readiness: "ready".into(),
            certificate_ends_s: Some(NOW_S + 100 * DAY_S),
            certificate_due_s: Some(NOW_S + 70 * DAY_S),
            storage: Some(StorageHealth { saved_ago_ms: 900, ..StorageHealth::default() }),
            entries: 80,
            entries_max: 100,
            ..Health::default()
        };
        let (name, health, state) = (name.into(), Some(health), MemberState::Reachable);
        FleetMember { name, state, since_ms: None, health, no_report: None, last_minute: None }
    }

    fn find(
        cluster: &ClusterStatusJson,
        exact: Option<&ExactJson>,
        members: &[FleetMember],
    ) -> Vec<Finding> {
        let cluster = Some(cluster);
        Fleet { own_name: "a", cluster, exact, members, unix_s: NOW_S, ..Fleet::default() }.find()
    }

    /// The kinds and subjects that `a` finds.
    fn found(cluster: &ClusterStatusJson, members: &[FleetMember]) -> Vec<String> {
        let findings = find(cluster, None, members);
        findings.iter().map(|it| format!("{} {}", it.kind.name(), it.subjects.join("+"))).collect()
    }

    #[test]
    fn a_filling_table_of_the_voters_is_found_before_it_denies() {
        let severity = |table_percent| {
            let exact = ExactJson { table_percent, ..ExactJson::default() };
            of_voters(&exact, false, NOW_S).first().map(|it| it.severity)
        };
        let (warning, critical) = (Some(Severity::Warning), Some(Severity::Critical));
        assert_eq!([49, 50, 74, 75].map(severity), [None, warning, warning, critical]);
    }

    #[test]
    fn each_fault_of_a_member_is_found_alone() {
        type Fault = fn(&mut Health);
        let faults: [(&str, Fault); 32] = [
            ("overloaded", |it| it.overload.is_dropping = true),
            ("overloaded", |it| it.overload.is_starved = true),
            ("overloaded", |it| it.overload.backlogs = vec!["http".into()]),
            ("skipped_rows", |it| it.skipped_rows = vec!["line 2 is bad".into()]),
            ("vanished", |it| it.reload_warnings = vec!["half are gone".into()]),
            ("customers", |it| {
                it.customers.push(CustomersStatus {
                    limit_name: "l".into(),
                    rows: 1,
                    digest: "1".into(),
                });
            }),
            ("version", |it| {
                it.version = "9".into();
                it.gateways_digest = "1".into();
                it.opt_outs_digest = "1".into();
            }),
            ("voters", |it| it.voters = ["b".into()].into()),
            ("gateways", |it| it.gateways_digest = "1".into()),
            ("limits", |it| it.limits_digest = "1".into()),
            ("limits", |it| it.opt_outs_digest = "1".into()),
            ("lists", |it| it.lists_digest = "1".into()),
            ("reload", |it| it.reload_error = Some("bad".into())),
            ("restart", |it| it.needs_restart = vec!["memory.max".into()]),
            ("restart", |it| it.restart_error = Some("bad".into())),
            ("credentials", |it| it.not_renewed = vec!["bad".into()]),
            ("not_ready", |it| it.readiness = "starting".into()),
            ("certificate", |it| it.certificate_due_s = Some(NOW_S - DAY_S)),
            ("storage", |it| it.storage.as_mut().expect("storage").saved_ago_ms = 31_000),
            ("storage", |it| it.storage.as_mut().expect("storage").error = Some("full".into())),
            ("listener_certificate", |it| {
                it.listener_certificate_ends_s = Some(NOW_S);
                it.listener_certificate_due_s = Some(NOW_S - DAY_S);
            }),
            ("memory", |it| it.memory_percent = 81),
            ("no_slots", |it| it.lacks_room_for_slots = true),
            ("gap", |it| it.has_gap = true),
            ("untracked", |it| it.has_untracked_usage = true),
            ("partition", |it| it.indirect = 1),
            ("lag", |it| it.is_lagging = true),
            ("saturated", |it| it.busy_percent = 71),
            ("saturated", |it| it.behind_ms = 1_001),
            ("saturated", |it| it.is_saturated = true),
            ("sampling", |it| it.sampling_weight = 2),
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
        members[5].health.as_mut().expect("a report").version = "0.8.0".into();
        let reasons = [NoReport::Declined, NoReport::Silent];
        for (member, why) in members[6..].iter_mut().zip(reasons) {
            (member.health, member.no_report) = (None, Some(why));
        }
        let cluster = ClusterStatusJson::default();
        assert_eq!(found(&cluster, &members), ["lists a+b", "version old", "no_report slow"]);
        let lists = &find(&cluster, None, &members)[0];
        assert!(lists.problem.ends_with("than c and 3 more"), "{lists}");
    }

    /// They were listed as "an expected member, an expected member".
    #[test]
    fn members_that_were_never_seen_are_counted() {
        let peers = vec![PeerStatusJson { state: "missing".into(), ..Default::default() }; 2];
        let cluster = ClusterStatusJson { peers, ..ClusterStatusJson::default() };
        assert_eq!(found(&cluster, &[]), ["missing each of 2 expected members"]);
    }

    #[test]
    fn a_node_under_load_suspects_that_load_before_the_firewall() {
        let remedy = |is_starved, cut_off| {
            let peer = PeerStatusJson { state: "missing".into(), ..PeerStatusJson::default() };
            let cluster = ClusterStatusJson {
                members: 2,
                certificate_ends_s: NOW_S + 1,
                peers: vec![peer],
                cut_off,
                ..ClusterStatusJson::default()
            };
            let mut own = healthy("a");
            own.health.as_mut().expect("a report").overload.is_starved = is_starved;
            let found = find(&cluster, None, &[own]);
            found.into_iter().find(|it| it.kind == Kind::Missing).expect("a missing host").remedy
        };
        assert!(remedy(false, None).contains("firewall"));
        assert!(!remedy(true, None).contains("firewall"));
        let cause = CutOffJson { remedy: "firewalls".into(), ..CutOffJson::default() };
        assert!(remedy(false, Some(cause.clone())).starts_with("firewalls"));
        assert!(remedy(true, Some(cause)).starts_with("hosts lose their links under load"));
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

    #[test]
    fn a_host_that_never_connected_or_is_refused_is_one_problem() {
        for name in [None, Some("c".to_owned())] {
            let absent = AbsentJson {
                entry: "c".into(),
                hosts: 1,
                nodes: name.iter().cloned().collect(),
                refused: name.as_ref().map(|_| "expired".into()),
                ..AbsentJson::default()
            };
            let cluster = ClusterStatusJson {
                peers: vec![PeerStatusJson { name, state: "missing".into(), ..Default::default() }],
                absent: vec![absent],
                ..ClusterStatusJson::default()
            };
            assert_eq!(found(&cluster, &[]), ["absent c"]);
        }
    }

    #[test]
    fn a_node_that_is_cut_off_lists_the_cause_and_then_only_unrelated_problems() {
        let cluster = ClusterStatusJson {
            members: 3,
            certificate_ends_s: NOW_S + 1,
            peers: vec![PeerStatusJson::default(); 2],
            cut_off: Some(CutOffJson::default()),
            ..ClusterStatusJson::default()
        };
        let voters = vec![VoterJson { state: "silent".into(), ..VoterJson::default() }];
        let exact = ExactJson { isolated: true, voters, ..ExactJson::default() };
        let mut own = healthy("a");
        own.health.as_mut().expect("a report").reload_error = Some("bad".into());
        let found = find(&cluster, Some(&exact), &[own]);
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.kind)), [Kind::Missing, Kind::Reload]);
        assert!(found[0].remedy.contains("`when_isolated`"), "{found:?}");
    }
}
