//! Formats the response of `/v1/why` for the terminal.

use std::fmt::{Display, Write};

use config::display;
use server::report::why::{
    AppliedWhy, BucketWhy, ClusterWhy, CustomerWhy, LimitOfWhy, LockoutWhy, NextWhy, PlanWhy,
    RuleWhy, WhyJson,
};
use server::report::why_ban::{BanWhy, OverrideWhy};

use super::cluster_text::format_peer;
use super::exact_text::format_voters;
use super::why_request_text::{format_event, format_request, format_response, format_scope};

/// Clocks that differ by less count as equal, because the request itself takes time.
const SKEW_TOLERANCE_MS: u64 = 100;

/// Formats the next decision, each limit with its bucket, and the node. Peers and clocks appear only if
/// they may be the cause, or if the reader asks. `unix_ms` is the current time on this host.
pub(super) fn format_why(why: &WhyJson, unix_ms: u64, is_verbose: bool) -> String {
    let mut text = format_decision(why, is_verbose);
    let stale = match why.freshness.as_str() {
        "stale" => format!(" for {}", display::duration_ms(u64::from(why.stale_ms))),
        _ => String::new(),
    };
    let _ = writeln!(text, "node {}: {}, {}{stale}", why.node, why.readiness, why.freshness);
    let applied = || why.limits.iter().filter_map(|limit| limit.applied.as_ref());
    if let Some(cluster) = &why.cluster
        && (is_verbose || why.freshness != "synced" || applied().any(lacks_share))
    {
        text.push_str(&format_cluster(cluster));
    }
    if is_verbose || applied().any(|it| it.exact) {
        text.extend(why.exact.iter().map(|it| format_voters(it, unix_ms)));
    }
    if is_verbose {
        let age = display::duration_ms(why.configuration_age_ms);
        let _ = writeln!(text, "configuration: read {age} ago");
    }
    if let Some(now_ms) = why.now_ms
        && (is_verbose || now_ms.abs_diff(unix_ms) > SKEW_TOLERANCE_MS)
    {
        let skew = format_clock_skew(now_ms, unix_ms);
        let _ = writeln!(text, "clock: {skew}; only window algorithms use it");
    }
    text
}

/// Formats the next decision and each limit, which need no running node.
pub(super) fn format_decision(why: &WhyJson, is_verbose: bool) -> String {
    let request = why.request.as_ref();
    let is_exempt = request.is_some_and(|it| it.readings.iter().all(|reading| reading.exempt));
    let answer = match (&why.next, request.and_then(|it| it.fault.as_ref())) {
        (None, _) => "no answer, the node is starting".into(),
        (_, Some(fault)) => fault.clone(),
        _ if is_exempt => "allowed by [allow], before any limit".into(),
        (Some(next), None) => format_next_check(next, why),
    };
    let mut text = match request.and_then(|it| it.status) {
        Some(status) => format!("status {status}: {answer}\n"),
        None => format!("next check: {answer}\n"),
    };
    text.extend(why.ban.as_ref().map(format_ban));
    for it in &why.overrides {
        let scope = if it.applies { "" } else { " for other requests" };
        text.push_str(&format_override(it, scope));
    }
    if let Some(fault) = request.and_then(|it| it.shadow_fault.as_ref()) {
        let _ = writeln!(text, "** it would get 400 once the shadow limits are enforced: {fault}");
    }
    text.extend(request.map(format_request));
    let shown = ShownRows { in_cluster: why.cluster.is_some(), is_verbose };
    for limit in &why.limits {
        let scope = format_scope(&limit.readings, request);
        text.push_str(&format_limit(limit, &scope, shown));
    }
    if why.other_limits > 0 && request.is_none() {
        let _ = writeln!(
            text,
            "not shown: {} for other requests",
            display::count(why.other_limits, "limit")
        );
    }
    text
}

/// Formats the ban and the overrides of a caller, whichever request it makes.
pub(super) fn format_ban_and_overrides(why: &WhyJson) -> String {
    let overrides = why.overrides.iter().map(|it| format_override(it, ""));
    why.ban.as_ref().map(format_ban).into_iter().chain(overrides).collect()
}

fn format_override(it: &OverrideWhy, scope: &str) -> String {
    let end = match it.remaining_ms {
        Some(ms) => format!("it ends in {}", display::duration_ms(ms)),
        None => "it lasts until `rlnode key end-override`".to_owned(),
    };
    let OverrideWhy { limit_name, quota, .. } = it;
    let line = format!(
        "override{scope}: an operator has set this key to `{quota}` in `{limit_name}`; {end}"
    );
    display::escaped(&line) + "\n"
}

