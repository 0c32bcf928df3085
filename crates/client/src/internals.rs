//! What the other crates of rlnode need beyond the library's interface. It may change in any
//! release, and so may the methods that are hidden from the documentation.

pub use crate::address::{
    DEFAULT_UDP_PORT, Environment, SEQPACKET_SUFFIX, SOCKET_FILE_NAME, SOCKET_PATH_BYTES_MAX,
    default_socket_path, is_private_folder, private_folder, service_folder, socket_folders,
};
pub use crate::failover::REFUSED;
pub use crate::forward::{Forwarded, NodeRuling};
#[cfg(feature = "tls")]
pub use crate::tcp::verifier::NodeVerifier;

/// The clocks that the client and the tower layer share.
pub mod clock {
    pub use crate::clock::{now_ns, to_ns, to_unix_ns, wall};
}
