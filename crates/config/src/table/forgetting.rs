//! `forget_after` and `forget_isolated_after`: their defaults, which follow from the rest of the file,
//! and the warning for times that do not suit the fleet.

use std::ops::RangeInclusive;
use std::time::Duration;

use limiter::{Plan, WhenIsolated};
use toml::Spanned;

use super::cluster::{ClusterConfig, parse_duration_in, read_duration};
use super::region::RegionPart;
use crate::syntax::error::Problems;
use crate::syntax::section::ConfigSection;
use crate::syntax::value::show_time;

/// A restart takes longer than the minimum, and an operator notices a lost member within a week.
const RANGE: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(7 * 24);
/// The default of `forget_after`. A dead host's part of each limit stays unused for this long.
const TAKEOVER: Duration = Duration::from_secs(10);
/// The same between regions, whose links fail more often than their hosts.
const REGION_TAKEOVER: Duration = Duration::from_secs(60);
/// The default of `forget_isolated_after`. Most cuts end sooner.
const ISOLATED_TAKEOVER: Duration = Duration::from_mins(5);

/// The two times as the file has them.
#[derive(Clone, Copy, Default)]
pub(crate) struct WrittenTimes {
    forget_after: Option<Duration>,
    isolated: Option<IsolatedTime>,
}

#[derive(Clone, Copy)]
enum IsolatedTime {
    After(Duration),
    Never,
}

impl WrittenTimes {
    pub(super) fn read(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Self {
        const NAME: &str = "forget_isolated_after";
        let forget_after = read_duration(section, "forget_after", RANGE, problems);
        let parse = |text: &str| match text {
            "never" => Ok(IsolatedTime::Never),
            _ => parse_duration_in(text, NAME, &RANGE)
                .map(IsolatedTime::After)
                .map_err(|why| format!("{why}, or `never`")),
        };
        let isolated = section.take_parsed(NAME, parse, problems).map(Spanned::into_inner);
        Self { forget_after, isolated }
    }

    /// Completes the cluster of `member` with these times, or the defaults for its peers and regions.
    pub(crate) fn apply(
        self,
        member: member::Settings,
        share: Option<RegionPart>,
        spans_regions: bool,
    ) -> ClusterConfig {
        let is_isolated_time_written = self.isolated.is_some();
        let mut cluster = ClusterConfig { member, share, spans_regions, is_isolated_time_written };
        let has_regions = cluster.spans_regions || !cluster.member.region.is_empty();
        let default = if has_regions { REGION_TAKEOVER } else { TAKEOVER };
        let forget_after = self.forget_after.unwrap_or(default);
        cluster.member.forget_after = forget_after;
        cluster.member.forget_isolated_after = match self.isolated {
            Some(IsolatedTime::After(time)) => Some(time),
            Some(IsolatedTime::Never) => None,
            // The survivor of a pair is isolated if the name of the other sorts first.
            None if is_pair(&cluster) => Some(forget_after),
            // A minority must not take the whole limit before the majority does.
            None => Some(ISOLATED_TAKEOVER.max(forget_after)),
        };
        cluster
    }
}

/// Keeps an isolated group from ever taking over if that would open a limit of `plan` that denies in
/// a cut, unless the file has a time for it.
pub(crate) fn for_limits(mut cluster: ClusterConfig, plan: &Plan) -> ClusterConfig {
    // Whether an exact limit has a leader depends only on its voters.
    let mut limits = plan.limits().iter().filter(|it| !it.is_exact());
    if !cluster.is_isolated_time_written
        && limits.any(|it| it.when_isolated() == WhenIsolated::Deny)
    {
        cluster.member.forget_isolated_after = None;
    }
    cluster
}

/// Warns of a pair with the times of a larger cluster, and of a larger one with those of a pair.
pub(crate) fn takeover_warning(cluster: &ClusterConfig) -> Option<String> {
    let isolated = cluster.member.forget_isolated_after?;
    let forget_after = cluster.member.forget_after;
    let show = |time: Duration| show_time(time.as_nanos(), 1);
    match cluster.expected_members()? {
        2 if is_pair(cluster) && isolated > forget_after => Some(format!(
            "if the host of this pair whose name sorts first dies, the other keeps half of each \
             limit, or follows `when_isolated`, for {}; drop `forget_isolated_after`, if a partition \
             that lasts longer than {} may admit twice the limit",
            show(isolated),
            show(forget_after),
        )),
        members @ 3.. if isolated <= TAKEOVER => Some(format!(
            "each of these {members} hosts takes the whole of every limit once it is cut off for \
             {}, which only a pair needs; drop `forget_isolated_after`",
            show(isolated),
        )),
        _ => None,
    }
}

/// `expect` alone does not show a pair: beside one DNS name, it is only the smallest size.
fn is_pair(cluster: &ClusterConfig) -> bool {
    cluster.member.peers.len() == 2 && cluster.expected_members() == Some(2)
}
