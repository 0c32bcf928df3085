//! Finds the limits that would have spared the callers of a trace.
//!
//! A bucket's *peak* is the smallest limit under which it denies nothing. It depends only on the
//! bucket's own calls. So the replay notes what each call demands of each bucket, and a sort then
//! brings the demands of one bucket together. The memory thus does not grow with the callers.
//!
//! | file | purpose |
//! |---|---|
//! | `demands.rs` | notes the demands, and reads them back bucket by bucket |
//! | `peak.rs` | computes the peak of one bucket |
//! | `tally.rs` | sums up the peaks of one limit |
//! | `callers.rs` | looks up who the busiest callers are |
//! | `doubts.rs` | warns of a trace that cannot answer the question |
//! | `swarm.rs` | notices that one-time callers set the figures |
//! | `report.rs`, `text.rs`, `chart.rs` | show the result as JSON, text and SVG |

mod callers;
mod chart;
mod demands;
mod doubts;
mod peak;
mod report;
mod swarm;
mod tally;
#[cfg(test)]
mod tests;
mod text;

use std::io;

use compact::SortedMap;
use limiter::Plan;

pub use self::chart::suggestions_to_svg;
pub(super) use self::demands::Demands;
use self::peak::{CalendarWindows, Shape};
pub use self::report::Suggestions;
use self::tally::Tally;
pub(super) use self::text::write_suggestions;
use super::trace::{Masks, SortedCalls};

impl Demands {
    /// Judges the calls that it has seen, which are all those of `trace`.
    pub(in crate::compare) fn suggest(
        self,
        plan: &Plan,
        trace: &mut SortedCalls,
        masks: &Masks,
    ) -> io::Result<Suggestions> {
        let Self { coverage, listed_max, is_regional, .. } = self;
        let mut buckets = self.into_buckets(trace.progress)?;
        let mut windows = CalendarWindows::default();
        let mut tallies = SortedMap::new();
        let mut own_quotas = 0;
        while let Some(bucket) = buckets.next_bucket()? {
            let rule = plan.rule(bucket.rule_number).expect("a replay has no reload");
            let row = rule.customer_plan(bucket.hash);
            if row.is_some_and(|it| it.name.is_none() && !peak::is_alike(&it.quota, rule.quota())) {
                own_quotas += 1;
                continue;
            }
            let Some(shape) = Shape::of(row.map_or(rule.unlisted_quota(), |it| &it.quota)) else {
                continue;
            };
            let plan_name = row.and_then(|it| it.name.as_deref());
            let tally = tallies
                .entry((rule.at().limit, rule.at().override_index, plan_name))
                .or_insert_with(|| Tally::new(plan, rule, plan_name, shape, listed_max));
            tally.add(bucket, shape.peak(&bucket.demands, &mut windows));
        }
        drop(buckets);

        let tallies: Vec<_> = tallies.into_values().collect();
        let callers = callers::describe(&tallies, plan, trace, masks)?;
        let limits = tallies.iter().zip(callers).map(|(tally, callers)| {
            let warnings = doubts::of_limit(tally, &callers, coverage);
            tally.to_report(callers, warnings)
        });
        let notes = doubts::of_file(plan, &tallies, own_quotas, is_regional);
        Ok(Suggestions { limits: limits.collect(), notes })
    }
}
