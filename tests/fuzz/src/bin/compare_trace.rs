//! The trace reader of `rlnode compare` terminates on any input. It yields requests in time order
//! and within the limiter's bounds.
#![no_main]

use lab::compare::trace::{TraceOptions, TraceReader};
use limiter::internals::{ENDPOINT_BYTES_MAX, KEY_BYTES_MAX};
use rlnode_fuzz::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let options =
        TraceOptions { needs_endpoints: true, is_forced: true, ..TraceOptions::default() };
    let mut reader = TraceReader::new(options);
    if reader.read("input", bytes).is_err() {
        return;
    }
    let (mut calls, report) = reader.finish().expect("sorting succeeds");
    let mut last_ns = 0;
    while let Some(call) = calls.next_call().expect("sorting succeeds") {
        assert!(call.unix_ns >= last_ns);
        assert!((1..=KEY_BYTES_MAX).contains(&call.key.len()));
        assert!(call.endpoint.len() <= ENDPOINT_BYTES_MAX);
        last_ns = call.unix_ns;
    }
    assert!(report.unreadable <= report.lines);
});