/// Decides which rows a limit has.
#[derive(Clone, Copy)]
struct ShownRows {
    in_cluster: bool,
    is_verbose: bool,
}

fn lacks_share(applied: &AppliedWhy) -> bool {
    applied.reason.as_deref() == Some("share")
}

fn format_next_check(next: &NextWhy, why: &WhyJson) -> String {
    let by = match next.limit_name.as_str() {
        "" if next.reason == "banned" => " before any limit".to_owned(),
        "" => ": no enforced limit matches".to_owned(),
        name => format!(" by `{name}`"),
    };
    if next.allowed {
        return match next.delay_ms {
            Some(ms) if ms > 0 => format!("allowed{by}, to act in {}", display::duration_ms(ms)),
            _ => format!("allowed{by}"),
        };
    }
    let mut rules = why.limits.iter().filter_map(|limit| limit.applied.as_ref());
    let rule = rules.find(|it| it.limit_name == next.limit_name && it.allowed == Some(false));
    let has_slots = rule.is_some_and(|it| it.lease_ms.is_some());
    let lockout = rule.and_then(|it| it.lockout.as_ref());
    let is_overridden =
        why.overrides.iter().any(|it| it.applies && it.limit_name == next.limit_name);
    let because = match next.reason.as_str() {
        "limit" if lockout.is_some_and(|it| it.blocked_for_ms > 0) => {
            "the lockout blocks the key".to_owned()
        }
        "limit" if has_slots => "no slot is free".to_owned(),
        "share" if has_slots => "slots are free, but not within this node's share".to_owned(),
        "limit" if is_overridden => {
            "too few units are left under an operator's override".to_owned()
        }
        "limit" => "too few units are left".to_owned(),
        "share" => "units are left, but not within this node's share".to_owned(),
        "isolated" if rule.is_some_and(|it| it.exact) => "the voters have no leader".to_owned(),
        "isolated" => "the node reaches too few members, so the limit denies it".to_owned(),
        "deny" if rule.is_some_and(|it| it.counted == "missing_attribute") => {
            "the request lacks a value of the limit's key".to_owned()
        }
        "deny" if is_overridden => "an operator's override denies the key".to_owned(),
        // Only an operator learns of overrides.
        "deny" if why.may_find_denials => {
            "the configuration denies it, whatever is left".to_owned()
        }
        "deny" => "the file or an operator's override denies it".to_owned(),
        "full" => "there is no memory for the key".to_owned(),
        "unmatched" => "the file denies unmatched requests".to_owned(),
        "banned" => "an operator or the file bans the caller".to_owned(),
        other => other.to_owned(),
    };
    let after = match next.retry_after_ms {
        Some(ms) if has_slots && next.reason == "limit" => {
            format!("the oldest lease ends in {}", display::duration_ms(ms))
        }
        Some(ms) => format!("would pass in {}", display::duration_ms(ms)),
        None => "waiting will not help".to_owned(),
    };
    let deferral = match next.may_wait {
        true => "; it is deferred, and passes if the peers acknowledge in time",
        false if next.reason == "share" => "; it is not deferred",
        false => "",
    };
    format!("denied{by} ({}): {because}; {after}{deferral}", next.reason)
}

fn format_ban(BanWhy { network, by_operator, line }: &BanWhy) -> String {
    let entry = network.as_ref().map_or_else(|| "the key".to_owned(), |it| format!("`{it}`"));
    let origin = match line {
        Some(line) => format!("in [ban], from {line}"),
        None if *by_operator => "by an operator; `rlnode key unban` ends that".to_owned(),
        None => "in [ban]".to_owned(),
    };
    display::escaped(&format!("ban: {entry} is banned {origin}")) + "\n"
}

