//! Binds every configured socket, or none if one fails. A restart inherits those that exist.

use std::fmt;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::{Listen, UnixSocket};
use member::StartError;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, Socket, Type};

use super::{BoundListener, HandshakeThread};
use crate::host::port_owner::{Transport, owner_of};
use crate::host::socket_file::{ACCEPT_QUEUE_LEN, Access, PathLock, SocketFile, SocketFileError};
use crate::node::labels::{ListenerAddress, ListenerKind};

/// The receive buffer requested for each UDP socket. It absorbs a burst of thousands of small
/// frames while every thread is busy. The kernel may grant less (`net.core.rmem_max`).
const UDP_RECEIVE_BYTES: usize = 4 << 20;
const GROUP_FILE: &str = "/etc/group";

/// What a socket is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SocketRole {
    /// The listener. `None` means the peers.
    pub listener: Option<ListenerKind>,
    /// The address or path as it is configured, so a port may be 0.
    pub address: String,
}

/// Sockets with their roles. A UDP address has one for each worker.
pub type Sockets = Vec<(SocketRole, Socket)>;

/// The bound sockets. Listeners serve copies, so a restart can stop and start them without closing
/// a socket. Dropping this removes the socket files.
#[derive(Debug, Default)]
pub struct Bound {
    /// The sockets in use.
    pub sockets: Sockets,
    /// Each address or path of a listener once.
    pub addresses: Vec<ListenerAddress>,
    /// The files of the unix sockets.
    socket_files: Vec<SocketFile>,
    /// The sockets of the previous process that no setting has claimed.
    inherited: Sockets,
    /// It exists only if an address serves TLS.
    handshakes: Option<Arc<HandshakeThread>>,
}

impl Bound {
    /// Binds the addresses in `listen`, with `workers` sockets for each UDP address. It prefers the
    /// `inherited` sockets, whose files stay the previous process's until [`Self::take_over`].
    ///
    /// # Errors
    /// An address cannot be bound. The sockets bound before it are closed and their files removed.
    pub fn bind(listen: &Listen, workers: usize, inherited: Sockets) -> Result<Self, ListenError> {
        let mut bound = Self { inherited, ..Self::default() };
        for address in &listen.udp {
            let port = WantedPort::among(*address, listen.udp.iter().copied());
            bound.bind_port(ListenerKind::Udp, *address, false, || udp_sockets(port, workers))?;
        }
        let plain = listen.plain_ports().map(|port| (port, false));
        for ((name, address), has_tls) in plain.chain(listen.tls.ports().map(|port| (port, true))) {
            let listener = ListenerKind::ALL.into_iter().find(|it| it.as_str() == name);
            let listener = listener.expect("a setting has the name of its listener");
            let all = listen.plain_ports().chain(listen.tls.ports());
            let port = WantedPort::among(address, all.map(|(_, address)| address));
            bound.bind_port(listener, address, has_tls, || Ok(vec![tcp_listener(port)?]))?;
        }
        if bound.addresses.iter().any(|it| it.has_tls) {
            bound.handshakes =
                Some(Arc::new(HandshakeThread::start().map_err(ListenError::Runtime)?));
        }
        if let Some(unix) = &listen.unix {
            bound.bind_unix(unix, listen)?;
        }
        Ok(bound)
    }

