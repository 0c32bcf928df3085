//! The cluster whose replication `scripts/replication-cost` counts: one member of three gets the
//! checks, and the others receive its deltas.
//!
//! `frames` runs the state machines on virtual time, and `calls` runs real members. Both print their
//! outcome as TOML.

#![expect(clippy::print_stdout, reason = "the script reads the output")]

mod calls;
mod frames;
mod load;

use load_test::error::BenchError;

fn main() -> Result<(), BenchError> {
    let outcome = match std::env::args().nth(1).as_deref() {
        Some("frames") => frames::run()?,
        Some("calls") => calls::run()?,
        _ => return Err(BenchError::new("the argument must be `frames` or `calls`")),
    };
    for (name, number) in outcome {
        println!("{name} = {number}");
    }
    Ok(())
}
