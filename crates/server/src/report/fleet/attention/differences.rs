//! Finds the members whose version or configuration differs from that of the others.

use compact::SortedSet;

use super::{Findings, Kind};
use crate::report::fleet::{FleetMember, LimitValues};

impl Findings {
    pub(super) fn of_differences<'m>(
        &mut self,
        members: &'m [FleetMember],
        limits: &[LimitValues],
    ) {
        let version = |it: &FleetMember| Some(it.health.as_ref()?.version.clone());
        let other_versions = outliers(members, version);
        for (name, [own, _], usual) in &other_versions {
            let problem = format!("runs another version ({own}) than {usual}");
            self.add(Kind::Version, name, problem, "finish the upgrade, one node at a time");
        }
        let remedy = "give all nodes the same file; each reloads it by itself";
        let digests = |member: &'m FleetMember| {
            let health = member.health.as_ref()?;
            let opt_outs = other_versions.is_empty().then_some(&health.opt_outs_digest);
            Some((&health.limits_digest, opt_outs))
        };
        for (name, digests, usual) in outliers(members, digests) {
            let [own, other] = digests.map(|(digest, opt_outs)| {
                let mut alike = limits.iter().filter(|it| it.digest == *digest);
                alike.find(|it| opt_outs.is_none_or(|opt_outs| it.opt_outs_digest == *opt_outs))
            });
            let values = own.zip(other).and_then(|(own, other)| own.describe_against(other));
            let values = values.as_deref().unwrap_or("compare their `GET /v1/limits`");
            let problem = format!("has other limits than {usual}: {values}");
            self.add(Kind::Limits, name, problem, remedy);
        }
        for (name, _, usual) in outliers(members, |it| Some(&it.health.as_ref()?.lists_digest)) {
            let problem = format!("has other `[allow]` or `[ban]` lists than {usual}");
            self.add(Kind::Lists, name, problem, remedy);
        }
        for (name, _, usual) in outliers(members, |it| Some(&it.health.as_ref()?.voters)) {
            self.add(Kind::Voters, name, format!("has other `voters` than {usual}"), remedy);
        }
        let gateways = |it: &FleetMember| {
            let is_comparable = other_versions.iter().all(|(name, ..)| *name != it.name);
            Some(it.health.as_ref().filter(|_| is_comparable)?.gateways_digest.clone())
        };
        for (name, _, usual) in outliers(members, gateways) {
            let problem = format!(
                "has other `[request]`, `paths`, `[[envoy]]` or `status` settings than {usual}"
            );
            self.add(Kind::Gateways, name, problem, remedy);
        }
        let tables = |it: &FleetMember| {
            let tables = it.health.as_ref()?.customers.iter();
            Some(
                tables
                    .map(|it| (it.limit_name.clone(), it.digest.clone()))
                    .collect::<SortedSet<_>>(),
            )
        };
        for (name, _, usual) in outliers(members, tables) {
            let remedy = "give all nodes the same table and plans; each reloads them by itself";
            let problem = format!("has other customers or plans than {usual}");
            self.add(Kind::Customers, name, problem, remedy);
        }
    }
}

/// Returns the members whose `value` differs from the most frequent one. Each comes with its value
/// and the frequent one, and with words for the members that have the latter.
fn outliers<'m, T: Clone + PartialEq>(
    members: &'m [FleetMember],
    value: impl Fn(&'m FleetMember) -> Option<T>,
) -> Vec<(&'m str, [T; 2], String)> {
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
    let frequent = values[first].1.clone();
    let outliers = values.into_iter().filter(|(_, value)| *value != frequent);
    outliers.map(|(name, value)| (name, [value, frequent.clone()], usual.clone())).collect()
}