    /// Binds or inherits the socket for peers, and returns a copy.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn bind_peers(&mut self, address: SocketAddr) -> Result<UdpSocket, StartError> {
        let role = SocketRole { listener: None, address: address.to_string() };
        let socket = match self.claim(&role).pop() {
            Some(socket) => socket,
            None => member::internals::transport::bind_peer_socket(address)?.into(),
        };
        let copy = socket.try_clone()?;
        self.sockets.push((role, socket));
        Ok(copy.into())
    }

    /// Returns a listener for a copy of each socket.
    ///
    /// # Errors
    /// The process is out of file descriptors, or the runtime cannot poll a socket.
    pub fn listeners(&self) -> Result<Vec<BoundListener>, ListenError> {
        let sockets = self.sockets.iter().filter_map(|(role, it)| Some((role.listener?, it)));
        let listeners = sockets.map(|(listener, socket)| {
            let address = socket.local_addr()?.as_socket().map(|it| it.to_string());
            let has_tls =
                self.addresses.iter().any(|it| it.has_tls && Some(&it.address) == address.as_ref());
            BoundListener::new(
                listener,
                socket.try_clone()?,
                self.handshakes.clone().filter(|_| has_tls),
            )
        });
        listeners.collect::<io::Result<_>>().map_err(ListenError::Runtime)
    }

    /// The sockets at which checks arrive as datagrams.
    pub fn udp_listeners(&self) -> impl Iterator<Item = &Socket> {
        let udp = self.sockets.iter().filter(|(role, _)| role.listener == Some(ListenerKind::Udp));
        udp.map(|(_, socket)| socket)
    }

    /// Becomes the owner of the socket files, and closes the inherited sockets that are unused.
    pub fn take_over(&mut self) {
        for (role, socket) in std::mem::take(&mut self.inherited) {
            if socket.local_addr().is_ok_and(|address| address.is_unix())
                && let Ok(mut unused) = SocketFile::inherit(Path::new(&role.address), None)
                && !self.addresses.iter().any(|it| it.address == role.address)
            {
                unused.take_over();
            }
        }
        self.socket_files.iter_mut().for_each(SocketFile::take_over);
    }

    /// Closes the sockets, and leaves their files to the next process.
    pub fn give_up(&mut self) {
        self.sockets.clear();
        self.socket_files.iter_mut().for_each(|file| file.is_owned = false);
    }

    fn claim(&mut self, role: &SocketRole) -> Vec<Socket> {
        // Two TCP addresses with the port 0 have one role, and only one of them may serve TLS.
        let most = if role.listener == Some(ListenerKind::Udp) { usize::MAX } else { 1 };
        self.inherited
            .extract_if(.., |(it, _)| it == role)
            .take(most)
            .map(|(_, socket)| socket)
            .collect()
    }

    fn bind_port(
        &mut self,
        listener: ListenerKind,
        address: SocketAddr,
        has_tls: bool,
        bind: impl FnOnce() -> io::Result<Vec<Socket>>,
    ) -> Result<(), ListenError> {
        let fail = |error| ListenError::at_port(listener, address, error);
        let role = SocketRole { listener: Some(listener), address: address.to_string() };
        let mut sockets = self.claim(&role);
        if sockets.is_empty() {
            sockets = bind().map_err(fail)?;
        }
        let bound_at = sockets[0].local_addr().map_err(fail)?.as_socket().unwrap_or(address);
        self.addresses.push(ListenerAddress { listener, address: bound_at.to_string(), has_tls });
        self.sockets.extend(sockets.into_iter().map(|socket| (role.clone(), socket)));
        Ok(())
    }

    fn bind_unix(&mut self, unix: &UnixSocket, listen: &Listen) -> Result<(), ListenError> {
        if let Some(folder) = &unix.private_folder {
            make_private(folder)?;
        }
        let group_id = unix.group.as_deref().map(group_id).transpose()?;
        let access = Access { mode: unix.mode, group_id };
        // One lock covers all unix sockets, so two starting processes cannot each get some.
        let lock = PathLock::take(&unix.path)?;
        let wanted = [
            (true, unix.path.clone(), ListenerKind::Stream, Type::STREAM),
            (true, unix.seqpacket_path(), ListenerKind::Seqpacket, Type::SEQPACKET),
            (true, unix.http_path(), ListenerKind::Http, Type::STREAM),
            (listen.redis.unix, unix.redis_path(), ListenerKind::Redis, Type::STREAM),
            (listen.envoy.unix, unix.envoy_path(), ListenerKind::Envoy, Type::STREAM),
            (listen.spoe.unix, unix.spoe_path(), ListenerKind::Spoe, Type::STREAM),
        ];
        for (_, path, listener, kind) in wanted.into_iter().filter(|(is_enabled, ..)| *is_enabled) {
            let address = path.display().to_string();
            let role = SocketRole { listener: Some(listener), address: address.clone() };
            // A socket whose file was removed has no clients to come, so it is bound again.
            let (socket, file) = match self.claim(&role).pop().filter(|_| path.exists()) {
                Some(socket) => (socket, SocketFile::inherit(&path, Some(access))?),
                None => SocketFile::bind(&path, kind, access, &lock)?,
            };
            self.socket_files.push(file);
            self.sockets.push((role, socket));
            self.addresses.push(ListenerAddress { listener, address, has_tls: false });
        }
        Ok(())
    }
}

/// An address to bind.
#[derive(Clone, Copy)]
struct WantedPort {
    address: SocketAddr,
    /// `[::]` would take the port for IPv4 too, which another address has.
    is_only_ipv6: bool,
}

impl WantedPort {
    fn among(address: SocketAddr, mut all: impl Iterator<Item = SocketAddr>) -> Self {
        let is_wildcard = address.is_ipv6() && address.ip().is_unspecified() && address.port() != 0;
        let is_only_ipv6 = is_wildcard && all.any(|it| it.is_ipv4() && it.port() == address.port());
        Self { address, is_only_ipv6 }
    }

    fn socket(self, kind: Type, protocol: Protocol) -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(self.address), kind, Some(protocol))?;
        socket.set_nonblocking(true)?;
        if self.is_only_ipv6 {
            socket.set_only_v6(true)?;
        }
        Ok(socket)
    }
}

