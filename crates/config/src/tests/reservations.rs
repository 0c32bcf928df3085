//! Tests of concurrency limits and of the other settings for reservations.

use limiter::internals::{DEFAULT_RESERVATIONS_MAX, Rule};
use limiter::{OnExpiry, Quota, Rate};

use super::{CLUSTER_LINES, ONE_LIMIT, accepted, explain, only_error};

const SECOND: u64 = 1_000_000_000;
const OVERRIDE: &str = "[[limit.override]]\nkeys = [\"k\"]";

fn file(lines: &str) -> String {
    format!("[[limit]]\nname = \"a\"\n{lines}\n")
}

fn member(cluster: &str, lines: &str) -> String {
    format!("{}[cluster]\n{}\n{cluster}\n", file(lines), CLUSTER_LINES.join("\n"))
}

fn quotas(text: &str) -> Vec<Quota> {
    accepted(text).plan.rules().iter().map(|rule| rule.quota().clone()).collect()
}

fn slots(limit: u64, lease_s: u64) -> Quota {
    Quota::Concurrency { limit, lease_ns: lease_s * SECOND }
}

fn explained(text: &str, name: Option<&str>) -> String {
    explain(&accepted(text), name).expect("the limit exists")
}

#[test]
fn reads_slots_and_leases_up_to_their_bounds() {
    for (lines, want) in [
        ("concurrency = 10", slots(10, 60)),
        ("concurrency = 10\nunit = \"requests\"", slots(10, 60)),
        ("concurrency = 10_000\nlease = \"24h\"", slots(10_000, 86_400)),
        ("concurrency = 1\nlease = \"1ms\"", Quota::Concurrency { limit: 1, lease_ns: 1_000_000 }),
    ] {
        assert_eq!(quotas(&file(lines)), [want], "{lines}");
    }
}

#[test]
fn an_override_inherits_the_lease_but_not_the_slots() {
    let ten = "concurrency = 10\nlease = \"2m\"";
    let bucket = Quota::TokenBucket { rate: Rate { count: 5, period_ns: SECOND }, burst: 5 };
    for (limit, own, want) in [
        (ten, "concurrency = 50", slots(50, 120)),
        (ten, "concurrency = 50\nlease = \"5s\"", slots(50, 5)),
        (ten, "unlimited = true", Quota::Unlimited),
        (ten, "algorithm = \"token-bucket\"\nrate = \"5/s\"", bucket),
        ("unlimited = true\nlease = \"2m\"", "concurrency = 3", slots(3, 120)),
        ("algorithm = \"fixed-window\"\nlimit = \"5 per 1m\"", "concurrency = 3", slots(3, 60)),
    ] {
        assert_eq!(quotas(&file(&format!("{limit}\n{OVERRIDE}\n{own}")))[1], want, "{own}");
    }
}

#[test]
fn every_mix_up_has_one_error_at_its_line() {
    let inherits = format!("concurrency = 10\n{OVERRIDE}");
    // `^` marks the line of the error.
    for (lines, want) in [
        ("^concurrency = 0", "`0` is out of range for `concurrency`; write 1 to 10000"),
        ("^concurrency = 10_001", "is out of range for `concurrency`; write 1 to 10000"),
        ("^concurrency = \"10\"", "write it like `concurrency = 10`"),
        ("concurrency = 1\n^lease = \"0s\"", "is zero"),
        ("concurrency = 1\n^lease = \"24h1ms\"", "from `1ms` to `24h`"),
        ("concurrency = 1\n^lease = \"1500us\"", "write whole milliseconds"),
        ("concurrency = 1\n^lease = 60", "write it like `lease = \"2m\"`"),
        ("rate = \"1/s\"\n^concurrency = 1", "give `concurrency` its own `[[limit]]`"),
        ("concurrency = 1\n^limit = \"5 per 1m\"", "give `concurrency` its own `[[limit]]`"),
        ("concurrency = 1\n^deny = true", "only one of"),
        ("concurrency = 1\n^burst = 5", "a concurrency limit has none"),
        ("concurrency = 1\n^algorithm = \"sliding-log\"", "`algorithm` has no effect with"),
        ("concurrency = 1\n^queue = true", "`queue` has no effect with `concurrency`"),
        ("concurrency = 1\n^time_zone = \"UTC\"", "`time_zone` has no effect with"),
        ("^algorithm = \"concurrency\"\nlimit = \"5 per 1m\"", "write `concurrency = 10`"),
        ("concurrency = 1\n^unit = \"tokens\"", "counts calls, not `tokens`"),
        ("concurrency = 1\n^on_expiry = \"return\"", "a slot is always freed"),
        ("concurrency = 1\n^on_expiry = \"keep\"", "write `charge` or `return`"),
        ("deny = true\n^on_expiry = \"charge\"", "the limit counts nothing"),
        ("rate = \"1/s\"\n^lease = \"1m\"", "`lease` has no effect without `concurrency`"),
        ("algorithm = \"sliding-log\"\nlimit = \"5 per 1m\"\n^lease = \"1m\"", "has no effect"),
        ("deny = true\n^lease = \"1m\"", "`lease` has no effect with `deny = true`"),
        ("^lease = \"1m\"", "write `concurrency = 10` as well"),
        (&format!("{inherits}\n^lease = \"1m\""), "write `concurrency = 10` as well"),
        (&format!("{inherits}\n^rate = \"1/s\""), "the limit is a concurrency limit"),
        (&format!("{inherits}\n^limit = \"1 per 1m\""), "the limit is a concurrency limit"),
        (&format!("concurrency = 1\n^{OVERRIDE}"), "no quota is set; write `concurrency = 10`"),
        (&format!("rate = \"1/s\"\n^unit = \"b\"\n{OVERRIDE}\nconcurrency = 1"), "counts calls"),
    ] {
        let text = file(lines);
        let line = text.lines().position(|line| line.starts_with('^')).map(|index| index + 1);
        let (at, message) = only_error(&text.replace('^', ""));
        assert!(message.contains(want), "{lines}: {message}");
        assert_eq!(at, line, "{lines}: {message}");
    }
}

