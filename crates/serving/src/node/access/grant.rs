//! What a client has shown, and what it may do in return.

use std::fmt;
use std::net::SocketAddr;

use config::{CALLERS_MAX, Right, Rights};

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

/// Who a client has proved to be. The ids of known clients sort after [`Self::WRONG`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallerId(u16);

impl CallerId {
    pub(super) const ANONYMOUS: Self = Self(0);
    /// It has shown credentials, and the node knows none of them.
    pub(crate) const WRONG: Self = Self(1);
    /// It is at a unix socket, and needs no credential.
    pub(crate) const LOCAL: Self = Self(2);
    pub(super) const ADMIN: Self = Self(3);
    pub(super) const COUNT: usize = Self::ADMIN.index() + 1 + CALLERS_MAX;

    /// The ids that are left for the tables `[[caller]]`.
    pub(super) fn of_callers() -> impl Iterator<Item = Self> {
        (Self::ADMIN.0 + 1..).map(Self).take(CALLERS_MAX)
    }

    pub(super) const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The rights of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) rights: Rights,
    pub(crate) caller: CallerId,
}

impl Grant {
    pub(crate) const OPERATOR: Self = Self { rights: Rights::ALL, caller: CallerId::ADMIN };
    /// That of the node's user and root at a unix socket.
    pub(crate) const OWNER: Self = Self { rights: Rights::ALL, caller: CallerId::LOCAL };

    /// Adds a credential, which has no grant unless it is valid. A wrong one takes no rights away: a
    /// gateway forwards its users' headers, and may let a refused request pass.
    pub(super) fn with(self, credential: Option<&Self>) -> Self {
        match credential {
            Some(valid) => Self { rights: self.rights | valid.rights, caller: valid.caller },
            None => Self { caller: self.caller.max(CallerId::WRONG), ..self },
        }
    }

    #[inline]
    pub(crate) fn require(self, right: Right) -> Result<(), AccessRefusal> {
        match self.caller {
            _ if self.rights.has(right) => Ok(()),
            // A client that may check has not failed to log in. Its library would treat a demand for
            // a credential as a fault of the whole connection.
            _ if self.lacks_only_refund(right) => Err(AccessRefusal::NoRight(self, right)),
            CallerId::ANONYMOUS => Err(AccessRefusal::NoCredential),
            CallerId::WRONG => Err(AccessRefusal::WrongCredential),
            _ => Err(AccessRefusal::NoRight(self, right)),
        }
    }

    fn lacks_only_refund(self, needed: Right) -> bool {
        needed == Right::Refund && self.rights.has(Right::Check)
    }
}

/// Why a client may not make a request. Nothing was spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessRefusal {
    NoCredential,
    WrongCredential,
    /// The node has rejected the client's certificate, or the client that of the node.
    Handshake,
    /// A browser has sent the request for a page of another site.
    CrossSite,
    /// The request names a host that is not this one, as after a rebinding of its DNS name.
    ForeignHost,
    /// The client's grant lacks this right.
    NoRight(Grant, Right),
}

impl AccessRefusal {
    pub(crate) fn caller(self) -> CallerId {
        match self {
            Self::NoCredential | Self::CrossSite | Self::ForeignHost => CallerId::ANONYMOUS,
            Self::WrongCredential | Self::Handshake => CallerId::WRONG,
            Self::NoRight(grant, _) => grant.caller,
        }
    }

    /// Whether the client may do everything but refund, so that its other requests are decided.
    pub(crate) fn is_only_of_refund(self) -> bool {
        matches!(self, Self::NoRight(grant, right) if grant.lacks_only_refund(right))
    }
}

impl fmt::Display for AccessRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCredential => f.write_str("this needs the token or certificate of a caller"),
            Self::WrongCredential => {
                f.write_str("the node has no caller with this token or certificate")
            }
            Self::Handshake => f.write_str("one side does not accept the other's certificate"),
            Self::CrossSite => f.write_str(
                "a page of another site may not use the node; a gateway sends `X-Forwarded-Uri`",
            ),
            Self::ForeignHost => f.write_str(
                "`Host` names another site than this listener on loopback; use `localhost` or \
                 `127.0.0.1`, and let a gateway send `X-Forwarded-Uri`",
            ),
            Self::NoRight(
                Grant { rights, caller: CallerId::ANONYMOUS | CallerId::LOCAL },
                right,
            ) => write!(
                f,
                "a client without a credential lacks the right `{}`; let it send a caller's token, \
                 which the client libraries do only over TCP, or give that right to every client \
                 of every listener with `anonymous = {}` in [access]",
                right.as_str(),
                rights.with(*right)
            ),
            Self::NoRight(Grant { caller: CallerId::WRONG, .. }, right) => write!(
                f,
                "{}, and `anonymous` lacks the right `{}`",
                Self::WrongCredential,
                right.as_str()
            ),
            Self::NoRight(_, right) => write!(
                f,
                "the caller lacks the right `{}`; add it to `rights` in its [[caller]]",
                right.as_str()
            ),
        }
    }
}