fn tcp_listener(port: WantedPort) -> io::Result<Socket> {
    let socket = port.socket(Type::STREAM, Protocol::TCP)?;
    // `SO_REUSEADDR` lets a restarted node bind while old connections linger. Two live listeners
    // still conflict.
    socket.set_reuse_address(true)?;
    socket.bind(&port.address.into())?;
    socket.listen(ACCEPT_QUEUE_LEN)?;
    Ok(socket)
}

fn udp_sockets(port: WantedPort, workers: usize) -> io::Result<Vec<Socket>> {
    let first = udp_socket(port)?;
    // Bind without `SO_REUSEPORT`, so that the node cannot share another process's port by
    // mistake. Set it afterwards, so that the sockets of the other workers can join.
    first.bind(&port.address.into())?;
    first.set_reuse_port(true)?;
    let (bound_at, mut sockets) = (first.local_addr()?, vec![first]);
    for _ in 1..workers {
        let socket = udp_socket(port)?;
        socket.set_reuse_port(true)?;
        socket.bind(&bound_at)?;
        sockets.push(socket);
    }
    Ok(sockets)
}

fn udp_socket(port: WantedPort) -> io::Result<Socket> {
    let socket = port.socket(Type::DGRAM, Protocol::UDP)?;
    socket.set_recv_buffer_size(UDP_RECEIVE_BYTES)?;
    Ok(socket)
}

/// Creates `folder` with mode 0700 if it is missing. Fails if other users can enter it.
fn make_private(folder: &Path) -> Result<(), ListenError> {
    let fail = |error| ListenError::Folder { folder: folder.to_owned(), error };
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(fail(error)),
        _ => {}
    }
    let user_id = rustix::process::geteuid().as_raw();
    if client::internals::is_private_folder(folder, user_id).map_err(fail)? {
        Ok(())
    } else {
        Err(ListenError::SharedFolder { folder: folder.to_owned(), user_id })
    }
}

/// Parses `name` as a group id, or else looks it up in [`GROUP_FILE`].
fn group_id(name: &str) -> Result<u32, ListenError> {
    let fail = || ListenError::Group(name.to_owned());
    if let Ok(id) = name.parse() {
        return Ok(id);
    }
    let groups = fs::read_to_string(GROUP_FILE).map_err(|_| fail())?;
    group_id_in(&groups, name).ok_or_else(fail)
}

fn group_id_in(groups: &str, name: &str) -> Option<u32> {
    groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next()? == name).then(|| fields.nth(1)?.parse().ok())?
    })
}

/// The node cannot listen. No socket stays bound.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// A port cannot be bound.
    Port {
        /// The listener, whose name is also its setting.
        listener: ListenerKind,
        /// UDP or TCP.
        transport: Transport,
        /// The configured address.
        address: SocketAddr,
        /// The process that uses the port, if known.
        owner: Option<String>,
        /// The operating system's error.
        error: io::Error,
    },
    /// A unix socket cannot be created.
    SocketFile(SocketFileError),
    /// The private folder of the unix sockets cannot be created.
    Folder {
        /// The folder.
        folder: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The private folder of the unix sockets is not private.
    SharedFolder {
        /// The folder.
        folder: PathBuf,
        /// The user that it must belong to.
        user_id: u32,
    },
    /// There is no such group.
    Group(String),
    /// The runtime cannot register a socket.
    Runtime(io::Error),
}

impl ListenError {
    fn at_port(listener: ListenerKind, address: SocketAddr, error: io::Error) -> Self {
        let transport = if listener == ListenerKind::Udp { Transport::Udp } else { Transport::Tcp };
        let owner =
            (error.kind() == ErrorKind::AddrInUse).then(|| owner_of(transport, address)).flatten();
        Self::Port { listener, transport, address, owner, error }
    }
}

impl From<SocketFileError> for ListenError {
    fn from(error: SocketFileError) -> Self {
        Self::SocketFile(error)
    }
}

