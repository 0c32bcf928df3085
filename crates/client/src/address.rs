//! Parses node addresses and finds the default sockets.
//!
//! The caller passes in the environment. This module reads no variables and opens no sockets.

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The default UDP port of a node.
pub const DEFAULT_UDP_PORT: u16 = 7400;
/// The default file name of the stream socket.
pub const SOCKET_FILE_NAME: &str = "rlnode.sock";
/// The extension of the seqpacket socket, which replaces that of the stream socket.
pub const SEQPACKET_SUFFIX: &str = ".seq";
/// The maximum length of a unix socket's path: Linux's `sun_path` without the terminating zero.
pub const SOCKET_PATH_BYTES_MAX: usize = 107;

pub(crate) const NEEDS_TLS_FEATURE: &str =
    "this build has no TLS; turn on the feature `tls` of rlnode-client or rlnode-tower";

/// Where a node listens. For `tcp://` and `tls://`, parse [`Addresses`](crate::Addresses).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Address {
    /// A UDP port. One frame is one datagram.
    Udp {
        /// A host name or IP address, IPv6 without brackets. The client resolves a name when it
        /// opens the socket.
        host: String,
        /// The port: 1 to 65,535.
        port: u16,
    },
    /// A unix stream socket.
    Stream(PathBuf),
    /// A unix seqpacket socket. One frame is one message.
    Seqpacket(PathBuf),
}

impl Address {
    /// Returns the default addresses of a node in order of preference: the unix socket in each of
    /// [`socket_folders`], then UDP on loopback.
    #[doc(hidden)]
    pub fn defaults(environment: &Environment) -> Vec<Self> {
        let mut addresses: Vec<Self> = socket_folders(environment)
            .into_iter()
            .map(|folder| Self::Stream(folder.join(SOCKET_FILE_NAME)))
            .collect();
        addresses.push(Self::default_udp());
        addresses
    }

    pub(crate) fn default_udp() -> Self {
        Self::Udp { host: "127.0.0.1".into(), port: DEFAULT_UDP_PORT }
    }

    /// Chooses the node's address: `explicit` (from a command line), else the environment's, else
    /// the first of [`Address::defaults`] whose socket file exists, else UDP on loopback.
    ///
    /// Any user can create a folder in the temporary directory, so a socket there counts only if
    /// its folder is private to this user.
    ///
    /// # Errors
    /// Fails if the chosen text is not a valid address.
    #[doc(hidden)]
    pub fn choose(explicit: Option<&str>, environment: &Environment) -> Result<Self, AddressError> {
        if let Some(text) = explicit.or(environment.address.as_deref()) {
            return text.parse();
        }
        let shared = private_folder(environment);
        let usable = |address: &Self| match address {
            Self::Udp { .. } => true,
            Self::Stream(path) | Self::Seqpacket(path) => {
                let trusted = path.parent() != Some(&shared)
                    || is_private_folder(&shared, environment.user_id).unwrap_or(false);
                trusted && path.exists()
            }
        };
        let found = Self::defaults(environment).into_iter().find(usable);
        Ok(found.expect("the defaults end with UDP, which is always usable"))
    }

    /// Whether to pad requests to the size of their reply. Nodes require that on UDP beyond
    /// loopback.
    pub(crate) fn pads_requests(&self) -> bool {
        match self {
            Self::Udp { host, .. } => match host.parse::<IpAddr>() {
                Ok(ip) => !ip.to_canonical().is_loopback(),
                Err(_) => host != "localhost",
            },
            Self::Stream(_) | Self::Seqpacket(_) => false,
        }
    }

    /// Whether the host is a name, which can move to another IP address.
    pub(crate) fn is_name(&self) -> bool {
        matches!(self, Self::Udp { host, .. } if host.parse::<IpAddr>().is_err())
    }

    /// Whether the transport has no message boundaries.
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self, Self::Stream(_))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp { host, port } => write_url(f, "udp", host, *port),
            Self::Stream(path) => write!(f, "unix://{}", path.display()),
            Self::Seqpacket(path) => write!(f, "seqpacket://{}", path.display()),
        }
    }
}

impl FromStr for Address {
    type Err = AddressError;

    /// Parses `127.0.0.1:7400`, `[::1]:7400`, `udp://HOST:PORT`, `unix://PATH`, `seqpacket://PATH`,
    /// or a path that starts with `/`, `./` or `../`. Such a path names a seqpacket socket if it
    /// ends in `.seq`, and a stream socket otherwise.
    fn from_str(text: &str) -> Result<Self, AddressError> {
        let fail = |kind| AddressError { text: text.to_owned(), kind };
        if let Some((scheme, rest)) = text.split_once("://") {
            return match scheme {
                "udp" => parse_udp(rest),
                "unix" => socket_path(rest).map(Self::Stream),
                "seqpacket" => socket_path(rest).map(Self::Seqpacket),
                "tcp" | "tls" => Err(AddressErrorKind::Tcp),
                _ => Err(AddressErrorKind::Scheme),
            }
            .map_err(fail);
        }
        if ["/", "./", "../"].iter().any(|start| text.starts_with(start)) {
            let path = socket_path(text).map_err(fail)?;
            let is_seqpacket = text.ends_with(SEQPACKET_SUFFIX);
            return Ok(if is_seqpacket { Self::Seqpacket(path) } else { Self::Stream(path) });
        }
        parse_udp(text).map_err(fail)
    }
}

