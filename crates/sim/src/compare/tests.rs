//! Checks comparisons against exact values, and against models that share no code with the limiter.

use limiter::{Rate, Wait};

use super::*;
use crate::clock::{MS, SECOND};
use crate::exact::ExactBucket;

const MINUTE: u64 = 60 * SECOND;

fn setup(traffic: TrafficPattern, count: u64, period_ns: u64) -> ComparisonSetup {
    let parameters = ComparedParameters { rate: Rate { count, period_ns }, burst: count };
    ComparisonSetup { parameters, traffic, seed: 1, algorithms: SimAlgorithm::ALL.to_vec() }
}

fn measure_all(
    traffic: TrafficPattern,
    count: u64,
    period_ns: u64,
) -> Vec<(SimAlgorithm, AlgorithmMeasurements)> {
    let found = compare(&setup(traffic, count, period_ns)).unwrap();
    found.lanes.into_iter().map(|(algorithm, lane)| (algorithm, lane.unwrap())).collect()
}

#[test]
fn at_the_edge_of_a_window_the_fixed_window_lets_through_twice_its_limit() {
    let units = |measurements: &AlgorithmMeasurements| {
        (measurements.units, measurements.worst_two_seconds.units, measurements.worst_period.units)
    };
    let found: Vec<_> = measure_all(TrafficPattern::WindowEdge, 100, MINUTE)
        .iter()
        .map(|(algorithm, measurements)| (algorithm.as_str(), units(measurements)))
        .collect();
    assert_eq!(
        found,
        [
            // The refill of 1.99 s admits three calls of the second hundred.
            ("token-bucket", (103, 103, 103)),
            ("leaky-bucket", (103, 103, 103)),
            // Calls leave the queue 600 ms apart.
            ("leaky-queue", (103, 4, 100)),
            ("fixed-window", (200, 200, 200)),
            // Just over 600 ms into the window, 98 of the previous 100 units still count.
            ("sliding-window", (102, 102, 102)),
            ("sliding-log", (100, 100, 100)),
        ]
    );
}

#[test]
fn the_queue_spreads_a_burst_and_the_others_let_it_through_at_once() {
    // Half of a burst of 200 calls is admitted. The queue releases them 20 ms apart.
    for (algorithm, measurements) in measure_all(TrafficPattern::Burst, 100, 2 * SECOND) {
        let (fullest, longest_ms) =
            (measurements.worst_second.units, measurements.delays.longest_ns / MS);
        match algorithm {
            SimAlgorithm::LeakyQueue => {
                assert_eq!(fullest, 50);
                assert!((1_900..=2_000).contains(&longest_ms), "{longest_ms}");
            }
            SimAlgorithm::SlidingWindow | SimAlgorithm::SlidingLog | SimAlgorithm::FixedWindow => {
                assert_eq!((fullest, longest_ms), (100, 0), "{}", algorithm.as_str());
            }
            SimAlgorithm::TokenBucket | SimAlgorithm::LeakyBucket => {
                // The bucket refills one unit during the 20 ms of a burst.
                assert!((100..=101).contains(&fullest), "{fullest}");
                assert_eq!(longest_ms, 0);
            }
        }
    }
}

/// Counts the calls at `times` that a model of `algorithm` admits.
fn model(algorithm: SimAlgorithm, count: u64, period_ns: u64, times: &[u64]) -> u64 {
    let mut bucket = ExactBucket::new(count, Rate { count, period_ns });
    let mut admitted: Vec<u64> = Vec::new();
    for at_ns in times.iter().copied() {
        let since = |from_ns: u64| admitted.iter().filter(|it| **it >= from_ns).count() as u64;
        let begin_ns = at_ns - at_ns % period_ns;
        let fits = match algorithm {
            SimAlgorithm::TokenBucket | SimAlgorithm::LeakyBucket | SimAlgorithm::LeakyQueue => {
                bucket.try_spend(at_ns, 1)
            }
            SimAlgorithm::FixedWindow => since(begin_ns) < count,
            SimAlgorithm::SlidingLog => {
                let counts = |it: &&u64| **it + period_ns > at_ns;
                (admitted.iter().filter(counts).count() as u64) < count
            }
            SimAlgorithm::SlidingWindow => {
                let current = since(begin_ns);
                let previous = since(begin_ns.saturating_sub(period_ns)) - current;
                let previous = if begin_ns == 0 { 0 } else { previous };
                let rest_ms = (begin_ns + period_ns - at_ns).div_ceil(MS);
                let period_ms = period_ns / MS;
                previous * rest_ms / period_ms + current < count
            }
        };
        if fits {
            admitted.push(at_ns);
        }
    }
    admitted.len() as u64
}

