//! The exchange that opens a connection: the hello before frames over TCP, or `AUTH` over TLS.

use bench::error::BenchError;
use bench::generator::{Generator, Load, Pending, ServerAddress, Wake};
use bench::local::CALLER_TOKEN;

use super::LoadTarget;
use super::codec::{Codec, resp};

/// The user of `AUTH`. The default user of Redis has no password, like a node's unix socket.
pub(crate) const REDIS_USER: &str = "bench";

/// A request, and the only reply that accepts it.
pub(super) struct Greeting {
    request: Vec<u8>,
    reply: Vec<u8>,
}

impl Greeting {
    /// Returns the greeting of `target`, if it needs one.
    pub(super) fn of(target: &LoadTarget) -> Option<Self> {
        let token = match target.address {
            ServerAddress::Tls(..) => CALLER_TOKEN.as_bytes(),
            ServerAddress::Tcp(_) => b"",
            _ => return None,
        };
        let (mut request, mut reply) = (Vec::new(), Vec::new());
        match target.codec {
            Codec::Frame { .. } => {
                wire::write_hello(&mut request, 0, token);
                wire::write_welcome(&mut reply, 0);
            }
            Codec::Redis(_) | Codec::Command(_) if !token.is_empty() => {
                resp::write_command(&mut request, &[b"AUTH", REDIS_USER.as_bytes(), token]);
                reply.extend_from_slice(b"+OK\r\n");
            }
            _ => return None,
        }
        Some(Self { request, reply })
    }

    /// Greets on each of the `connections`, and waits for the replies.
    pub(super) fn exchange(
        mut self,
        generator: &mut Generator,
        connections: usize,
    ) -> Result<(), BenchError> {
        for connection in 0..connections {
            generator.send(connection, 0, |_, out| {
                out.extend_from_slice(&self.request);
                Ok(())
            })?;
        }
        generator.run(&mut self)
    }
}

impl Load for Greeting {
    fn send_due(&mut self, now_ns: u64, generator: &mut Generator) -> Result<Wake, BenchError> {
        generator.expire(now_ns)?;
        Ok(if generator.is_idle() { Wake::Never } else { Wake::AfterReply })
    }

    fn read_reply(
        &mut self,
        _: u64,
        bytes: &[u8],
        pending: &mut Pending,
    ) -> Result<Option<usize>, String> {
        if bytes.starts_with(&self.reply) {
            pending.take(None).map(|_| Some(self.reply.len()))
        } else if self.reply.starts_with(bytes) {
            Ok(None)
        } else {
            Err(format!("the server refused the greeting with `{}`", bytes.escape_ascii()))
        }
    }
}
