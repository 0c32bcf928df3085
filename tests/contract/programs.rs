//! Programs that users wrote against the crates of a release. They stand here as they were
//! written: a program that does not compile any more is a broken promise, also where the change is small.

mod client_addresses;
mod client_asynchronous;
mod client_blocking;
mod client_credentials;
mod client_pacers;
mod client_reservations;
mod client_silence;
mod client_units;
mod client_words;
mod limiter_algorithms;
mod limiter_conditions;
mod limiter_customers;
mod limiter_in_process;
mod limiter_lockouts;
mod limiter_overdrafts;
mod limiter_reservations;
mod member_in_process;
mod member_paused;
mod member_reservations;
mod member_status;
mod member_waits;
mod tower_layer;
mod tower_mock;
mod tower_outcome;

use testkit::Node;

use crate::node::start;

/// The file of the node that the programs ask.
const FILE: &str = r#"
{listen}
[access]
anonymous = ["check", "refund", "read"]

[[limit]]
name = "per-key"
rate = "100/h"

[[limit]]
name = "uploads"
endpoint = "PUT /files"
unit = "bytes"
rate = "1000/h"

[[limit]]
name = "quick"
endpoint = "POST /quick"
rate = "20/s"
burst = 1

[[limit]]
name = "closed"
endpoint = "POST /closed"
deny = true

[[limit]]
name = "partner"
endpoint = "POST /webhook"
algorithm = "leaky-bucket"
rate = "100/s"
burst = 100
queue = true
"#;

/// A node for one program.
#[track_caller]
fn node() -> Node {
    start(FILE)
}
