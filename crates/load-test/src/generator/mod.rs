//! The load generator: one thread that sends requests over many connections and reads the replies.
//!
//! A [`Load`] decides what to send and when, and what a reply means. The generator owns the sockets
//! and the waiting. If only a reply on its one connection can wake it, it blocks in `recv`, which
//! has the least overhead. Otherwise it waits in epoll.

mod connection;
mod socket;
mod waiter;

use self::connection::Connection;
pub use self::connection::{Outages, Pending, REPLY_TIMEOUT, SentRequest};
pub use self::socket::ServerAddress;
use self::waiter::Waiter;
use crate::clock::{self, NS_PER_MS, NS_PER_S};
use crate::error::BenchError;

/// A load that follows a schedule sends at most this many requests in a row, so that a burst does
/// not delay the receipt of replies.
pub const SENDS_IN_A_ROW: usize = 8;
/// The longest wait in epoll. A load can thus notice a lost request or a stop.
const WAIT_NS_MAX: u64 = 100 * NS_PER_MS;
/// How long to wait for replies after the last request. A node defers a check for at most a second.
const LINGER_NS: u64 = 3 * NS_PER_S / 2;

/// The requests of a run, and the receiver of their replies.
pub trait Load {
    /// Sends the requests that are due at `now_ns`, and says when to ask again.
    ///
    /// # Errors
    /// Fails if a connection fails, or a request cannot be written.
    fn send_due(&mut self, now_ns: u64, generator: &mut Generator) -> Result<Wake, BenchError>;

    /// Reads the reply at the start of `bytes`, and takes its request from `pending`. Returns the
    /// length of the reply, or `None` if it is incomplete.
    ///
    /// # Errors
    /// Says why the reply is invalid.
    fn read_reply(
        &mut self,
        now_ns: u64,
        bytes: &[u8],
        pending: &mut Pending,
    ) -> Result<Option<usize>, String>;
}

/// When a load wants to send again. A reply always wakes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// At this time of the monotonic clock, in nanoseconds.
    At(u64),
    /// Only after a reply.
    AfterReply,
    /// Never: the run is over.
    Never,
}

/// Connections to servers, which a load addresses by index.
#[derive(Debug)]
pub struct Generator {
    connections: Vec<Connection>,
    /// Absent until the first wait in epoll, because its registration slows down a blocking `recv`.
    waiter: Option<Waiter>,
    /// The connections that the last wait has served.
    served: Vec<usize>,
    /// The connections that may have output.
    written: Vec<usize>,
    last_sent_ns: u64,
}