/// An entry of a list. TCP is no variant of [`Address`], because programs match on that exhaustively.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ListEntry {
    /// A socket that needs no handshake.
    Direct(Address),
    Tcp(TcpAddress),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TcpAddress {
    /// A host name or IP address, IPv6 without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_tls: bool,
}

impl ListEntry {
    pub(crate) fn pads_requests(&self) -> bool {
        matches!(self, Self::Direct(address) if address.pads_requests())
    }
}

impl FromStr for ListEntry {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let fail = |kind| AddressError { text: text.to_owned(), kind };
        match text.split_once("://") {
            Some(("tls", _)) if !cfg!(feature = "tls") => Err(fail(AddressErrorKind::NoTls)),
            Some((scheme @ ("tcp" | "tls"), rest)) => {
                let (host, port) = parse_host_and_port(rest).map_err(fail)?;
                Ok(Self::Tcp(TcpAddress { host, port, is_tls: scheme == "tls" }))
            }
            _ => text.parse().map(Self::Direct),
        }
    }
}

impl fmt::Display for ListEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct(address) => address.fmt(f),
            Self::Tcp(TcpAddress { host, port, is_tls }) => {
                write_url(f, if *is_tls { "tls" } else { "tcp" }, host, *port)
            }
        }
    }
}

fn write_url(f: &mut fmt::Formatter<'_>, scheme: &str, host: &str, port: u16) -> fmt::Result {
    match host.contains(':') {
        true => write!(f, "{scheme}://[{host}]:{port}"),
        false => write!(f, "{scheme}://{host}:{port}"),
    }
}

fn parse_udp(text: &str) -> Result<Address, AddressErrorKind> {
    parse_host_and_port(text).map(|(host, port)| Address::Udp { host, port })
}

fn parse_host_and_port(text: &str) -> Result<(String, u16), AddressErrorKind> {
    let (host, port) = text.rsplit_once(':').ok_or(AddressErrorKind::Port)?;
    let port = match port.parse::<u16>() {
        Ok(port) if port > 0 => port,
        _ => return Err(AddressErrorKind::Port),
    };
    let host = match host.strip_prefix('[') {
        Some(rest) => {
            let inner = rest.strip_suffix(']').ok_or(AddressErrorKind::Host)?;
            inner.parse::<Ipv6Addr>().map_err(|_| AddressErrorKind::Host)?;
            inner
        }
        None => host,
    };
    // IPv6 needs brackets, because its last group could be mistaken for the port.
    let is_bracketed = text.starts_with('[');
    let is_bare =
        !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
    if !is_bracketed && !is_bare {
        return Err(AddressErrorKind::Host);
    }
    Ok((host.to_owned(), port))
}

fn socket_path(text: &str) -> Result<PathBuf, AddressErrorKind> {
    if text.is_empty() || text.ends_with('/') || text.contains('\0') {
        return Err(AddressErrorKind::Path);
    }
    if text.len() > SOCKET_PATH_BYTES_MAX {
        return Err(AddressErrorKind::PathTooLong);
    }
    Ok(PathBuf::from(text))
}

/// The parts of the environment that locate the default sockets. The caller reads them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    /// `RLNODE_ADDR`.
    pub address: Option<String>,
    /// `RUNTIME_DIRECTORY`, which systemd sets to absolute paths separated by colons. Only the
    /// first path is used.
    pub runtime_directory: Option<OsString>,
    /// `XDG_RUNTIME_DIR`, set for a user who is logged in: an absolute path.
    pub xdg_runtime_dir: Option<OsString>,
    /// The folder for temporary files.
    pub temporary_directory: PathBuf,
    /// The effective user id of this process.
    pub user_id: u32,
}

/// Returns the default path of a node's stream socket, in the first of [`socket_folders`]. The
/// seqpacket socket has the same path with the extension [`SEQPACKET_SUFFIX`].
pub fn default_socket_path(environment: &Environment) -> PathBuf {
    let folders = socket_folders(environment);
    let first = folders.into_iter().next();
    first.expect("the private folder is always a candidate").join(SOCKET_FILE_NAME)
}

