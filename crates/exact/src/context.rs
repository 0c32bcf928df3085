//! What all parts of one node share.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use wire::exact::{ExactMessage, write_message};

use crate::host::{Host, Settings};
use crate::roster::Roster;

pub(crate) const LOG_TARGET: &str = "rlnode::exact";
/// A node sends itself only its beacons, its takes in flight, and their answers.
const OWN_MESSAGES_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) node: Arc<str>,
    /// The cluster's `failure_timeout`. All other times are parts of it.
    failure_timeout: Duration,
    pub(crate) settings: watch::Sender<Settings>,
    pub(crate) roster: Mutex<Roster>,
    own_messages: mpsc::Sender<ExactMessage>,
}

impl Context {
    /// Also returns the queue of the messages that the node sends itself.
    pub(crate) fn new(
        host: Arc<dyn Host>,
        node: &str,
        failure_timeout: Duration,
        settings: Settings,
    ) -> (Self, mpsc::Receiver<ExactMessage>) {
        let (own_messages, received) = mpsc::channel(OWN_MESSAGES_MAX);
        let roster = Mutex::new(Roster::new(host.now_ns(), to_ns(failure_timeout)));
        let (node, settings) = (node.into(), watch::Sender::new(settings));
        (Self { host, node, failure_timeout, settings, roster, own_messages }, received)
    }

    /// `count` tenths of the failure timeout, which are 50 ms each by default.
    pub(crate) fn ticks(&self, count: u32) -> Duration {
        self.failure_timeout / 10 * count
    }

    pub(crate) fn ticks_ns(&self, count: u32) -> u64 {
        to_ns(self.ticks(count))
    }

    /// `false` means that `message` certainly does not arrive.
    pub(crate) fn send(&self, to: &str, message: ExactMessage) -> bool {
        if *self.node == *to {
            return self.own_messages.try_send(message).is_ok();
        }
        self.host.send(to, &encode(&message))
    }
}

pub(crate) fn encode(message: &ExactMessage) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    write_message(&mut bytes, message);
    bytes
}

fn to_ns(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("a failure timeout is a few seconds")
}