fn format_limit(limit: &LimitOfWhy, scope: &str, shown: ShownRows) -> String {
    let mut text = String::new();
    let _ = match &limit.applied {
        Some(applied) => writeln!(text, "limit {}{scope}: {}", limit.name, format_verdict(applied)),
        None => writeln!(text, "limit {}{scope}: does not apply", limit.name),
    };
    let has_no_choice = limit.applied.is_some() && limit.rules.len() == 1 && limit.left_out == 0;
    let rules = if has_no_choice && !shown.is_verbose { &[] } else { &limit.rules[..] };
    for (index, rule) in rules.iter().enumerate() {
        let label = if index == 0 { "looked at" } else { "" };
        write_row(&mut text, label, &format_rule(rule));
    }
    if limit.left_out > 0 {
        write_row(&mut text, "", &format!("{} more overrides do not match", limit.left_out));
    }
    if let Some(applied) = &limit.applied {
        for it in &applied.matched {
            let words = format!("`{}` matches the entry `{}`", it.field, it.entry);
            write_row(&mut text, "listed", &display::escaped(&words));
        }
        write_row(&mut text, "counts", &format_counted(applied, shown.is_verbose));
        if let Some(count) = applied.count.as_ref().filter(|it| it.refusals.is_none()) {
            write_row(&mut text, "response", &format_response(count));
        }
        if let Some(plan) = &applied.plan {
            write_row(&mut text, "plan", &display::escaped(&format_plan(plan)));
        }
        let has_named_plan = applied.plan.as_ref().is_some_and(|it| it.name.is_some());
        if let Some(customer) = applied.customer.as_ref().filter(|_| !has_named_plan) {
            write_row(&mut text, "customer", &format_customer(customer));
        }
        if let Some(lockout) = &applied.lockout {
            write_row(&mut text, "lockout", &format_lockout(lockout));
        }
        if let Some(ms) = applied.lease_ms {
            write_row(
                &mut text,
                "lease",
                &format!("{}, unless it is renewed", display::duration_ms(ms)),
            );
        } else if applied.returns_on_expiry && applied.algorithm.is_some() {
            write_row(&mut text, "on expiry", &"returns the estimate of a reservation");
        }
        if let Some(bucket) = &applied.bucket {
            write_bucket(&mut text, applied, bucket, shown);
        }
    }
    text
}

fn write_row(text: &mut String, label: &str, words: &dyn Display) {
    let _ = writeln!(text, "  {label:<10} {words}");
}

fn format_verdict(applied: &AppliedWhy) -> String {
    let shadow = if applied.shadow { " (shadow: not enforced)" } else { "" };
    let says = match (applied.allowed, applied.reason.as_deref()) {
        (Some(true), _) => "lets it pass".to_owned(),
        (Some(false), Some(reason)) => format!("denies it ({reason})"),
        (Some(false), None) => "denies it".to_owned(),
        (None, _) => "is skipped: the request lacks a value of its key".to_owned(),
    };
    format!("{says}{shadow}")
}

fn format_rule(rule: &RuleWhy) -> String {
    let name = match &rule.derived_name {
        Some(derived) => format!("`{}` (`{derived}`)", rule.name),
        None => format!("`{}`", rule.name),
    };
    match rule.fit.as_str() {
        "decides" => format!("{name} decides"),
        "less_specific" => format!("{name} matches too, but ranks lower"),
        _ => format!("{name} does not match: {}", rule.lacks.join(", ")),
    }
}

fn format_plan(PlanWhy { attribute, outcome, name, quota }: &PlanWhy) -> String {
    match (name.as_ref().zip(quota.as_ref()), outcome.as_str()) {
        (Some((name, quota)), _) => {
            format!("`{name}`, as the attribute `{attribute}` says: {quota}")
        }
        (None, "outranked") => format!("the key's row comes before the attribute `{attribute}`"),
        (None, "unknown") => {
            format!("none: the attribute `{attribute}` names one that the limit lacks")
        }
        (None, _) => format!("none: the request lacks the attribute `{attribute}`"),
    }
}

fn format_customer(CustomerWhy { is_listed, plan, quota }: &CustomerWhy) -> String {
    match (is_listed, plan) {
        (false, _) => format!("not in the table, so the limit's own quota applies: {quota}"),
        (true, Some(plan)) => format!("in the table with the plan `{plan}`: {quota}"),
        (true, None) => format!("in the table: {quota}"),
    }
}

fn format_lockout(lockout: &LockoutWhy) -> String {
    let [left, forgotten, next] =
        [lockout.blocked_for_ms, lockout.forgotten_after_ms, lockout.next_block_ms]
            .map(display::duration_ms);
    match (lockout.step, lockout.blocked_for_ms) {
        (0, _) => format!("not blocked; exceeding the limit blocks it for {next}"),
        (_, 0) => {
            format!("not blocked; exceeding the limit within {forgotten} blocks it for {next}")
        }
        (step, _) => {
            format!("blocked for {left} more, at step {step}; `rlnode key reset` ends that")
        }
    }
}

