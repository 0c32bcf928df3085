//! Client connections between two requests, on their way from one set of listeners to the next.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, mpsc};

use super::redis_session::SavedSession;
use crate::node::labels::{ListenerAddress, ListenerKind};

/// A connection on which every request so far has its answer.
#[derive(Debug)]
pub struct ParkedConnection {
    /// The listener that has accepted it.
    pub listener: ListenerKind,
    /// Its socket.
    pub socket: OwnedFd,
    /// What its protocol needs to continue.
    pub state: ConnectionState,
}

impl ParkedConnection {
    /// Returns `None`, which closes the connection, if its socket could not leave the runtime.
    pub(super) fn new(
        listener: ListenerKind,
        socket: io::Result<impl Into<OwnedFd>>,
        state: ConnectionState,
    ) -> Option<Self> {
        Some(Self { listener, socket: socket.ok()?.into(), state })
    }
}

/// What a listener knows about a connection. The default is that of a new one.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ConnectionState {
    /// The received bytes of an incomplete request.
    pub(crate) input: Vec<u8>,
    pub(crate) redis: Option<SavedSession>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_stranger: bool,
}

/// The queues between the listeners and the daemon. The listeners' limit of connections bounds them.
#[derive(Debug)]
pub struct Transfers {
    /// From the listeners that hand over.
    parked: Queue,
    /// To the listeners, by their kind and by whether they serve a unix socket. `None` means that
    /// the node has no such listener.
    adopted: [[Option<Queue>; 2]; ListenerKind::ALL.len()],
}

impl Transfers {
    /// Prepares the handover of connections for these `listeners`.
    pub fn new(listeners: &[ListenerAddress]) -> Self {
        let mut adopted: [[_; 2]; ListenerKind::ALL.len()] = Default::default();
        for at in listeners.iter().filter(|it| !it.has_tls) {
            let is_unix = at.address.parse::<SocketAddr>().is_err();
            adopted[at.listener as usize][usize::from(is_unix)] = Some(Queue::new());
        }
        Self { parked: Queue::new(), adopted }
    }

    /// Takes a connection from a listener that hands over.
    pub(super) fn park(&self, connection: ParkedConnection) {
        self.parked.push(connection);
    }

    /// Waits for a parked connection. This method is cancel safe.
    pub(crate) async fn next_parked(&self) -> ParkedConnection {
        self.parked.next().await
    }

    /// Returns a parked connection, if one is there.
    pub(crate) async fn try_parked(&self) -> Option<ParkedConnection> {
        self.parked.receiver.lock().await.try_recv().ok()
    }

    /// Gives `connection` to a listener of its kind, or closes it if the node has none.
    pub fn adopt(&self, connection: ParkedConnection) {
        let address = socket2::SockRef::from(&connection.socket).local_addr();
        let is_unix = address.is_ok_and(|address| address.is_unix());
        if let Some(queue) = &self.adopted[connection.listener as usize][usize::from(is_unix)] {
            queue.push(connection);
        }
    }

    /// Waits for a connection that a listener must adopt. This method is cancel safe.
    pub(super) async fn next_adopted(
        &self,
        listener: ListenerKind,
        is_unix: bool,
    ) -> ParkedConnection {
        match &self.adopted[listener as usize][usize::from(is_unix)] {
            Some(queue) => queue.next().await,
            None => std::future::pending().await,
        }
    }
}

#[derive(Debug)]
struct Queue {
    sender: mpsc::UnboundedSender<ParkedConnection>,
    receiver: Mutex<mpsc::UnboundedReceiver<ParkedConnection>>,
}

impl Queue {
    fn new() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        Self { sender, receiver: Mutex::new(receiver) }
    }

    fn push(&self, connection: ParkedConnection) {
        self.sender.send(connection).expect("the queue keeps its receiver");
    }

    async fn next(&self) -> ParkedConnection {
        self.receiver.lock().await.recv().await.expect("the queue keeps its sender")
    }
}
