//! What the other crates of rlnode need beyond the library's interface. It may change in any
//! release, and so may the methods that are hidden from the documentation.

pub use cluster::Restored;

pub use crate::control_group::folders as control_group_folders;
pub use crate::exact::ExactLinks;
pub use crate::query::{PeerQuery, PeerReply};
pub use crate::status::LeftMember;
pub use crate::tls::files::{
    read_certificates, read_key, read_secret, shown_path, without_comments,
};
pub use crate::tls::identity::NAME_LEN_MAX;
pub use crate::tls::secret::{SECRET_LABEL, Secret};
pub use crate::tls::trust::TlsTrust;
pub use crate::tls::x509::X509;

/// The connections between peers.
pub mod transport {
    pub use crate::transport::*;
}