fn format_counted(applied: &AppliedWhy, is_verbose: bool) -> String {
    let AppliedWhy { key, unit, cost, .. } = applied;
    let template = match key.as_str() {
        "*" => "one bucket for all".to_owned(),
        key => format!("one bucket for each `{key}`"),
    };
    let hash = applied.hash.as_deref().unwrap_or("none");
    // The token bucket is the default, so the text does not name it.
    let by = applied.algorithm.as_deref().filter(|algorithm| *algorithm != "token-bucket");
    let by = by.map_or_else(String::new, |algorithm| format!(" ({algorithm})"));
    let costs = match (&applied.count, applied.lease_ms) {
        (Some(count), _) => format!("{}{by}", format_event(count)),
        (None, Some(_)) => "a slot for a reservation and none for a check".to_owned(),
        (None, None) => format!("{cost} of `{unit}`{by}"),
    };
    match applied.counted.as_str() {
        "bucket" if is_verbose => format!("{costs}, {template}; this is {hash}"),
        "bucket" => format!("{costs}, {template}"),
        "overflow" => {
            format!("{costs} in the shared overflow bucket; {hash} would be its own")
        }
        "no_room" => format!("nothing: there is no memory for {hash}, and `when_full` answers"),
        "missing_attribute" => format!("nothing: a value of `{key}` is absent"),
        _ => "nothing".to_owned(),
    }
}

fn write_bucket(text: &mut String, applied: &AppliedWhy, bucket: &BucketWhy, shown: ShownRows) {
    let ShownRows { in_cluster, is_verbose } = shown;
    let limit = applied.limit.unwrap_or(0);
    let (label, state) = match (applied.lease_ms, applied.reset_after_ms) {
        (Some(_), Some(0) | None) => ("slots", " free".to_owned()),
        (Some(_), Some(ms)) => {
            ("slots", format!(" free; the last lease ends in {}", display::duration_ms(ms)))
        }
        (None, Some(0)) => ("level", ", full".to_owned()),
        (None, Some(ms)) => ("level", format!(", full in {}", display::duration_ms(ms))),
        (None, None) if applied.reason.as_deref() == Some("isolated") => {
            ("level", ", as last heard".to_owned())
        }
        (None, None) => ("level", ", never full".to_owned()),
    };
    write_row(text, label, &format!("{} of {limit}{state}", bucket.level));
    if applied.exact && in_cluster {
        write_row(
            text,
            "exact",
            &"the leader of the voters decides; without its answer, the level may be too high",
        );
    }
    if applied.per_node && in_cluster {
        write_row(
            text,
            "per node",
            &"this level is on this host only, and every other has its own",
        );
    }
    if applied.exact || applied.per_node || !in_cluster {
        return;
    }
    if let debt @ 1.. = bucket.tolerated_debt {
        let words =
            format!("after a flood, the level is an estimate, and checks pass down to -{debt}");
        write_row(text, "sampled", &words);
    }
    if bucket.part != limit || bucket.unreplicated != 0 {
        let part = &format!(
            "{} of {limit} for the reachable members, {} left; {} not replicated to missing \
             members",
            bucket.part, bucket.remaining, bucket.unreplicated
        );
        write_row(text, "quota", part);
    }
    if !is_verbose && !lacks_share(applied) {
        return;
    }
    let share = &format!(
        "may admit {} before the peers acknowledge, has used {}: {} not sent yet, {} in {} \
         unacknowledged batches; {} reserved",
        // The share of a bucket in debt is negative.
        bucket.allowance.max(0),
        bucket.in_flight,
        bucket.unpublished,
        bucket.unacknowledged,
        bucket.open_batches,
        bucket.earmarked
    );
    write_row(text, "share", share);
    let demand = &format!(
        "{} at this node, {} at its peers, in the last second or so",
        bucket.demand, bucket.demand_of_peers
    );
    write_row(text, "demand", demand);
    write_row(text, "deferred", &format!("{} checks wait for it", bucket.deferred));
}

fn format_cluster(cluster: &ClusterWhy) -> String {
    let isolated = if cluster.isolated { ", isolated" } else { "" };
    let ClusterWhy { name, members, reached, .. } = cluster;
    let members = display::count(members, "member");
    let mut text = format!("cluster {name}: reaches {reached} of {members}{isolated}\n");
    for peer in &cluster.peers {
        let _ = writeln!(
            text,
            "member {}, {} batches not acknowledged",
            format_peer(peer),
            peer.unacknowledged
        );
    }
    text
}

