//! Every kind of client, with the rights that the manual's table gives it.

use std::fs::{self, Permissions};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::{io, thread};

use rustix::process::{Uid, geteuid};
use testkit::left_out;
use testkit::time::PATIENCE;

use self::Need::{Any, Check, Nothing, Operate, Read, Refund};
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Need {
    Nothing,
    Any,
    Check,
    Refund,
    Read,
    Operate,
}

/// How a client reaches the node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Way {
    /// With the certificate of this caller, if any.
    Tls(Option<&'static str>),
    Tcp,
    Udp,
    SocketOfOwner,
    SocketOfOtherUser,
}

/// Each kind of client: its way, the owner of its token, and the `rights` of its credentials.
const CLIENTS: [(Way, Option<&str>, &[Need]); 17] = [
    (Way::Tls(None), None, &[]),
    (Way::Tls(None), Some("nobody"), &[]),
    (Way::Tls(Some("stranger")), None, &[]),
    (Way::Tls(None), Some("shop"), &[Check]),
    (Way::Tls(Some("shop")), None, &[Check]),
    (Way::Tls(Some("shop")), Some("nobody"), &[Check]),
    (Way::Tls(Some("shop")), Some("monitor"), &[Check, Read]),
    (Way::Tls(None), Some("billing"), &[Check, Refund]),
    (Way::Tls(None), Some("monitor"), &[Read]),
    (Way::Tls(None), Some("admin"), &[]),
    (Way::Tcp, None, &[]),
    (Way::Tcp, Some("billing"), &[Check, Refund]),
    (Way::Udp, None, &[]),
    (Way::SocketOfOwner, None, &[]),
    (Way::SocketOfOtherUser, None, &[]),
    (Way::SocketOfOtherUser, Some("billing"), &[Check, Refund]),
    (Way::SocketOfOtherUser, Some("admin"), &[]),
];