impl fmt::Display for ListenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port { listener, transport, address, owner, error } => {
                let setting = listener.as_str();
                write!(f, "cannot listen on {} `{address}`: ", transport.as_str())?;
                match (error.kind(), owner) {
                    (ErrorKind::AddrInUse, Some(owner)) => {
                        write!(f, "it is in use by {owner}; stop that process")?;
                    }
                    (ErrorKind::AddrInUse, None) => {
                        write!(f, "it is in use by another process; stop that process")?;
                    }
                    (ErrorKind::AddrNotAvailable, _) => {
                        write!(f, "this host has no such address; add it to an interface")?;
                    }
                    (ErrorKind::PermissionDenied, _) => {
                        write!(f, "permission denied; run with the right to bind low ports")?;
                    }
                    _ => {
                        write!(f, "{error}; fix that")?;
                    }
                }
                write!(f, ", or set `{setting}` in [listen] to another address")
            }
            Self::SocketFile(error) => error.fmt(f),
            Self::Folder { folder, error } => write!(
                f,
                "`{}` cannot be created for the unix sockets: {error}; set `unix` in [listen] to a \
                 path in a directory that exists",
                folder.display()
            ),
            Self::SharedFolder { folder, user_id } => write!(
                f,
                "`{}` is not a private directory of user {user_id}; remove it or give it mode \
                 0700, or set `unix` in [listen] to another path",
                folder.display()
            ),
            Self::Group(name) => write!(
                f,
                "`unix_group` names the group `{name}`, which {GROUP_FILE} does not have; create \
                 it, or give its number"
            ),
            Self::Runtime(error) => write!(f, "a socket cannot be polled: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    fn listen_udp(address: SocketAddr) -> Listen {
        Listen { udp: vec![address], ..Listen::default() }
    }

    /// The node used to fail, and name itself as the port's owner.
    #[test]
    fn only_a_wildcard_that_shares_its_port_leaves_ipv4_alone() {
        let all = ["0.0.0.0:7400", "[::]:7400", "[::]:7401", "[::1]:7400", "0.0.0.0:0", "[::]:0"];
        let all = all.map(|it| it.parse().expect("an address"));
        let found = all.map(|it| WantedPort::among(it, all.into_iter()).is_only_ipv6);
        assert_eq!(found, [false, true, false, false, false, false]);
    }

    #[tokio::test]
    async fn every_worker_has_a_socket_at_the_same_udp_port() {
        let bound = Bound::bind(&listen_udp(ANY_PORT), 3, Vec::new()).expect("a free port");
        let ports: Vec<u16> = bound
            .listeners()
            .expect("a runtime")
            .iter()
            .map(|listener| match listener {
                BoundListener::Udp { socket, is_exposed: false } => {
                    socket.local_addr().expect("an address").port()
                }
                other => panic!("not a loopback UDP socket: {other:?}"),
            })
            .collect();
        assert_eq!(ports.len(), 3);
        assert!(ports.iter().all(|port| *port == ports[0] && *port != 0));
        assert_eq!(bound.addresses.len(), 1);
    }

    #[tokio::test]
    async fn a_second_node_does_not_share_the_udp_port_and_learns_who_has_it() {
        let bound = Bound::bind(&listen_udp(ANY_PORT), 2, Vec::new()).expect("a free port");
        let address = bound.addresses[0].address.parse().expect("an address");
        let error =
            Bound::bind(&listen_udp(address), 2, Vec::new()).expect_err("a taken port").to_string();
        assert!(error.contains(&format!("cannot listen on udp `{address}`")), "{error}");
        assert!(error.contains(&format!("(process {})", std::process::id())), "{error}");
        assert!(error.contains("set `udp` in [listen]"), "{error}");
    }

    #[tokio::test]
    async fn nothing_stays_bound_when_one_address_fails() {
        let directory = tempfile::tempdir().expect("a directory");
        let unix = UnixSocket {
            is_mode_written: true,
            path: directory.path().join("n.sock"),
            private_folder: None,
            mode: 0o600,
            group: None,
        };
        fs::create_dir(unix.http_path()).expect("something in the way");
        let taken = unix.http_path();
        let listen = Listen { unix: Some(unix), ..Listen::default() };
        let error = Bound::bind(&listen, 1, Vec::new()).expect_err("a taken path").to_string();
        assert!(error.contains(&taken.display().to_string()), "{error}");
        let left: Vec<_> = fs::read_dir(directory.path())
            .expect("a listing")
            .map(|entry| entry.expect("an entry").path())
            .collect();
        assert_eq!(left, [taken]);
    }

    #[test]
    fn finds_a_group_by_its_name() {
        let groups = "root:x:0:\nweb:x:33:alice,bob\nbroken\n";
        assert_eq!(group_id_in(groups, "web"), Some(33));
        assert_eq!(group_id_in(groups, "we"), None);
        assert_eq!(group_id_in(groups, "broken"), None);
    }

    #[test]
    fn a_private_folder_that_others_can_enter_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().expect("a directory");
        let folder = directory.path().join("rlnode");
        make_private(&folder).expect("a new folder");
        make_private(&folder).expect("its own folder");
        fs::set_permissions(&folder, PermissionsExt::from_mode(0o755)).expect("a mode");
        assert!(matches!(make_private(&folder), Err(ListenError::SharedFolder { .. })));
    }

    #[test]
    fn a_port_error_names_the_setting_of_its_listener() {
        let address = "127.0.0.1:1".parse().unwrap();
        let error =
            ListenError::at_port(ListenerKind::Redis, address, ErrorKind::PermissionDenied.into());
        assert!(error.to_string().contains("set `redis` in [listen]"), "{error}");
    }
}
