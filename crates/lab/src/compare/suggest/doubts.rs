//! Says what a trace cannot tell. A plausible figure from the wrong log is worse than none.

use compact::SortedSet;
use config::display::{count, duration_ms};
use limiter::Plan;
use limiter::internals::{CountedEvent, LOG_MAX, Rule};

use super::demands::Bucket;
use super::peak::{Kind, Shape};
use super::report::CallerReport;
use super::swarm::Swarm;
use super::tally::Tally;
use crate::compare::text::period;
use crate::compare::trace::{NO_KEY, listed};
use crate::number::grouped;

const MS: u64 = 1_000_000;
/// The units to which logs round their times, from a day to a nanosecond.
const RESOLUTIONS_NS: [u64; 7] =
    [86_400_000 * MS, 3_600_000 * MS, 60_000 * MS, 1_000 * MS, MS, 1_000, 1];
/// With fewer distinct times in a period, rounding can move a peak by more than a tenth.
const TIMES_PER_PERIOD_MIN: u128 = 10;
/// With fewer callers, 99 % of them are all of them. Few sites have as many proxies.
const FEW_CALLERS: u64 = 100;
/// One person or program rarely has this many user agents.
const AGENTS_OF_A_CROWD: u32 = 8;
/// So few public addresses with so many calls suggest proxies, even in a log without user agents.
const BALANCERS_MAX: u64 = 16;
const BALANCED_CALLS_MIN: u64 = 1_000;
/// A balancer's health checks have no more pairs of an endpoint and a user agent.
const HEALTH_CHECK_KINDS_MAX: u32 = 2;
const SMALL_BURST: &str = "with so small a burst, one page load can need more than a scraper; each \
                           figure needs both its `rate` and its `burst`, and a replay without \
                           `burst` ranks the callers by their rate";

/// The time that a trace covers, and how finely.
#[derive(Clone, Copy)]
pub(super) struct Coverage {
    pub(super) from_unix_ns: u64,
    until_unix_ns: u64,
    /// The index of the first of [`RESOLUTIONS_NS`] that divides all times.
    resolution: usize,
}

impl Coverage {
    pub(super) fn new(from_unix_ns: u64) -> Self {
        Self { from_unix_ns, until_unix_ns: from_unix_ns, resolution: 0 }
    }

    pub(super) fn handle_time(&mut self, unix_ns: u64) {
        self.until_unix_ns = unix_ns;
        while !unix_ns.is_multiple_of(RESOLUTIONS_NS[self.resolution]) {
            self.resolution += 1;
        }
    }
}

/// Counts the calls of a limit whose addresses may be those of proxies.
#[derive(Default)]
pub(super) struct ProxySigns {
    calls: u64,
    keyed_by_address: u64,
    internal: u64,
    of_crowds: u64,
    trusted: u64,
    /// The part of `trusted` that is too varied for health checks.
    trusted_and_varied: u64,
    /// The callers, not the calls, that have a trusted address.
    trusted_callers: u64,
}

impl ProxySigns {
    pub(super) fn add(&mut self, bucket: &Bucket) {
        self.calls += bucket.calls;
        self.keyed_by_address += bucket.keyed_by_address;
        self.internal += bucket.internal;
        if bucket.agent_bits.count_ones() >= AGENTS_OF_A_CROWD {
            self.of_crowds += bucket.calls;
        }
        self.trusted += bucket.trusted;
        self.trusted_callers += u64::from(bucket.trusted > 0);
        if bucket.trusted_bits.count_ones() > HEALTH_CHECK_KINDS_MAX {
            self.trusted_and_varied += bucket.trusted;
        }
    }

    /// The calls that trusted proxies seem to have passed on for others.
    fn relayed(&self) -> u64 {
        // A CDN has so many addresses that each may show only a few requests.
        if self.trusted_callers > BALANCERS_MAX { self.trusted } else { self.trusted_and_varied }
    }

    fn are_nearly_all(&self, calls: u64) -> bool {
        calls * 10 >= self.calls * 9
    }
}

pub(super) fn of_limit(
    tally: &Tally<'_>,
    busiest: &[CallerReport],
    coverage: Coverage,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if counts_by_address(tally) {
        // The addresses of proxies say nothing about a swarm.
        warnings.extend(of_proxies(tally).or_else(|| of_swarm(tally)));
    }
    warnings.extend(of_length(tally.shape, coverage));
    warnings.extend(of_resolution(tally.shape, coverage));
    if !tally.is_shared() && tally.callers < FEW_CALLERS {
        warnings
            .push(format!("below {FEW_CALLERS} callers, the busiest one sets all three figures"));
    }
    if busiest.iter().any(|it| it.key == NO_KEY) {
        warnings.push(format!(
            "the caller `{NO_KEY}` stands for all who have no key and no address; name its field with `--address`"
        ));
    }
    if tally.shape.burst_at(tally.shape.configured) < tally.shape.configured {
        warnings.push(SMALL_BURST.into());
    }
    if matches!(tally.shape.kind, Kind::Log { .. }) && tally.sparing(1_000) > LOG_MAX {
        let most = grouped(LOG_MAX);
        warnings.push(format!(
            "a `sliding-log` holds {most} at most; above that, use a `sliding-window`"
        ));
    }
    warnings
}