/// Each kind of file: whether it has callers, and its `anonymous`.
const FILES: [(bool, Option<&str>); 5] = [
    (false, None),
    (true, None),
    (true, Some(r#"["check"]"#)),
    (false, Some(r#"["read"]"#)),
    (false, Some(r#"["check", "refund", "read"]"#)),
];

#[derive(Debug)]
pub(super) struct Client {
    pub(super) way: Way,
    pub(super) token: Option<String>,
    /// Whether the node knows who it is, by a credential or by the socket.
    is_known: bool,
    /// The rights that it has without its credentials.
    bare_rights: Vec<Need>,
    rights: Vec<Need>,
}

impl Client {
    pub(super) fn may(&self, need: Need) -> bool {
        need == Nothing || self.rights.iter().any(|right| [Any, *right].contains(&need))
    }

    /// Whether it may refund with a protocol that carries no credential.
    pub(super) fn may_refund_without_credential(&self) -> bool {
        self.bare_rights.contains(&Refund)
    }

    pub(super) fn shows_credential(&self) -> bool {
        self.token.is_some() || matches!(self.way, Way::Tls(Some(_)))
    }

    /// The refusal to expect, out of those for a missing or wrong credential and for a missing right.
    pub(super) fn refusal<T: Copy>(&self, need: Need, refusals: [T; 2]) -> Option<T> {
        let lacks_only_refund = need == Refund && self.may(Check);
        (!self.may(need)).then(|| refusals[usize::from(self.is_known || lacks_only_refund)])
    }

    /// Runs `open` as the client's user.
    pub(super) fn open<T: Send>(&self, open: impl FnOnce() -> T + Send) -> T {
        if self.way != Way::SocketOfOtherUser {
            return open();
        }
        // Linux keeps a user for each thread, and a socket keeps that of the thread that opened it.
        let as_nobody = || {
            rustix::thread::set_thread_uid(Uid::from_raw(65_534)).expect("root may");
            open()
        };
        thread::scope(|scope| scope.spawn(as_nobody).join().expect("the socket opens"))
    }

    /// Connects to `listener`. Returns `None` if that cannot be reached in the client's way.
    pub(super) fn connect(&self, node: &Node, listener: &str) -> Option<UnixStream> {
        let stream = match self.way {
            Way::Tls(certificate) => connect(node, listener, certificate),
            Way::Tcp => relay(TcpStream::connect(node.address(listener)).expect("it listens")),
            Way::Udp => return None,
            _ if ["tcp", "metrics"].contains(&listener) => return None,
            Way::SocketOfOwner | Way::SocketOfOtherUser => {
                let path = node.path(listener);
                self.open(|| UnixStream::connect(path)).expect("the mode admits everybody")
            }
        };
        stream.set_read_timeout(Some(PATIENCE)).expect("an option");
        Some(stream)
    }
}

/// Runs `test` for each kind of client of each kind of file.
pub(super) fn for_all(test: impl Fn(&Node, &Client)) {
    let is_root = geteuid().is_root();
    if !is_root {
        left_out::skip("only root can act as another user");
    }
    for (has_callers, anonymous) in FILES {
        let access = anonymous.map(|it| format!("[access]\nanonymous = {it}")).unwrap_or_default();
        let (node, _) = start(&format!("{}{access}", if has_callers { CALLERS } else { "" }));
        fs::set_permissions(node.fixture().folder(), Permissions::from_mode(0o755))
            .expect("a mode");
        let column = if anonymous.is_some() { 3 } else { 1 + usize::from(has_callers) };
        for (way, owner, own) in CLIENTS {
            let is_caller = !own.is_empty();
            if (is_caller && !has_callers) || (way == Way::SocketOfOtherUser && !is_root) {
                continue;
            }
            let rights_in = |client| documented(client, column, anonymous.unwrap_or_default(), own);
            let bare_rights = rights_in(match way {
                Way::Tls(_) | Way::Tcp => "TCP",
                Way::Udp => "UDP",
                Way::SocketOfOtherUser => "unix socket",
                Way::SocketOfOwner => "operator",
            });
            let proved = match owner {
                Some("admin") => rights_in("operator"),
                _ if is_caller => rights_in("caller"),
                _ => Vec::new(),
            };
            let is_known = !proved.is_empty() || !matches!(way, Way::Tls(_) | Way::Tcp);
            let rights = [&bare_rights[..], &proved].concat();
            test(&node, &Client { way, token: owner.map(token), is_known, bare_rights, rights });
        }
        assert_eq!(node.log().count(SECRET), 0);
    }
}

/// The rights in a cell of the manual's table, for a file's `anonymous` and a caller's `own` rights.
fn documented(client: &str, column: usize, anonymous: &str, own: &[Need]) -> Vec<Need> {
    let rows = markers::rows(manual::PAGE, "rights");
    let cells = rows.iter().find(|cells| cells[0].contains(client)).expect(client);
    let cell = cells[column].replace("`anonymous`", anonymous);
    let words = cell.split(|it: char| !it.is_alphabetic()).filter(|it| !it.is_empty());
    let rights_of = |word| match word {
        "none" => &[],
        "check" => &[Check][..],
        "refund" => &[Check, Refund],
        "read" => &[Read],
        "rights" => own,
        "all" => &[Check, Refund, Read, Operate],
        _ => panic!("the table of rights has the unknown word `{word}`"),
    };
    words.flat_map(rights_of).copied().collect()
}

/// Presents a TCP connection as the type that the TLS tunnels and the sockets have.
fn relay(tcp: TcpStream) -> UnixStream {
    let (near, far) = UnixStream::pair().expect("a pair");
    tcp.set_nodelay(true).expect("an option");
    thread::spawn(move || {
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = io::copy(&mut &far, &mut &tcp);
                tcp.shutdown(Shutdown::Both)
            });
            let _ = io::copy(&mut &tcp, &mut &far);
            far.shutdown(Shutdown::Both)
        })
    });
    near
}