/// Returns the candidate folders for a node's sockets in order of preference: `$RUNTIME_DIRECTORY`,
/// `$XDG_RUNTIME_DIR/rlnode` and [`private_folder`]. Skips variables that are unset, empty or not
/// absolute.
pub fn socket_folders(environment: &Environment) -> Vec<PathBuf> {
    let user = environment
        .xdg_runtime_dir
        .as_ref()
        .map(PathBuf::from)
        .filter(|folder| folder.is_absolute())
        .map(|folder| folder.join("rlnode"));
    service_folder(environment)
        .into_iter()
        .chain(user)
        .chain([private_folder(environment)])
        .collect()
}

/// Returns the folder that systemd created for the service: the first path in `$RUNTIME_DIRECTORY`.
pub fn service_folder(environment: &Environment) -> Option<PathBuf> {
    let directories = environment.runtime_directory.as_ref()?;
    std::env::split_paths(directories).next().filter(|folder| folder.is_absolute())
}

/// Returns this user's folder in the temporary directory: `rlnode-UID`. Create it with mode 0700,
/// and check it with [`is_private_folder`] before using it.
pub fn private_folder(environment: &Environment) -> PathBuf {
    environment.temporary_directory.join(format!("rlnode-{}", environment.user_id))
}

/// Whether `folder` is a directory, not a symbolic link, that the user owns and no other user can
/// access.
///
/// # Errors
/// Fails if it does not exist or its metadata cannot be read.
pub fn is_private_folder(folder: &Path, user_id: u32) -> io::Result<bool> {
    let metadata = std::fs::symlink_metadata(folder)?;
    Ok(metadata.is_dir() && metadata.uid() == user_id && metadata.mode() & 0o077 == 0)
}

/// Why an address could not be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct AddressError {
    text: String,
    kind: AddressErrorKind,
}

