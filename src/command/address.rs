//! The value of `--addr`, which may name any listener of a node.
//!
//! Commands speak only HTTP and binary frames, so every other listener leads to the HTTP listener
//! of the same node.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::internals::{
    DEFAULT_UDP_PORT, Environment, SOCKET_FILE_NAME, is_private_folder, private_folder,
    socket_folders,
};
use client::{Address, Addresses};
use config::DEFAULT_HTTP;
use limiter::internals::unknown_variant;
use rustix::fs::{Access, access};
use serving::host::port_owner::Transport;
use serving::host::socket_file::is_live;

use super::http_client::{HTTP_EXTENSION, HttpTarget, NO_NODE, OTHER_PORTS};
use super::local_node::{PortOwner, http_socket_behind, owner_of};

/// The help of `--addr`.
pub(super) const ADDRESS_HELP: &str = "Any listener of the node: HOST:PORT, a URL, or the path of \
                                       a socket [default: $RLNODE_ADDR, else the default sockets]";

/// The stream socket of a node that runs under the packaged systemd unit.
const SERVICE_SOCKET: &str = "/run/rlnode/rlnode.sock";

/// The address of a listener. Each text is `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeAddress {
    /// A port without a scheme, which may be UDP or TCP.
    Port(String),
    /// A UDP port.
    Udp(String),
    /// A TCP port of any protocol.
    Tcp(String),
    /// An HTTP port.
    Http(String),
    /// An HTTP port with TLS.
    Https(String),
    /// A TCP port for binary frames.
    TcpFrames(String),
    /// A port with TLS. It gets the frames of checks, and otherwise HTTP.
    Tls(String),
    /// A unix stream socket of any protocol.
    Stream(PathBuf),
    /// A unix seqpacket socket.
    Seqpacket(PathBuf),
}

impl NodeAddress {
    /// Parses `explicit`, or else `RLNODE_ADDR`. `None` means that neither is given.
    ///
    /// # Errors
    /// The text is not an address.
    pub(super) fn given(
        explicit: Option<&str>,
        environment: &Environment,
    ) -> Result<Option<Self>, String> {
        // Clients read a list from the variable. A command addresses only its first node.
        let variable = environment.address.as_deref().map(|text| match text.split_once(',') {
            Some((first, _)) if text.parse::<Addresses>().is_ok() => first.trim(),
            _ => text,
        });
        explicit.or(variable).map(Self::parse).transpose()
    }

    /// Returns the stream socket of the default node, or else the default UDP port.
    pub(super) fn default_frames(environment: &Environment) -> Address {
        match own_socket(environment, "sock").or_else(|| service_socket("sock")) {
            Some(path) => Address::Stream(path),
            None => Address::Udp { host: "127.0.0.1".into(), port: DEFAULT_UDP_PORT },
        }
    }