#[test]
fn every_algorithm_matches_its_model() {
    for traffic in TrafficPattern::ALL {
        for (count, period_ns) in [(100, MINUTE), (7, SECOND), (1, 3_600 * SECOND)] {
            let setup = setup(traffic, count, period_ns);
            let arrivals = traffic.arrivals(&setup.parameters, setup.seed, 1).unwrap();
            let times: Vec<u64> = arrivals.iter().map(|arrival| arrival.at_ns).collect();
            let start_ns = start_unix_ns(period_ns);
            for algorithm in SimAlgorithm::ALL {
                let measurements = run(algorithm, &setup.parameters, start_ns, &arrivals).unwrap();
                let want = model(algorithm, count, period_ns, &times);
                let what = format!("{} {} {count}", traffic.name(), algorithm.as_str());
                assert_eq!(measurements.allowed, want, "{what}");
                assert_eq!(measurements.denied, times.len() as u64 - want, "{what}");
                let bound = match algorithm {
                    SimAlgorithm::SlidingLog => count,
                    SimAlgorithm::FixedWindow => 2 * count,
                    _ => 2 * count + 1,
                };
                assert!(measurements.worst_period.units <= bound, "{what}");
                assert!(
                    measurements.longest_wait < Wait::NEVER && measurements.never == 0,
                    "{what}"
                );
            }
        }
    }
}

#[test]
fn parameters_that_one_algorithm_rejects_do_not_stop_the_others() {
    let found = compare(&setup(TrafficPattern::WindowEdge, 10_001, SECOND)).unwrap();
    for (algorithm, lane) in found.lanes {
        match algorithm {
            SimAlgorithm::SlidingLog => {
                let why = lane.unwrap_err();
                assert!(why.contains("10000") || why.contains("10,000"), "{why}");
            }
            _ => assert!(lane.is_ok(), "{}", algorithm.as_str()),
        }
    }
}

#[test]
fn the_memory_of_a_key_is_that_of_its_state_and_little_more() {
    for (algorithm, measurements) in measure_all(TrafficPattern::WindowEdge, 100, MINUTE) {
        let bytes = measurements.memory.bytes_per_key();
        let state = match algorithm {
            SimAlgorithm::TokenBucket | SimAlgorithm::LeakyBucket | SimAlgorithm::LeakyQueue => 16,
            SimAlgorithm::FixedWindow | SimAlgorithm::SlidingWindow => 24,
            SimAlgorithm::SlidingLog => 800,
        };
        assert_eq!(measurements.memory.keys, 375, "{}", algorithm.as_str());
        assert!((state..state * 5).contains(&bytes), "{} {bytes}", algorithm.as_str());
    }
}

#[test]
fn the_same_setup_gives_the_same_answer() {
    let run = |seed| {
        let setup = ComparisonSetup { seed, ..setup(TrafficPattern::Poisson, 20, SECOND) };
        let found = compare(&setup).unwrap();
        let series =
            |lane: &Result<AlgorithmMeasurements, String>| lane.as_ref().unwrap().series.clone();
        found.lanes.iter().map(|(_, lane)| series(lane)).collect::<Vec<_>>()
    };
    assert_eq!(run(5), run(5));
    assert_ne!(run(5), run(6));
}