fn counts_by_address(tally: &Tally<'_>) -> bool {
    let signs = &tally.proxy_signs;
    let key = tally.limit.key();
    key.contains("{ip}") || key.contains("{key}") && signs.are_nearly_all(signs.keyed_by_address)
}

fn of_proxies(tally: &Tally<'_>) -> Option<String> {
    let signs = &tally.proxy_signs;
    if signs.relayed() * 10 >= signs.calls {
        return Some(format!(
            "{} % of the calls count under addresses in `trusted_proxies`, and not under their \
             callers; log the caller's address, or `X-Forwarded-For`",
            signs.relayed() * 100 / signs.calls
        ));
    }
    let origin = if tally.callers < FEW_CALLERS && signs.are_nearly_all(signs.internal) {
        "a few private or trusted addresses"
    } else if tally.rule.ipv4_prefix() == 32 && signs.are_nearly_all(signs.of_crowds) {
        "addresses with many user agents each"
    } else if tally.callers <= BALANCERS_MAX && signs.calls >= BALANCED_CALLS_MIN {
        "a handful of addresses"
    } else {
        return None;
    };
    Some(format!(
        "nearly all calls come from {origin}, which may be proxies; log the caller's address, \
         or name its field, as in `--address x_forwarded_for`"
    ))
}

fn of_swarm(tally: &Tally<'_>) -> Option<String> {
    // Most honest callers fail a login only once or twice, so they should set that figure.
    if tally.rule.counted_event().is_some() {
        return None;
    }
    let figure = tally.sparing(990);
    let Swarm { percent, regulars, calls_above, hits } = tally.swarm_signs.find(figure)?;
    Some(format!(
        "{percent} % of the callers made one or two calls, so {} hits {} of the {} who made more \
         than {}; choose the rate by the listed callers, and stop a swarm of addresses with a \
         shared limit, as in the cookbook's \"A site under AI crawlers\"",
        tally.shape.describe(figure),
        grouped(hits),
        grouped(regulars),
        grouped(calls_above)
    ))
}

fn of_length(shape: Shape<'_>, coverage: Coverage) -> Option<String> {
    let period_ns = shape.period_ns(coverage.from_unix_ns);
    let length_ns = coverage.until_unix_ns - coverage.from_unix_ns;
    // Only two periods are sure to contain a whole window.
    if length_ns / 2 >= period_ns {
        return None;
    }
    Some(format!(
        "the log is too short: it covers {}, so callers may need more; replay at least two \
         periods of {}",
        duration_ms(length_ns / MS),
        period(period_ns)
    ))
}

fn of_resolution(shape: Shape<'_>, coverage: Coverage) -> Option<String> {
    let resolution_ns = RESOLUTIONS_NS[coverage.resolution];
    let period_ns = shape.period_ns(coverage.from_unix_ns);
    // Rounding moves no call into another fixed window.
    let is_fixed = matches!(shape.kind, Kind::Fixed { .. } | Kind::Calendar(_));
    if is_fixed && period_ns.is_multiple_of(resolution_ns) {
        return None;
    }
    // A small burst forgets a call long before the period is over.
    let burst = u128::from(shape.burst_at(shape.configured));
    let memory_ns = u128::from(period_ns) * burst / u128::from(shape.configured);
    if memory_ns >= TIMES_PER_PERIOD_MIN * u128::from(resolution_ns) {
        return None;
    }
    Some(format!(
        "the log is too coarse: its times are rounded to {}, so the peaks may be too high or too low; \
         log finer times, such as nginx's `$msec`",
        period(resolution_ns)
    ))
}

/// `own_quotas` is the number of customers who were left out for having one.
pub(super) fn of_file(
    plan: &Plan,
    tallies: &[Tally<'_>],
    own_quotas: usize,
    is_regional: bool,
) -> Vec<String> {
    let judged: SortedSet<_> = tallies.iter().map(|it| it.rule.rule_number()).collect();
    let with_period = plan.rules().iter().filter(|it| Shape::of(it.quota()).is_some());
    let (dependent, idle): (Vec<&Rule>, _) = with_period
        .filter(|it| !judged.contains(&it.rule_number()))
        .partition(|it| matches!(it.counted_event(), Some(CountedEvent::Refusal { .. })));
    let mut notes = Vec::new();
    for (rules, why) in
        [(idle, "nothing was counted"), (dependent, "refusals depend on another limit")]
    {
        let names: Vec<_> = rules.iter().map(|it| it.label()).collect();
        if !names.is_empty() {
            notes.push(format!("no suggestion for {}: {why}", listed(&names)));
        }
    }
    if own_quotas > 0 {
        notes.push(format!("left out: {} with a quota but no plan", count(own_quotas, "customer")));
    }
    if is_regional {
        notes.push(
            "the figures are this cluster's `share`, but the file has the whole limits".into(),
        );
    }
    notes
}
