//! What a client has shown, and what it may do in return.

use std::fmt;
use std::net::SocketAddr;

use config::{Right, Rights};

/// What a connection proves by itself.
#[derive(Clone, Debug)]
pub(crate) enum ClientOrigin {
    /// The node's user or root, at a unix socket.
    Owner,
    /// Another user whom the mode of a unix socket admits.
    Local,
    /// A TCP connection, even over loopback.
    Network {
        /// It is for the log, and unknown if the client has left already.
        address: Option<SocketAddr>,
        /// The names in its verified certificate, if it has shown one.
        names: Option<Vec<String>>,
    },
}

/// How far a client has proved who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Proof {
    Missing,
    Wrong,
    Valid,
}

/// The rights of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) rights: Rights,
    pub(super) proof: Proof,
}

impl Grant {
    pub(crate) const OPERATOR: Self = Self { rights: Rights::ALL, proof: Proof::Valid };

    /// Adds a credential, which has no `rights` unless it is valid. A wrong one takes none away: a
    /// gateway forwards its users' headers, and may let a refused request pass.
    pub(super) fn with(self, rights: Option<Rights>) -> Self {
        match rights {
            Some(rights) => Self { rights: self.rights | rights, proof: Proof::Valid },
            None => Self { proof: self.proof.max(Proof::Wrong), ..self },
        }
    }

    #[inline]
    pub(crate) fn require(self, right: Right) -> Result<(), AccessRefusal> {
        match self.proof {
            _ if self.rights.has(right) => Ok(()),
            Proof::Missing => Err(AccessRefusal::NoCredential),
            Proof::Wrong => Err(AccessRefusal::WrongCredential),
            Proof::Valid => Err(AccessRefusal::NoRight(right)),
        }
    }
}

/// Why a client may not make a request. Nothing was spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessRefusal {
    NoCredential,
    WrongCredential,
    NoRight(Right),
}

impl fmt::Display for AccessRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCredential => f.write_str("this needs the token or certificate of a caller"),
            Self::WrongCredential => {
                f.write_str("the node has no caller with this token or certificate")
            }
            Self::NoRight(right) => write!(
                f,
                "the caller lacks the right `{}`; add it to `rights` in its [[caller]]",
                right.as_str()
            ),
        }
    }
}
