//! A proxy that treats a client's first connection as the old process of a restart may.
//!
//! A real restart meets a handshake only by chance.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

/// What happens to the first connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Interruption {
    /// It closes after the client's first bytes were read.
    Close,
    /// It closes with those bytes unread.
    Reset,
    /// A goaway comes in the same packet as the welcome. This needs a node without TLS.
    Goaway,
}

impl Interruption {
    /// Starts a proxy to `node` for two connections, and returns its address.
    pub(super) fn before(self, node: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        // The client notices any error.
        thread::spawn(move || {
            self.apply(listener.accept()?.0, node)?;
            let (client, node) = (listener.accept()?.0, TcpStream::connect(node)?);
            forward(&client, &node).and(forward(&node, &client))
        });
        address
    }

    fn apply(self, mut client: TcpStream, node: SocketAddr) -> io::Result<()> {
        match self {
            Self::Close => client.read(&mut [0; 4_096]).map(drop),
            Self::Reset => client.peek(&mut [0]).map(drop),
            Self::Goaway => {
                let mut node = TcpStream::connect(node)?;
                forward(&client, &node)?;
                let mut frames = vec![0; wire::HEADER_BYTES];
                node.read_exact(&mut frames)?;
                wire::write_goaway(&mut frames);
                client.write_all(&frames)?;
                forward(&node, &client)
            }
        }
    }
}

/// Copies in the background, until `from` ends.
pub(super) fn forward(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let (mut from, mut to) = (from.try_clone()?, to.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
    Ok(())
}