impl Generator {
    /// Opens one connection to each of `addresses`.
    ///
    /// # Errors
    /// Fails if a server does not accept its connection.
    pub fn open<'a>(
        addresses: impl IntoIterator<Item = &'a ServerAddress>,
        outages: Outages,
    ) -> Result<Self, BenchError> {
        let connections = addresses.into_iter().map(|address| Connection::open(address, outages));
        Ok(Self {
            connections: connections.collect::<Result<_, _>>()?,
            waiter: None,
            served: Vec::new(),
            written: Vec::new(),
            last_sent_ns: 0,
        })
    }

    /// Runs `load` to its end.
    ///
    /// # Errors
    /// Fails if a connection fails or delivers an invalid reply.
    pub fn run(&mut self, load: &mut impl Load) -> Result<(), BenchError> {
        self.served = (0..self.connections.len()).collect();
        loop {
            let due_ns = match load.send_due(clock::now_ns(), self)? {
                Wake::At(due_ns) => Some(due_ns),
                Wake::AfterReply => None,
                Wake::Never => return Ok(()),
            };
            self.written.iter().try_for_each(|&index| self.connections[index].flush())?;
            match (self.connections.as_mut_slice(), due_ns) {
                ([only], None) if !only.has_unsent() => {
                    only.receive_blocking(load)?;
                    self.written.clear();
                    self.served.splice(.., [0]);
                }
                _ => self.wait(due_ns, load)?,
            }
        }
    }

    /// Waits in epoll until a socket is ready or `due_ns` has come, and serves the ready sockets.
    fn wait(&mut self, due_ns: Option<u64>, load: &mut impl Load) -> Result<(), BenchError> {
        let waiter = match &mut self.waiter {
            Some(waiter) => waiter,
            none => none.insert(Waiter::new(&self.connections)?),
        };
        for index in self.written.drain(..) {
            waiter.update_interest(index, &self.connections[index])?;
        }
        waiter.set_timer(due_ns)?;
        waiter.wait(WAIT_NS_MAX, &mut self.served)?;
        for &index in &self.served {
            let connection = &mut self.connections[index];
            connection.flush()?;
            waiter.update_interest(index, connection)?;
            connection.receive_ready(load)?;
        }
        Ok(())
    }

    /// Sends the request that `write` appends, and returns the time just before. `write` gets the
    /// request's id, which counts from 1 on each connection. The reply brings `tag` back.
    ///
    /// # Errors
    /// Fails if the connection or `write` fails.
    pub fn send(
        &mut self,
        connection: usize,
        tag: u64,
        write: impl FnOnce(u64, &mut Vec<u8>) -> Result<(), BenchError>,
    ) -> Result<u64, BenchError> {
        self.last_sent_ns = self.connections[connection].send(tag, write)?;
        if self.written.last() != Some(&connection) {
            self.written.push(connection);
        }
        Ok(self.last_sent_ns)
    }

    /// Whether a connection takes another request, with at most `window` in flight.
    pub fn has_room(&self, connection: usize, window: usize) -> bool {
        self.connections[connection].has_room(window)
    }

    /// The connections that may have gained room since the load last sent.
    pub fn served(&self) -> &[usize] {
        &self.served
    }

    /// Whether no request is in flight.
    pub fn is_idle(&self) -> bool {
        self.connections.iter().all(Connection::is_idle)
    }

    /// The wake of a load that has sent everything: it waits a little for the last replies.
    pub fn linger(&self, now_ns: u64) -> Wake {
        let end_ns = self.last_sent_ns + LINGER_NS;
        if self.is_idle() || now_ns >= end_ns { Wake::Never } else { Wake::At(end_ns) }
    }

    /// Gives up the requests that are older than [`REPLY_TIMEOUT`], and returns their number.
    ///
    /// # Errors
    /// Fails if one was sent over a reliable socket.
    pub fn expire(&mut self, now_ns: u64) -> Result<u64, BenchError> {
        let mut lost = 0;
        for (index, connection) in self.connections.iter_mut().enumerate() {
            let expired = connection.expire(now_ns)?;
            if expired > 0 && !self.served.contains(&index) {
                self.served.push(index);
            }
            lost += expired;
        }
        Ok(lost)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::UdpSocket;
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::convert::to_ns;
    use crate::process::Folder;

    /// Sends nothing. A reply is one byte: the id of its request.
    #[derive(Default)]
    struct Listening {
        replies_wanted: usize,
        tags: Vec<Option<u64>>,
    }

    impl Load for Listening {
        fn send_due(&mut self, _: u64, _: &mut Generator) -> Result<Wake, BenchError> {
            Ok(if self.tags.len() < self.replies_wanted { Wake::AfterReply } else { Wake::Never })
        }

        fn read_reply(
            &mut self,
            _: u64,
            bytes: &[u8],
            pending: &mut Pending,
        ) -> Result<Option<usize>, String> {
            if bytes[0] == 0 {
                return Err("garbage".into());
            }
            self.tags.push(pending.take(Some(bytes[0].into()))?.map(|request| request.tag));
            Ok(Some(1))
        }
    }

    fn send(generator: &mut Generator, tag: u64) -> Result<u64, BenchError> {
        generator.send(0, tag, |id, out| {
            out.extend(id.to_le_bytes());
            Ok(())
        })
    }

    fn tags(generator: &mut Generator, replies: usize) -> Result<Vec<Option<u64>>, BenchError> {
        let mut load = Listening { replies_wanted: replies, ..Listening::default() };
        generator.run(&mut load).map(|()| load.tags)
    }

    fn over_udp(outages: Outages) -> (UdpSocket, Generator) {
        let server = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        let address = ServerAddress::Udp(server.local_addr().unwrap());
        (server, Generator::open([&address], outages).unwrap())
    }

    #[test]
    fn an_expired_datagram_is_lost_and_its_late_reply_has_no_request() {
        let (server, mut generator) = over_udp(Outages::Fail);
        let expires_ns = send(&mut generator, 7).unwrap() + to_ns(REPLY_TIMEOUT);
        assert!(!generator.has_room(0, 1));
        assert_eq!(generator.expire(expires_ns - 1).unwrap(), 0);
        assert_eq!(generator.expire(expires_ns).unwrap(), 1);
        assert!(generator.is_idle() && generator.has_room(0, 1));
        server.send_to(&[1], server.recv_from(&mut [0; 8]).unwrap().1).unwrap();
        assert_eq!(tags(&mut generator, 1).unwrap(), [None]);
    }

    #[test]
    fn replies_find_their_requests_in_any_order_and_past_stray_datagrams() {
        let (server, mut generator) = over_udp(Outages::Tolerate);
        for tag in [10, 20, 30] {
            send(&mut generator, tag).unwrap();
        }
        let client = server.recv_from(&mut [0; 8]).unwrap().1;
        for reply in [3, 0, 1, 3] {
            server.send_to(&[reply], client).unwrap();
        }
        assert_eq!(tags(&mut generator, 3).unwrap(), [Some(30), Some(10), None]);
    }

    #[test]
    fn a_closed_port_fails_the_run_unless_outages_are_tolerated() {
        for outages in [Outages::Fail, Outages::Tolerate] {
            let (_, mut generator) = over_udp(outages);
            let sent = (0..3).try_for_each(|tag| send(&mut generator, tag).map(drop));
            assert_eq!(sent.is_ok(), outages == Outages::Tolerate);
        }
    }

    #[test]
    fn a_stream_must_answer_every_request_and_nothing_else() {
        let folder = Folder::new().unwrap();
        let path = folder.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let mut generator = Generator::open([&ServerAddress::Unix(path)], Outages::Fail).unwrap();
        let expires_ns = send(&mut generator, 7).unwrap() + to_ns(REPLY_TIMEOUT);
        assert!(generator.expire(expires_ns).unwrap_err().to_string().contains("no answer"));
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(&[9]).unwrap();
        assert!(tags(&mut generator, 1).unwrap_err().to_string().contains("matches no request"));
    }
}
