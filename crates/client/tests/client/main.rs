//! Tests both clients and the pacers against a node that answers, stalls, sends garbage or
//! disconnects.

mod asynchronous;
mod blocking;
mod fake_node;
mod local;
mod notices;
mod overload;
mod pacing;
mod reservations;
mod sharing;
mod silence;
mod tcp;
