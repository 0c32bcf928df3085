//! The binary protocol. Each kind of socket has a module, and `frame` answers for all of them.

pub(super) mod dedicated;
mod frame;
mod quiet_stream;
pub(super) mod seqpacket;
pub(super) mod stream;
pub(super) mod tcp;
pub(super) mod udp;