impl AddressError {
    /// The credentials for the addresses in `text` are unusable.
    pub(crate) fn of_credentials(text: String, message: String) -> Self {
        Self { text, kind: AddressErrorKind::Credentials(message) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum AddressErrorKind {
    Scheme,
    Host,
    Port,
    Path,
    PathTooLong,
    Tcp,
    NoTls,
    Credentials(String),
}

impl fmt::Display for AddressError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            AddressErrorKind::Credentials(_) => write!(f, "cannot use `{}`: ", self.text)?,
            _ => write!(f, "`{}` is not a valid node address: ", self.text)?,
        }
        match &self.kind {
            AddressErrorKind::Credentials(message) => f.write_str(message),
            AddressErrorKind::NoTls => f.write_str(NEEDS_TLS_FEATURE),
            AddressErrorKind::Tcp => write!(f, "an `Address` cannot hold TCP; parse `Addresses`"),
            AddressErrorKind::Scheme => {
                write!(f, "the scheme is one of udp://, unix://, seqpacket://, tcp://, tls://")
            }
            AddressErrorKind::Host => write!(
                f,
                "the host is a name, an IPv4 address or an IPv6 address in brackets, as in \
                 `[::1]:{DEFAULT_UDP_PORT}`"
            ),
            AddressErrorKind::Port => write!(
                f,
                "write HOST:PORT with a port from 1 to 65535, as in \
                 `127.0.0.1:{DEFAULT_UDP_PORT}`, or a path that starts with `/` or `./`"
            ),
            AddressErrorKind::Path => write!(f, "give the path of a socket file"),
            AddressErrorKind::PathTooLong => {
                write!(f, "the path is longer than {SOCKET_PATH_BYTES_MAX} bytes; move the socket")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn udp(host: &str, port: u16) -> Address {
        Address::Udp { host: host.into(), port }
    }

    fn environment() -> Environment {
        Environment {
            address: None,
            runtime_directory: Some("/run/rlnode:/run/other".into()),
            xdg_runtime_dir: Some("/run/user/7".into()),
            temporary_directory: "/nonexistent/tmp".into(),
            user_id: 7,
        }
    }

    #[test]
    fn reads_every_form_of_an_address() {
        let cases = [
            ("127.0.0.1:7400", udp("127.0.0.1", 7400)),
            ("localhost:1", udp("localhost", 1)),
            ("udp://edge-1.example:65535", udp("edge-1.example", 65_535)),
            ("[::1]:7400", udp("::1", 7400)),
            ("udp://[::1]:7400", udp("::1", 7400)),
            ("unix:///run/rlnode.sock", Address::Stream("/run/rlnode.sock".into())),
            ("/run/rlnode.sock", Address::Stream("/run/rlnode.sock".into())),
            ("./x.sock", Address::Stream("./x.sock".into())),
            ("../x.sock", Address::Stream("../x.sock".into())),
            ("seqpacket:///run/rlnode.seq", Address::Seqpacket("/run/rlnode.seq".into())),
            ("/run/rlnode.seq", Address::Seqpacket("/run/rlnode.seq".into())),
            ("unix:///run/odd.seq", Address::Stream("/run/odd.seq".into())),
        ];
        for (text, address) in cases {
            assert_eq!(text.parse(), Ok(address.clone()), "{text}");
            assert_eq!(address.to_string().parse(), Ok(address), "{text}, written and read");
        }
    }

    #[test]
    fn rejects_invalid_addresses_with_a_hint() {
        let long = format!("/{}", "x".repeat(SOCKET_PATH_BYTES_MAX));
        let cases = [
            ("", "write HOST:PORT"),
            ("localhost", "write HOST:PORT"),
            ("localhost:", "write HOST:PORT"),
            ("localhost:0", "1 to 65535"),
            ("localhost:65536", "1 to 65535"),
            (":7400", "the host is"),
            ("::1:7400", "in brackets"),
            ("[::1:7400", "in brackets"),
            ("[localhost]:7400", "in brackets"),
            ("host name:7400", "the host is"),
            ("http://localhost:7480", "udp://, unix://, seqpacket://"),
            ("tcp://localhost:7400", "parse `Addresses`"),
            ("unix://", "path of a socket file"),
            ("/run/", "path of a socket file"),
            ("/run/\0", "path of a socket file"),
            (&long, "longer than 107 bytes"),
        ];
        for (text, hint) in cases {
            let error = text.parse::<Address>().expect_err(text).to_string();
            assert!(error.contains(hint), "{text}: {error}");
            assert!(error.starts_with(&format!("`{text}`")), "{error}");
        }
        assert!(long[..SOCKET_PATH_BYTES_MAX].parse::<Address>().is_ok());
    }

    #[test]
    fn default_socket_follows_the_environment_in_order() {
        let mut environment = environment();
        let path = |e: &Environment| default_socket_path(e).display().to_string();
        assert_eq!(path(&environment), "/run/rlnode/rlnode.sock");
        environment.runtime_directory = Some("relative".into());
        assert_eq!(path(&environment), "/run/user/7/rlnode/rlnode.sock");
        environment.xdg_runtime_dir = Some("".into());
        assert_eq!(path(&environment), "/nonexistent/tmp/rlnode-7/rlnode.sock");
    }

    #[test]
    fn defaults_end_with_loopback_udp() {
        let addresses = Address::defaults(&environment());
        assert_eq!(addresses.len(), 4);
        assert_eq!(addresses[0], Address::Stream("/run/rlnode/rlnode.sock".into()));
        assert_eq!(addresses[3], udp("127.0.0.1", 7400));
    }

    #[test]
    fn explicit_address_wins_over_the_environment_and_that_over_the_defaults() {
        let mut environment = environment();
        assert_eq!(Address::choose(None, &environment), Ok(udp("127.0.0.1", 7400)));
        environment.address = Some("10.0.0.1:1".into());
        assert_eq!(Address::choose(None, &environment), Ok(udp("10.0.0.1", 1)));
        assert_eq!(Address::choose(Some("10.0.0.2:2"), &environment), Ok(udp("10.0.0.2", 2)));
        assert!(Address::choose(Some("nonsense"), &environment).is_err());
    }

    #[test]
    fn socket_in_a_temporary_folder_is_used_only_if_the_folder_is_private() {
        use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
        let temporary = std::env::temp_dir().join(format!("rlnode-address-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&temporary);
        std::fs::create_dir(&temporary).expect("a folder");
        let user_id = std::fs::metadata(&temporary).expect("its owner").uid();
        let environment = Environment {
            temporary_directory: temporary.clone(),
            user_id,
            ..Environment::default()
        };
        let folder = private_folder(&environment);
        std::fs::DirBuilder::new().mode(0o700).create(&folder).expect("a private folder");
        let socket = folder.join(SOCKET_FILE_NAME);
        std::fs::write(&socket, b"").expect("a file in the socket's place");
        assert_eq!(Address::choose(None, &environment), Ok(Address::Stream(socket)));
        std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o750)).expect("a mode");
        assert_eq!(Address::choose(None, &environment), Ok(udp("127.0.0.1", 7400)));
        let of_another = is_private_folder(&folder, user_id.wrapping_add(1));
        assert!(!of_another.expect("its owner"));
        std::fs::remove_dir_all(&temporary).expect("no trace left");
    }

    #[test]
    fn pads_requests_to_every_host_but_this_one() {
        let pads = |text: &str| text.parse::<Address>().expect(text).pads_requests();
        for own in ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "localhost:1"]
        {
            assert!(!pads(own), "{own}");
        }
        for other in ["10.0.0.1:1", "[2001:db8::1]:1", "edge-1:1"] {
            assert!(pads(other), "{other}");
        }
        assert!(!pads("/run/rlnode.sock") && !pads("/run/rlnode.seq"));
    }
}
