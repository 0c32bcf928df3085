//! Runs a trace through several algorithms, call by call.

use std::io;

use sim::compare::{
    AlgorithmComparison, AlgorithmRun, ComparedCall, ComparedParameters, SimAlgorithm,
};

use super::trace::SortedCalls;

/// The initial bin width of a series. Most logs have a resolution of one second.
const BIN_NS: u64 = 1_000_000_000;

/// Runs `trace` through each algorithm, on one exact node that starts at the first call.
///
/// # Errors
/// Fails if the trace is unreadable or contains no valid call.
pub fn run_trace(
    trace: &mut SortedCalls,
    parameters: &ComparedParameters,
    algorithms: &[SimAlgorithm],
) -> io::Result<AlgorithmComparison> {
    let first = trace.first_call()?;
    let start_unix_ns = first.unix_ns;
    let lane = |algorithm: &SimAlgorithm| {
        (*algorithm, AlgorithmRun::new(*algorithm, parameters, start_unix_ns, BIN_NS))
    };
    let mut lanes: Vec<_> = algorithms.iter().map(lane).collect();
    let (mut calls, mut last_unix_ns) = (0, start_unix_ns);
    let mut next = Some(first);
    while let Some(call) = next {
        let request = ComparedCall { unix_ns: call.unix_ns, key: &call.key, cost: call.cost };
        for lane in lanes.iter_mut().filter_map(|(_, lane)| lane.as_mut().ok()) {
            // The trace reader keeps keys within the limiter's bounds.
            lane.handle_call(&request).map_err(io::Error::other)?;
        }
        calls += 1;
        last_unix_ns = call.unix_ns;
        next = trace.next_call()?;
    }
    let lanes =
        lanes.into_iter().map(|(algorithm, lane)| (algorithm, lane.map(AlgorithmRun::finish)));
    let duration_ns = last_unix_ns - start_unix_ns;
    Ok(AlgorithmComparison { start_unix_ns, duration_ns, calls, lanes: lanes.collect() })
}

#[cfg(test)]
mod tests {
    use limiter::Rate;

    use super::*;
    use crate::compare::trace::calls_of;

    const PARAMETERS: ComparedParameters =
        ComparedParameters { rate: Rate { count: 2, period_ns: 10_000_000_000 }, burst: 2 };

    fn run(text: &str) -> io::Result<AlgorithmComparison> {
        run_trace(&mut calls_of(text), &PARAMETERS, &[SimAlgorithm::TokenBucket])
    }

    #[test]
    fn a_trace_is_decided_in_the_order_of_time_and_by_key() {
        let found = run("100,a\n100,a\n104.9,a\n105,a\n105,b\n103,b\n").expect("calls");
        let judgement = found.lanes[0].1.as_ref().expect("a bucket");
        // Key `a` makes two calls at once, one 100 ms too early, and one on time.
        assert_eq!((judgement.allowed, judgement.denied), (5, 1));
        assert_eq!((found.calls, found.duration_ns), (6, 5_000_000_000));
        assert_eq!(judgement.worst_period.units, 3);
        assert_eq!(judgement.longest_denial_ns, 100_000_000);
    }

    #[test]
    fn a_trace_without_calls_says_why() {
        assert_eq!(run("").expect_err("nothing").to_string(), "it contains no calls");
    }
}