#[test]
fn on_expiry_applies_to_a_limit_and_its_overrides_only() {
    let returning = "rate = \"1/s\"\non_expiry = \"return\"";
    let text = file(&format!("{returning}\n{OVERRIDE}\nrate = \"2/s\""));
    let plan = accepted(&format!("{text}[[limit]]\nname = \"b\"\nrate = \"1/s\"")).plan;
    let read: Vec<_> = plan.rules().iter().map(Rule::on_expiry).collect();
    assert_eq!(read, [OnExpiry::Return, OnExpiry::Return, OnExpiry::Charge]);
    let fingerprint = |lines: &str| accepted(&file(lines)).plan.fingerprint();
    let default = fingerprint("rate = \"1/s\"");
    assert_eq!(fingerprint("rate = \"1/s\"\non_expiry = \"charge\""), default);
    assert_ne!(fingerprint(returning), default);
}

#[test]
fn the_number_of_reservations_is_bounded_on_both_sides() {
    let with = |value: &str| format!("{ONE_LIMIT}[memory]\nreservations = {value}\n");
    assert_eq!(accepted(ONE_LIMIT).memory.reservations, DEFAULT_RESERVATIONS_MAX);
    assert_eq!(accepted(&with("1")).memory.reservations, 1);
    assert_eq!(accepted(&with("1_000_000")).memory.reservations, 1_000_000);
    for value in ["0", "1_000_001"] {
        let (_, message) = only_error(&with(value));
        assert!(message.ends_with("for `reservations`; write 1 to 1000000"), "{message}");
    }
}

#[test]
fn regions_divide_the_slots_and_keep_the_lease() {
    let share = |part: &str| format!("share = \"{part} of 3\"");
    let of = |part| quotas(&member(&share(part), "concurrency = 10\nlease = \"2m\"")).remove(0);
    assert_eq!(["1", "2", "3"].map(of), [slots(3, 120), slots(3, 120), slots(4, 120)]);
    assert_eq!(quotas(&member(&share("1"), "concurrency = 2\nshare = \"all\"")), [slots(2, 60)]);
    let (line, message) = only_error(&member(&share("1"), "concurrency = 2"));
    assert!(message.contains("rounds to zero; raise it to at least 3"), "{message}");
    assert_eq!(line, Some(3));
}

/// Slots return when their calls end, so a short lease is no sign of a fast refill.
#[test]
fn few_slots_and_a_short_lease_cause_no_warning() {
    let warnings = |lines: &str| accepted(&member("expect = 3", lines)).warnings;
    assert_eq!(warnings("concurrency = 1\nlease = \"10ms\""), [""; 0]);
}

#[test]
fn explains_slots_lease_and_memory() {
    let want = "\
limit `a` (line 2)
  allows        10 calls at a time, each with a lease of 2 min, per key
  algorithm     concurrency: a slot is free again when its reservation is settled or expires; \
                80 B for a bucket with all slots taken, in addition to its entry and the \
                reservations
  matches       every request
  key           one bucket for each `{key}`
  counts        one slot for each reservation; a plain check takes none
  proven:       on a single node, at most 10 slots taken at a time
";
    assert_eq!(explained(&file("concurrency = 10\nlease = \"2m\""), Some("a")), want);
}

#[test]
fn explains_on_expiry_where_it_returns_units() {
    let row = "  on expiry     returns the estimate of a reservation that was not settled\n";
    let lines = format!("rate = \"1/s\"\non_expiry = \"return\"\n{OVERRIDE}\nconcurrency = 1");
    assert_eq!(explained(&file(&lines), None).matches(row).count(), 1);
    assert!(!explained(ONE_LIMIT, None).contains("on expiry"));
}

#[test]
fn states_the_accuracy_of_a_cluster_in_slots() {
    use crate::attack_results::worst_found;

    let text = member("expect = 3", "concurrency = 1000");
    let linked = worst_found(3, |worst| worst.undisturbed.permille).undisturbed.permille;
    let faulty = worst_found(3, |worst| worst.disturbed.permille).disturbed.permille;
    let long = explained(&text, Some("a"));
    for want in [
        &format!("worst found:  {linked} slots ("),
        &format!("  {faulty} slots ("),
        ") above the limit while every node reached all others\n",
        "proven:       during a partition, the quotas of all groups sum to the limit,\n",
        "not proven:   a bound for the slots of a cluster\n",
        "the search used token buckets",
    ] {
        assert!(long.contains(want), "{want}: {long}");
    }
    assert!(!long.contains("burst") && !long.contains("rate x t"), "{long}");
    let open = explained(&text.replace("= 1000", "= 1000\nwhen_isolated = \"allow\""), Some("a"));
    assert!(open.contains("an isolated node allows everything"), "{open}");
    let alone = explained(&member("expect = 1", "concurrency = 1"), Some("a"));
    assert!(alone.contains("1 slot taken at a time, while it is the only one"), "{alone}");
}
