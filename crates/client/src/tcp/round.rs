//! One round: look up the name, and race its addresses until one welcomes the client.
//!
//! A round blocks its thread, as the system's resolver and the reading of files do anyway.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::TcpConnection;
use super::keyring::Keyring;
use super::race::{Race, RoundFailure};
use crate::address::TcpAddress;
use crate::host::{HostAddresses, lookup_failure, next_turn};
use crate::{Credentials, Refusal};

/// After this time, a round goes on with the result of an earlier lookup.
const LOOKUP_WAIT_MAX: Duration = Duration::from_millis(400);

/// An entry of the client's list, with what one round leaves for the next.
#[derive(Debug)]
pub(super) struct RoundTarget {
    address: TcpAddress,
    credentials: Credentials,
    keyring: Mutex<Option<Keyring>>,
    known: Mutex<HostAddresses>,
    /// The latest lookup in the background. A hanging resolver occupies at most this one thread.
    lookup: Mutex<Option<thread::JoinHandle<()>>>,
}

impl RoundTarget {
    pub(super) fn new(address: TcpAddress, credentials: Credentials) -> Self {
        // If the files are unusable, each round tries them again and reports that.
        let keyring = Mutex::new(Keyring::load(&credentials, &address, None).ok());
        Self { address, credentials, keyring, known: Mutex::default(), lookup: Mutex::default() }
    }

    /// Runs a round, in which the address that the client has `left` goes last.
    pub(super) fn connect(
        self: &Arc<Self>,
        left: Option<SocketAddr>,
        follows_failure: bool,
    ) -> Result<TcpConnection, RoundFailure> {
        let last = self.keyring.lock().clone();
        let keyring = Keyring::load(&self.credentials, &self.address, last)
            .map_err(|_| RoundFailure::Refused(Refusal::Unusable))?;
        *self.keyring.lock() = Some(keyring.clone());
        self.refresh_addresses()?;
        let peers = self.known.lock().in_turn(next_turn(), left);
        Race::new(peers, keyring, follows_failure).run()
    }

    fn refresh_addresses(self: &Arc<Self>) -> io::Result<()> {
        if self.address.host.parse::<IpAddr>().is_ok() || self.known.lock().is_empty() {
            return self.look_up();
        }
        let mut lookup = self.lookup.lock();
        if lookup.as_ref().is_none_or(thread::JoinHandle::is_finished) {
            let (target, (sender, done)) = (Arc::clone(self), mpsc::sync_channel(1));
            let thread = thread::Builder::new().name("rlnode-lookup".into());
            // However this fails, the earlier result serves.
            *lookup = thread.spawn(move || drop(sender.send(target.look_up()))).ok();
            let _ = done.recv_timeout(LOOKUP_WAIT_MAX);
        }
        Ok(())
    }

    fn look_up(&self) -> io::Result<()> {
        let found = (self.address.host.as_str(), self.address.port).to_socket_addrs();
        self.known.lock().handle_lookup(found.map_err(lookup_failure))
    }
}