/// Compares the node's wall clock with this host's.
fn format_clock_skew(node_ms: u64, here_ms: u64) -> String {
    let apart = node_ms.abs_diff(here_ms);
    match node_ms.cmp(&here_ms) {
        _ if apart <= SKEW_TOLERANCE_MS => "the node's wall clock matches this host's".to_owned(),
        std::cmp::Ordering::Less => {
            format!("the node's wall clock is {} behind", display::duration_ms(apart))
        }
        _ => format!("the node's wall clock is {} ahead", display::duration_ms(apart)),
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::command::samples;

    const NOW_MS: u64 = 1_796_065_386_953;
    const ALONE: ShownRows = ShownRows { in_cluster: false, is_verbose: true };
    const IN_CLUSTER: ShownRows = ShownRows { in_cluster: true, ..ALONE };

    fn bucket() -> BucketWhy {
        BucketWhy {
            has_entry: true,
            level: 12,
            tolerated_debt: 0,
            part: 100,
            remaining: 12,
            allowance: 4,
            in_flight: 4,
            unpublished: 1,
            unacknowledged: 5,
            earmarked: 2,
            open_batches: 1,
            unreplicated: 0,
            demand: 3,
            demand_of_peers: 9,
            deferred: 2,
        }
    }

    fn limit(bucket: BucketWhy) -> LimitOfWhy {
        let rule = |name: &str, fit: &str, lacks: &[&str]| RuleWhy {
            name: name.into(),
            derived_name: None,
            fit: fit.into(),
            lacks: lacks.iter().map(|lack| (*lack).to_owned()).collect(),
        };
        LimitOfWhy {
            name: "per-key".into(),
            rules: vec![
                rule("per-key/search", "lacks", &["the endpoint is not `POST /search`"]),
                rule("per-key/pro", "decides", &[]),
                rule("per-key", "less_specific", &[]),
            ],
            left_out: 3,
            readings: Vec::new(),
            applied: Some(AppliedWhy {
                customer: None,
                plan: None,
                count: None,
                matched: Vec::new(),
                exact: false,
                per_node: false,
                limit_name: "per-key/pro".into(),
                key: "{key}".into(),
                unit: "requests".into(),
                cost: 1,
                algorithm: Some("token-bucket".into()),
                lease_ms: None,
                returns_on_expiry: false,
                lockout: None,
                shadow: false,
                allowed: Some(false),
                reason: Some("share".into()),
                retry_after_ms: Some(80),
                reset_after_ms: Some(36_000),
                limit: Some(100),
                counted: "bucket".into(),
                hash: Some("00000000000000ab".into()),
                bucket: Some(bucket),
            }),
        }
    }

    fn why(limits: Vec<LimitOfWhy>) -> WhyJson {
        WhyJson {
            node: "b".into(),
            readiness: "ready".into(),
            freshness: "synced".into(),
            stale_ms: 0,
            configuration_read_s: NOW_MS / 1_000 - 90,
            configuration_age_ms: 90_000,
            now_ms: Some(NOW_MS),
            next: Some(NextWhy {
                allowed: false,
                limit_name: "per-key/pro".into(),
                reason: "share".into(),
                retry_after_ms: Some(80),
                delay_ms: Some(0),
                may_wait: true,
            }),
            limits,
            ban: None,
            overrides: Vec::new(),
            other_limits: 2,
            exact: None,
            request: None,
            may_find_denials: false,
            cluster: Some(ClusterWhy {
                name: "edge".into(),
                members: 3,
                reached: 3,
                isolated: false,
                peers: vec![samples::peer()],
            }),
        }
    }

    #[test]
    fn shows_every_input_of_the_decision() {
        let want = "\
next check: denied by `per-key/pro` (share): units are left, but not within this node's share; \
would pass in 80 ms; it is deferred, and passes if the peers acknowledge in time
limit per-key: denies it (share)
  looked at  `per-key/search` does not match: the endpoint is not `POST /search`
             `per-key/pro` decides
             `per-key` matches too, but ranks lower
             3 more overrides do not match
  counts     1 of `requests`, one bucket for each `{key}`; this is 00000000000000ab
  level      12 of 100, full in 36 s
  share      may admit 4 before the peers acknowledge, has used 4: 1 not sent yet, 5 in 1 \
   unacknowledged batches; 2 reserved
  demand     3 at this node, 9 at its peers, in the last second or so
  deferred   2 checks wait for it
not shown: 2 limits for other requests
node b: ready, synced
cluster edge: reaches 3 of 3 members
member a: reachable, heard 12 ms ago, lag 3 ms, round trip 400 us, 1 batches not acknowledged
configuration: read 90 s ago
clock: the node's wall clock matches this host's; only window algorithms use it
";
        assert_eq!(format_why(&why(vec![limit(bucket())]), NOW_MS + 7, true), want);
    }

    #[test]
    fn leaves_out_the_replication_unless_it_may_be_the_cause() {
        let mut why = why(vec![limit(bucket())]);
        let text = format_why(&why, NOW_MS, false);
        assert!(text.contains("\n  share ") && text.contains("\nmember a: "), "{text}");
        why.limits[0].applied.as_mut().expect("it applies").reason = Some("limit".into());
        let end = "one bucket for each `{key}`\n  level      12 of 100, full in 36 s\n\
                   not shown: 2 limits for other requests\nnode b: ready, synced\n";
        let text = format_why(&why, NOW_MS, false);
        assert!(text.ends_with(end), "{text}");
    }

    #[test]
    fn a_bucket_in_debt_may_admit_nothing() {
        let mut bucket = bucket();
        bucket.allowance = -1;
        let text = format_why(&why(vec![limit(bucket)]), NOW_MS, false);
        assert!(text.contains("may admit 0 before"), "{text}");
    }

    #[test]
    fn shows_the_partition_quota_while_members_are_missing() {
        let split = BucketWhy { part: 67, remaining: 5, unreplicated: 3, ..bucket() };
        let words = format_limit(&limit(split.clone()), "", IN_CLUSTER);
        let line = "  quota      67 of 100 for the reachable members, 5 left; 3 not replicated to \
                    missing members\n";
        assert!(words.contains(line), "{words}");
        let alone = format_limit(&limit(split), "", ALONE);
        for label in ["quota", "share  ", "demand", "deferred"] {
            assert!(!alone.contains(&format!("\n  {label}")), "{alone}");
        }
    }

    #[test]
    fn a_cluster_of_one_has_one_member() {
        let three = why(Vec::new()).cluster.expect("a cluster");
        let one = ClusterWhy { members: 1, reached: 1, peers: Vec::new(), ..three };
        assert_eq!(format_cluster(&one), "cluster edge: reaches 1 of 1 member\n");
    }

    #[test]
    fn every_reason_has_an_explanation() {
        let next = |reason: &str| NextWhy {
            allowed: reason == "ok",
            limit_name: "l".into(),
            reason: reason.into(),
            retry_after_ms: None,
            delay_ms: Some(0),
            may_wait: false,
        };
        for reason in limiter::Reason::ALL.map(limiter::Reason::as_str) {
            let words = format_next_check(&next(reason), &why(Vec::new()));
            match reason {
                "ok" => assert_eq!(words, "allowed by `l`"),
                "banned" => assert!(words.starts_with("denied by `l` (banned)"), "{words}"),
                _ => assert!(!words.contains(&format!("): {reason};")), "{words}"),
            }
        }
        let none = NextWhy { limit_name: String::new(), ..next("unmatched") };
        let words = format_next_check(&none, &why(Vec::new()));
        assert!(
            words.starts_with("denied: no enforced limit matches (unmatched): the file"),
            "{words}"
        );
    }

    #[test]
    fn a_queue_says_how_long_to_wait_and_an_algorithm_its_name() {
        let next = NextWhy {
            allowed: true,
            limit_name: "partner".into(),
            reason: "ok".into(),
            retry_after_ms: Some(0),
            delay_ms: Some(1_980),
            may_wait: false,
        };
        let words = format_next_check(&next, &why(Vec::new()));
        assert_eq!(words, "allowed by `partner`, to act in 1.98 s");
        let mut limit = limit(bucket());
        limit.applied.as_mut().expect("it applies").algorithm = Some("leaky-bucket".into());
        let words = format_limit(&limit, "", ALONE);
        let line = "  counts     1 of `requests` (leaky-bucket), one bucket for each `{key}`;";
        assert!(words.contains(line), "{words}");
    }

    #[test]
    fn a_starting_node_and_a_clock_that_is_off_say_so() {
        let starting = WhyJson { next: None, cluster: None, ..why(Vec::new()) };
        let words = format_why(&starting, NOW_MS + 5_000, false);
        assert!(words.contains("next check: no answer, the node is starting\n"), "{words}");
        assert!(words.contains("clock: the node's wall clock is 5 s behind;"), "{words}");
        assert!(format_why(&starting, NOW_MS - 5_000, false).contains("5 s ahead;"));
    }
}
