//! What the node needs from its machine. Nothing here knows a limit or a client.

pub mod certificate;
pub mod clock;
pub mod credentials;
pub mod drops;
pub mod environment;
pub mod log;
pub mod memory;
pub mod port_owner;
pub mod random;
pub mod shutdown;
pub mod socket_file;