    /// Finds the HTTP listener of the default node, as [`Self::find_http`] does for a given one.
    pub(super) fn find_default_http(environment: &Environment) -> HttpTarget {
        // The node may have its sockets elsewhere, and only there does it recognise root.
        own_socket(environment, HTTP_EXTENSION)
            .or_else(|| service_socket(HTTP_EXTENSION))
            .or_else(|| http_socket_behind(DEFAULT_HTTP))
            .map_or_else(|| HttpTarget::Tcp(DEFAULT_HTTP.to_owned()), HttpTarget::Unix)
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn parse(text: &str) -> Result<Self, String> {
        let port = |text: &str| match text.parse::<Address>() {
            // The client's parser does not know the zones of IPv6.
            Err(error) if text.parse::<SocketAddr>().is_err() => Err(error.to_string()),
            _ => Ok(text.to_owned()),
        };
        let socket = |text: &str| match text.parse::<Address>().map_err(|it| it.to_string())? {
            Address::Stream(path) if !text.ends_with(".seq") => Ok(Self::Stream(path)),
            Address::Stream(path) | Address::Seqpacket(path) => Ok(Self::Seqpacket(path)),
            Address::Udp { .. } => unreachable!("the text has the scheme of a unix socket"),
            _ => unknown_variant(),
        };
        match text.split_once("://").map(|(scheme, rest)| (scheme, rest.trim_end_matches('/'))) {
            Some(("udp", rest)) => port(rest).map(Self::Udp),
            Some(("http", rest)) => port(rest).map(Self::Http),
            Some(("https", rest)) => port(rest).map(Self::Https),
            Some(("tcp", rest)) => port(rest).map(Self::TcpFrames),
            Some(("tls", rest)) => port(rest).map(Self::Tls),
            Some(("redis" | "grpc", rest)) => port(rest).map(Self::Tcp),
            Some(("unix" | "seqpacket", _)) => socket(text),
            Some(_) => Err(format!(
                "`{text}` is not a valid node address: the scheme is one of udp://, tcp://, \
                 tls://, http://, https://, redis://, grpc://, unix://, seqpacket://"
            )),
            None if text.contains('/') || (!text.contains(':') && Path::new(text).exists()) => {
                socket(&format!("unix://{text}"))
            }
            None => port(text).map(Self::Port),
        }
    }

    /// Returns the address for binary frames, if the listener may accept them.
    pub(super) fn to_frames(&self) -> Option<Addresses> {
        match self {
            Self::Port(port) | Self::Udp(port) => format!("udp://{port}").parse().ok(),
            Self::TcpFrames(port) => format!("tcp://{port}").parse().ok(),
            Self::Tls(port) => format!("tls://{port}").parse().ok(),
            Self::Tcp(_) | Self::Http(_) | Self::Https(_) => None,
            // The configuration reserves these extensions.
            Self::Stream(path) => match path.extension().and_then(|it| it.to_str()) {
                Some(HTTP_EXTENSION | "redis" | "envoy") => None,
                _ => Some(Address::Stream(path.clone()).into()),
            },
            Self::Seqpacket(path) => Some(Address::Seqpacket(path.clone()).into()),
        }
    }

    /// Finds the HTTP listener of the same node. This may read the node's status, within `timeout`.
    ///
    /// # Errors
    /// The address is a UDP port that leads to no HTTP listener.
    pub(super) fn find_http(&self, timeout: Duration) -> Result<HttpTarget, String> {
        let (port, transports): (_, &[_]) = match self {
            Self::Stream(path) | Self::Seqpacket(path) => {
                return Ok(HttpTarget::Unix(path.with_extension(HTTP_EXTENSION)));
            }
            Self::Http(port) => return Ok(HttpTarget::Tcp(port.clone())),
            Self::Https(port) => return Ok(HttpTarget::Tls(port.clone())),
            Self::Port(port) => (port, &[Transport::Tcp, Transport::Udp]),
            Self::Tcp(port) | Self::TcpFrames(port) | Self::Tls(port) => (port, &[Transport::Tcp]),
            Self::Udp(port) => (port, &[Transport::Udp]),
        };
        match (owner_of(port, transports, timeout), self) {
            (PortOwner::Node(target @ HttpTarget::Unix(_)), _) => Ok(target),
            (_, Self::Tls(_)) => Ok(HttpTarget::Tls(port.clone())),
            (PortOwner::Node(target), _) => Ok(target),
            (PortOwner::Vacant, Self::Udp(_)) => {
                Err(format!("no answer from `udp://{port}`: {NO_NODE}"))
            }
            (PortOwner::Unknown, Self::Udp(_)) => {
                Err(format!("`udp://{port}` answers checks only; {OTHER_PORTS}"))
            }
            (PortOwner::Unknown, Self::Port(_)) => Ok(HttpTarget::TcpOrUdp(port.clone())),
            _ => Ok(HttpTarget::Tcp(port.clone())),
        }
    }
}

/// Returns the first of this user's default sockets at which a node listens.
fn own_socket(environment: &Environment, extension: &str) -> Option<PathBuf> {
    let mut folders = socket_folders(environment);
    // Any user can create this folder, and would then receive the commands and the token.
    let shared = private_folder(environment);
    if !is_private_folder(&shared, environment.user_id).unwrap_or(false) {
        folders.retain(|folder| *folder != shared);
    }
    let socket_in = |folder: PathBuf| folder.join(SOCKET_FILE_NAME).with_extension(extension);
    folders.into_iter().map(socket_in).find(|path| has_listener(path))
}

/// Returns a socket of the packaged service, if that runs and this user may connect to it.
fn service_socket(extension: &str) -> Option<PathBuf> {
    let path = Path::new(SERVICE_SOCKET).with_extension(extension);
    (access(&path, Access::WRITE_OK).is_ok() && has_listener(&path)).then_some(path)
}

/// A node that was killed leaves its socket files behind, so a file alone proves nothing.
fn has_listener(path: &Path) -> bool {
    path.exists() && is_live(path).unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn environment(address: Option<&str>) -> Environment {
        Environment {
            address: address.map(ToOwned::to_owned),
            temporary_directory: "/nonexistent".into(),
            ..Environment::default()
        }
    }

    #[test]
    fn any_socket_of_a_node_leads_to_its_http_socket() {
        for text in ["/run/n.sock", "unix:///run/n.sock", "/run/n.seq", "/run/n.http"] {
            let found = NodeAddress::parse(text).unwrap().find_http(Duration::ZERO);
            assert_eq!(found, Ok(HttpTarget::Unix("/run/n.http".into())), "{text}");
        }
    }

    #[test]
    fn a_scheme_selects_the_transport() {
        for (text, address) in [
            ("localhost:7480", NodeAddress::Port("localhost:7480".into())),
            ("[fe80::1%2]:7480", NodeAddress::Port("[fe80::1%2]:7480".into())),
            ("http://localhost:7480/", NodeAddress::Http("localhost:7480".into())),
            ("udp://[::1]:7400", NodeAddress::Udp("[::1]:7400".into())),
            ("https://a:1/", NodeAddress::Https("a:1".into())),
            ("tls://a:1", NodeAddress::Tls("a:1".into())),
            ("redis://a:6379", NodeAddress::Tcp("a:6379".into())),
            ("run/n.sock", NodeAddress::Stream("run/n.sock".into())),
            ("unix://n.seq", NodeAddress::Seqpacket("n.seq".into())),
        ] {
            let given = NodeAddress::given(Some(text), &environment(Some("/run/n.sock")));
            assert_eq!(given, Ok(Some(address)));
        }
        for text in ["", "localhost", "ftp://a:1", "https://a", "http://a", "a:65536", "/run/"] {
            assert!(NodeAddress::parse(text).unwrap_err().contains("not a valid"), "{text}");
        }
    }

    #[test]
    fn the_environment_comes_before_the_defaults() {
        let given = |address| NodeAddress::given(None, &environment(address));
        assert_eq!(given(Some("/run/n.sock")), Ok(Some(NodeAddress::Stream("/run/n.sock".into()))));
        assert_eq!(given(Some("/run/n.sock, b:1")), given(Some("/run/n.sock")));
        assert_eq!(given(Some("/run/a,b")), Ok(Some(NodeAddress::Stream("/run/a,b".into()))));
        assert_eq!(given(None), Ok(None));
        assert_eq!(own_socket(&environment(None), HTTP_EXTENSION), None);
    }

    #[test]
    fn a_default_socket_in_a_shared_folder_is_ignored() {
        let temporary = tempfile::tempdir().unwrap();
        let environment = Environment {
            temporary_directory: temporary.path().into(),
            user_id: rustix::process::geteuid().as_raw(),
            ..Environment::default()
        };
        let folder = private_folder(&environment);
        fs::create_dir(&folder).unwrap();
        let _listener = UnixListener::bind(folder.join("rlnode.http")).unwrap();
        for (mode, is_used) in [(0o700, true), (0o777, false)] {
            fs::set_permissions(&folder, Permissions::from_mode(mode)).unwrap();
            let found = own_socket(&environment, HTTP_EXTENSION);
            assert_eq!(found, is_used.then(|| folder.join("rlnode.http")));
        }
    }
}
