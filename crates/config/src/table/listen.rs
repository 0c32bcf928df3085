//! `[listen]`: the addresses and unix sockets on which the node listens.
//!
//! This module resolves no names and creates no sockets or folders. The environment is an argument.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use client::internals::Environment;
use toml::Spanned;

use super::access::AccessConfig;
use super::unix::{
    DEFAULT_UNIX_MODE, GROUP_READ_WRITE, OPEN_UNIX_MODE, UnixSocket, check_unix_path,
    default_unix_path, read_group, read_mode,
};
use crate::rights::Right;
use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;

/// The most addresses per protocol. Each costs a socket and a task, and for UDP one per worker.
pub const ADDRESSES_MAX: usize = 16;
/// The default of `listen.udp`.
pub const DEFAULT_UDP: &str = "127.0.0.1:7400";
/// The default of `listen.http`.
pub const DEFAULT_HTTP: &str = "127.0.0.1:7480";

/// The prefix of an address that serves TLS.
const TLS_SCHEME: &str = "tls://";
const NODE_PLACEHOLDER: &str = "{node}";

pub(crate) const LISTEN: Schema<Listen> = Schema {
    title: "in [listen]",
    settings: &[
        Setting::restart("udp", r#"udp = "127.0.0.1:7400""#, |it| hash(&it.udp)),
        Setting::restart("http", r#"http = "127.0.0.1:7480""#, |it| {
            hash(&(&it.http, &it.tls.http))
        }),
        Setting::restart("tcp", r#"tcp = "127.0.0.1:7400""#, |it| hash(&(&it.tcp, &it.tls.tcp))),
        Setting::restart("unix", r#"unix = "rlnode.sock""#, |it| {
            hash(&it.unix.as_ref().map(|it| (&it.path, &it.private_folder)))
        }),
        Setting::restart("unix_mode", "unix_mode = 0o660", |it| {
            hash(&it.unix.as_ref().map(|it| it.mode))
        }),
        Setting::restart("unix_group", r#"unix_group = "www-data""#, |it| {
            hash(&it.unix.as_ref().map(|it| &it.group))
        }),
        Setting::restart("redis", r#"redis = "127.0.0.1:7379""#, |it| {
            hash(&(&it.redis, &it.tls.redis))
        }),
        Setting::restart("envoy", r#"envoy = "127.0.0.1:7481""#, |it| {
            hash(&(&it.envoy, &it.tls.envoy))
        }),
        Setting::restart("spoe", r#"spoe = "127.0.0.1:7482""#, |it| {
            hash(&(&it.spoe, &it.tls.spoe))
        }),
        Setting::restart("metrics", r#"metrics = "127.0.0.1:7483""#, |it| {
            hash(&(&it.metrics, &it.tls.metrics))
        }),
    ],
    refused: &[],
};

pub(crate) const NODE_LISTEN: Schema<Listen> = Schema { title: "in [node.NAME.listen]", ..LISTEN };

/// The node for which a file is parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostContext {
    /// Name of this node: 1 to [`NODE_NAME_BYTES_MAX`](crate::NODE_NAME_BYTES_MAX) letters,
    /// digits, `.`, `_` and `-`, the first a letter or digit.
    pub name: String,
    /// Determines the default path of the unix socket.
    pub environment: Environment,
}

/// A listener that is off unless the file enables it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OptionalListener {
    /// Addresses over TCP, at most [`ADDRESSES_MAX`].
    pub tcp: Vec<SocketAddr>,
    /// Whether it also listens on a unix socket.
    pub unix: bool,
}

/// The node's listeners. At least one of `udp`, `tcp`, `http` and `unix` is enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listen {
    /// UDP addresses for the binary protocol: at most [`ADDRESSES_MAX`], and no wildcard address.
    pub udp: Vec<SocketAddr>,
    /// TCP addresses for the binary protocol, at most [`ADDRESSES_MAX`].
    pub tcp: Vec<SocketAddr>,
    /// Addresses of HTTP over TCP, at most [`ADDRESSES_MAX`].
    pub http: Vec<SocketAddr>,
    /// The unix sockets, unless they are turned off.
    pub unix: Option<UnixSocket>,
    /// The Redis protocol.
    pub redis: OptionalListener,
    /// Envoy's rate limit service.
    pub envoy: OptionalListener,
    /// The agent for HAProxy's SPOE.
    pub spoe: OptionalListener,
    /// Addresses of HTTP with only the metrics and the probes, at most [`ADDRESSES_MAX`].
    pub metrics: Vec<SocketAddr>,
    /// The addresses that serve TLS. The other fields leave them out.
    pub tls: TlsPorts,
}

/// The addresses that serve TLS, by protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsPorts {
    /// The binary protocol.
    pub tcp: Vec<SocketAddr>,
    /// HTTP.
    pub http: Vec<SocketAddr>,
    /// The Redis protocol.
    pub redis: Vec<SocketAddr>,
    /// Envoy's rate limit service.
    pub envoy: Vec<SocketAddr>,
    /// The agent for HAProxy's SPOE.
    pub spoe: Vec<SocketAddr>,
    /// The metrics and the probes.
    pub metrics: Vec<SocketAddr>,
}

impl TlsPorts {
    /// Each address, with the name of its setting.
    pub fn ports(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        named([&self.http, &self.tcp, &self.redis, &self.envoy, &self.spoe, &self.metrics])
    }
}

impl Listen {
    /// Each TCP address without TLS, with the name of its setting.
    pub fn plain_ports(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        named([
            &self.http,
            &self.tcp,
            &self.redis.tcp,
            &self.envoy.tcp,
            &self.spoe.tcp,
            &self.metrics,
        ])
    }

    /// Opens the unix sockets to all local users, if a port gives those users the same rights anyway.
    /// A gateway that cannot open its socket would let every request pass.
    pub(crate) fn open_unix_beside_ports(&mut self, access: &AccessConfig) {
        let is_local = |it: &SocketAddr| !is_exposed(*it) || it.ip().is_unspecified();
        // Only HTTP serves what the right `read` allows, and one of the sockets speaks HTTP.
        let has_port = self.http.iter().any(is_local)
            || (!access.anonymous.has(Right::Read)
                && self.udp.iter().chain(&self.tcp).any(is_local));
        let is_open = has_port && access.callers.is_empty() && access.anonymous.has(Right::Check);
        if let Some(unix) = self.unix.as_mut().filter(|it| is_open && !it.is_mode_written) {
            unix.mode = OPEN_UNIX_MODE;
        }
    }

    /// Whether `setting` has a TCP address, with or without TLS.
    pub(crate) fn has_port(&self, setting: &str) -> bool {
        self.plain_ports().chain(self.tls.ports()).any(|(name, _)| name == setting)
    }
}

/// The node binds them in this order, and a command looks for HTTP at the first port of a process.
fn named(lists: [&Vec<SocketAddr>; 6]) -> impl Iterator<Item = (&'static str, SocketAddr)> {
    let lists = ["http", "tcp", "redis", "envoy", "spoe", "metrics"].into_iter().zip(lists);
    lists.flat_map(|(name, list)| list.iter().map(move |address| (name, *address)))
}

/// Whether other hosts can reach `address`.
pub(crate) fn is_exposed(address: SocketAddr) -> bool {
    !address.ip().to_canonical().is_loopback()
}

/// The addresses of one setting.
#[derive(Clone, Default)]
struct RawPorts {
    plain: Vec<SocketAddr>,
    tls: Vec<SocketAddr>,
}

/// A `[listen]` table before defaults apply. `None` means that a setting is absent.
#[derive(Clone, Default)]
pub(crate) struct RawListen {
    udp: Option<RawPorts>,
    tcp: Option<RawPorts>,
    http: Option<RawPorts>,
    metrics: Option<RawPorts>,
    unix: Option<RawUnix>,
    mode: Option<u32>,
    group: Option<String>,
    redis: Option<Spanned<RawPorts>>,
    envoy: Option<Spanned<RawPorts>>,
    spoe: Option<Spanned<RawPorts>>,
}

#[derive(Clone)]
enum RawUnix {
    Off,
    Path(PathBuf),
}

impl RawListen {
    /// Reads the table for `node`, resolving relative paths against `folder`. Absent settings come
    /// from `general`.
    pub(crate) fn read(
        mut section: ConfigSection<'_, '_>,
        node: &str,
        folder: &Path,
        general: Self,
        problems: &mut Problems,
    ) -> Self {
        let udp = read_addresses(&mut section, "udp", parse_udp_address, node, problems);
        let tcp = read_addresses(&mut section, "tcp", parse_address, node, problems);
        let http = read_addresses(&mut section, "http", parse_address, node, problems);
        let metrics = read_addresses(&mut section, "metrics", parse_address, node, problems);
        let redis = read_optional_listener(&mut section, "redis", general.redis, node, problems);
        let envoy = read_optional_listener(&mut section, "envoy", general.envoy, node, problems);
        let spoe = read_optional_listener(&mut section, "spoe", general.spoe, node, problems);
        let unix = read_unix(&mut section, node, folder, problems);
        let mode = read_mode(&mut section, problems).or(general.mode);
        let group = read_group(&mut section, problems).or(general.group);
        let spans = ["unix_group", "unix_mode"].map(|name| section.name_span(name));
        for span in spans.iter().flatten().take(1) {
            let effective = mode.unwrap_or(DEFAULT_UNIX_MODE);
            if matches!(unix, Some(RawUnix::Off)) {
                problems.add(span, "this has no effect with `unix = false`; drop one of the two");
            } else if group.is_some() && effective & GROUP_READ_WRITE != GROUP_READ_WRITE {
                problems.add(
                    span,
                    format!(
                        "`unix_group` has no effect with the mode `0o{effective:03o}`, which keeps \
                         the group out; write `unix_mode = 0o660` as well"
                    ),
                );
            }
        }
        section.finish(problems);
        Self {
            udp: udp.or(general.udp),
            tcp: tcp.or(general.tcp),
            http: http.or(general.http),
            metrics: metrics.or(general.metrics),
            unix: unix.or(general.unix),
            mode,
            group,
            redis,
            envoy,
            spoe,
        }
    }

    /// Applies the defaults and checks the listeners as a whole.
    pub(crate) fn resolve(self, environment: &Environment, problems: &mut Problems) -> Listen {
        let default = |address: &str| RawPorts {
            plain: vec![address.parse().expect("the defaults are valid")],
            tls: Vec::new(),
        };
        let (path, private_folder) = match self.unix {
            Some(RawUnix::Off) => (None, None),
            Some(RawUnix::Path(path)) => (Some(path), None),
            None => {
                let (path, folder) = default_unix_path(environment);
                if let Err(why) = check_unix_path(&path) {
                    problems.add_about_file(format!(
                        "the default path of the unix socket is unusable: {why}; write \
                         `unix = \"PATH\"` or `unix = false` in [listen]"
                    ));
                }
                (Some(path), folder)
            }
        };
        let mode = self.mode.unwrap_or(DEFAULT_UNIX_MODE);
        let is_mode_written = self.mode.is_some();
        let group = self.group;
        let has_unix = path.is_some();
        let mut open = |name: &str, written: Option<Spanned<RawPorts>>| {
            let Some(written) = written else { return Default::default() };
            let RawPorts { plain, tls } = written.get_ref().clone();
            if plain.is_empty() && tls.is_empty() && !has_unix {
                let message = format!(
                    "`{name} = true` opens the unix socket alone, and `unix` is `false`; write \
                     an address and a port"
                );
                problems.add(&written.span(), message);
            }
            (OptionalListener { tcp: plain, unix: has_unix }, tls)
        };
        let (redis, envoy) = (open("redis", self.redis), open("envoy", self.envoy));
        let spoe = open("spoe", self.spoe);
        let tcp = self.tcp.unwrap_or_default();
        let http = self.http.unwrap_or_else(|| default(DEFAULT_HTTP));
        let metrics = self.metrics.unwrap_or_default();
        let listen = Listen {
            redis: redis.0,
            envoy: envoy.0,
            spoe: spoe.0,
            udp: self.udp.unwrap_or_else(|| default(DEFAULT_UDP)).plain,
            tcp: tcp.plain,
            http: http.plain,
            metrics: metrics.plain,
            tls: TlsPorts {
                tcp: tcp.tls,
                http: http.tls,
                redis: redis.1,
                envoy: envoy.1,
                spoe: spoe.1,
                metrics: metrics.tls,
            },
            unix: path.map(|path| UnixSocket {
                path,
                private_folder,
                mode,
                is_mode_written,
                group,
            }),
        };
        let has_port = listen.has_port("tcp") || listen.has_port("http");
        if listen.udp.is_empty() && !has_port && listen.unix.is_none() {
            problems.add_about_file(
                "`udp`, `http` and `unix` are all `false`, so no client could connect; leave one \
                 out for its default",
            );
        }
        if listen.spoe.unix && listen.unix.as_ref().is_some_and(|it| it.path == it.spoe_path()) {
            problems.add_about_file(
                "`unix` ends in `.spoe`, the name of the socket for `spoe`; write another path",
            );
        }
        listen
    }
}

fn read_addresses(
    section: &mut ConfigSection<'_, '_>,
    name: &'static str,
    parse: fn(&str, &str) -> Result<SocketAddr, String>,
    node: &str,
    problems: &mut Problems,
) -> Option<RawPorts> {
    if take_false(section, name) {
        return Some(RawPorts::default());
    }
    let written = section.take_strings(name, problems)?;
    if let Some(beyond) = written.get(ADDRESSES_MAX) {
        problems.add(
            &beyond.span(),
            format!("`{name}` has more than {ADDRESSES_MAX} addresses; write fewer"),
        );
        return None;
    }
    let mut addresses: Vec<Spanned<SocketAddr>> = Vec::with_capacity(written.len());
    let mut ports = RawPorts::default();
    for text in &written {
        let secured = text.get_ref().strip_prefix(TLS_SCHEME);
        if secured.is_some() && name == "udp" {
            problems.add(&text.span(), "`udp` has no TLS; write this address for `tcp`");
            continue;
        }
        if let Some((_, rest)) = text.get_ref().split_once("://").filter(|_| secured.is_none()) {
            let why =
                format!("an address has no scheme but `{TLS_SCHEME}`; write {}", quoted(rest));
            problems.add(&text.span(), format!("{why}, with that in front for TLS"));
            continue;
        }
        match parse(secured.unwrap_or(text.get_ref()), node) {
            Ok(address) => {
                // Port 0 may repeat, because the system picks a different port each time.
                let same = addresses.iter().find(|a| *a.get_ref() == address);
                if let Some(same) = same.filter(|_| address.port() != 0) {
                    let message = format!("`{name}` has the address `{address}` twice; drop one");
                    problems.add_pair(&text.span(), &same.span(), message);
                }
                addresses.push(Spanned::new(text.span(), address));
                if secured.is_some() { &mut ports.tls } else { &mut ports.plain }.push(address);
            }
            Err(message) => problems.add(&text.span(), message),
        }
    }
    Some(ports)
}

/// Reads the addresses of an optional listener. `true` gives an empty list, which enables only the
/// unix socket. `None` means that the listener is off.
fn read_optional_listener(
    section: &mut ConfigSection<'_, '_>,
    name: &'static str,
    inherited: Option<Spanned<RawPorts>>,
    node: &str,
    problems: &mut Problems,
) -> Option<Spanned<RawPorts>> {
    let Some(value) = section.take(name) else { return inherited };
    match value.get_ref().as_bool() {
        Some(true) => Some(Spanned::new(value.span(), RawPorts::default())),
        Some(false) => None,
        None => read_addresses(section, name, parse_address, node, problems)
            .map(|addresses| Spanned::new(value.span(), addresses)),
    }
}

fn read_unix(
    section: &mut ConfigSection<'_, '_>,
    node: &str,
    folder: &Path,
    problems: &mut Problems,
) -> Option<RawUnix> {
    if take_false(section, "unix") {
        return Some(RawUnix::Off);
    }
    let parse = |text: &str| {
        let path = folder.join(replace_node(text, node)?);
        match check_unix_path(&path) {
            _ if text.is_empty() => Err("`unix` is empty; write a path, or `false`".into()),
            Ok(()) => Ok(path),
            Err(why) => Err(format!("{why}; write another")),
        }
    };
    section.take_parsed("unix", parse, problems).map(|path| RawUnix::Path(path.into_inner()))
}

/// Returns whether `name` is `false`, which turns a listener off.
fn take_false(section: &mut ConfigSection<'_, '_>, name: &'static str) -> bool {
    section.take(name).and_then(|value| value.get_ref().as_bool()) == Some(false)
}

/// Parses the IP address and port of a listener for clients.
fn parse_address(text: &str, node: &str) -> Result<SocketAddr, String> {
    parse_address_like(text, node, |port| match port {
        Some(port) => format!("`127.0.0.1:{port}`"),
        None => "`127.0.0.1:7400` or `[::1]:7400`".into(),
    })
}

/// Parses an IP address and port. An error suggests the `example` for the port of `text`.
pub(crate) fn parse_address_like(
    text: &str,
    node: &str,
    example: fn(Option<u16>) -> String,
) -> Result<SocketAddr, String> {
    let replaced = replace_node(text, node)?;
    replaced.parse().map_err(|_| {
        let last = replaced.rsplit_once(':').map_or(&*replaced, |(_, last)| last);
        // The last group of a bare IPv6 address is no port.
        let is_bare = replaced.parse::<IpAddr>().is_ok();
        let example = example(last.parse().ok().filter(|port| *port != 0 && !is_bare));
        format!(
            "{} is not an address and a port in numeric form; write {example}",
            quoted(&replaced)
        )
    })
}

/// Like [`parse_address`], but rejects the wildcard address. Such a socket replies from the address
/// of the route, which may not be the one that the client used. A connected client would then be
/// charged and never see the reply.
fn parse_udp_address(text: &str, node: &str) -> Result<SocketAddr, String> {
    let address = parse_address(text, node)?;
    if !address.ip().to_canonical().is_unspecified() {
        return Ok(address);
    }
    let port = address.port();
    let example = match address.ip().to_canonical() {
        IpAddr::V4(_) => format!("[\"127.0.0.1:{port}\", \"192.0.2.7:{port}\"]"),
        IpAddr::V6(_) => format!("[\"[::1]:{port}\", \"[2001:db8::7]:{port}\"]"),
    };
    Err(format!(
        "`{address}` would answer from another address than the client used; list each address \
         of the host, such as `udp = {example}`"
    ))
}

/// Substitutes the node's name for `{node}`, and rejects any other brace.
pub(crate) fn replace_node(text: &str, node: &str) -> Result<String, String> {
    if text.replace(NODE_PLACEHOLDER, "").contains(['{', '}']) {
        let text = quoted(text);
        return Err(format!(
            "{text} has a brace that is not part of `{NODE_PLACEHOLDER}`, the only name replaced \
             here"
        ));
    }
    Ok(text.replace(NODE_PLACEHOLDER, node))
}

#[cfg(test)]
mod tests {
    use client::internals::SOCKET_PATH_BYTES_MAX;
    use toml::de::DeTable;

    use super::*;
    use crate::syntax::error::LineIndex;

    fn environment() -> Environment {
        Environment {
            runtime_directory: None,
            xdg_runtime_dir: None,
            temporary_directory: "/tmp".into(),
            user_id: 7,
            address: None,
        }
    }

    /// Reads `table` alone as `[listen]`, for the node `edge-1` and a file in `/etc/rlnode`.
    fn listen(table: &str, environment: &Environment) -> Result<Listen, String> {
        let root = DeTable::parse(table).expect("toml");
        let section = ConfigSection::top(&LISTEN, &[], root.get_ref(), &|_| unreachable!());
        let mut problems = Problems::default();
        let folder = Path::new("/etc/rlnode");
        let general = RawListen::default();
        let read = RawListen::read(section, "edge-1", folder, general, &mut problems);
        let listen = read.resolve(environment, &mut problems);
        match problems.is_empty() {
            true => Ok(listen),
            false => Err(problems.into_errors(&LineIndex::new(table), Path::new("f")).to_string()),
        }
    }

    fn read(table: &str) -> Listen {
        listen(table, &environment()).unwrap_or_else(|errors| panic!("{errors}"))
    }

    fn refused(table: &str) -> String {
        listen(table, &environment()).expect_err(table)
    }

    fn unix(environment: &Environment) -> UnixSocket {
        listen("", environment).expect("defaults").unix.expect("a unix socket")
    }

    #[test]
    fn the_default_socket_is_where_the_environment_says() {
        let nowhere = environment();
        let temporary = unix(&nowhere);
        assert_eq!(temporary.path, Path::new("/tmp/rlnode-7/rlnode.sock"));
        assert_eq!(temporary.private_folder.as_deref(), Some(Path::new("/tmp/rlnode-7")));

        let login = Environment { xdg_runtime_dir: Some("/run/user/7".into()), ..nowhere.clone() };
        assert_eq!(unix(&login).path, Path::new("/run/user/7/rlnode/rlnode.sock"));
        let folder = unix(&login).private_folder;
        assert_eq!(folder.as_deref(), Some(Path::new("/run/user/7/rlnode")));

        let service = Environment { runtime_directory: Some("/run/rlnode:/x".into()), ..login };
        assert_eq!(unix(&service).path, Path::new("/run/rlnode/rlnode.sock"));
        assert_eq!(unix(&service).private_folder, None);

        let empty = Environment {
            runtime_directory: Some("".into()),
            xdg_runtime_dir: Some("relative".into()),
            ..nowhere
        };
        assert_eq!(unix(&empty), temporary);
    }

    #[test]
    fn unix_socket_paths_differ_only_in_their_extension() {
        let socket = read("unix = \"run/{node}.sock\"").unix.expect("a unix socket");
        assert_eq!(socket.path, Path::new("/etc/rlnode/run/edge-1.sock"));
        assert_eq!(socket.seqpacket_path(), Path::new("/etc/rlnode/run/edge-1.seq"));
        assert_eq!(socket.http_path(), Path::new("/etc/rlnode/run/edge-1.http"));
        assert_eq!(socket.private_folder, None);
        let absolute = read("unix = \"/run/x.sock\"").unix.expect("a unix socket");
        assert_eq!(absolute.path, Path::new("/run/x.sock"));
    }

    #[test]
    fn a_path_that_no_socket_can_have_is_refused() {
        let long = "x".repeat(SOCKET_PATH_BYTES_MAX);
        let cases = [
            ("", "`unix` is empty"),
            ("..", "names no file"),
            ("a\\u0000b", "names no file"),
            ("a.seq", "the name of another socket"),
            ("a.http", "the name of another socket"),
            ("{host}.sock", "a brace that is not part of `{node}`"),
            (long.as_str(), "bytes, and the system allows 107"),
        ];
        for (path, want) in cases {
            let message = refused(&format!("unix = \"{path}\""));
            assert!(message.contains(want), "{path}: {message}");
        }
        let prefix = "/etc/rlnode/".len();
        let fits = "x".repeat(SOCKET_PATH_BYTES_MAX - prefix - ".redis".len());
        read(&format!("unix = \"{fits}\""));
        assert!(refused(&format!("unix = \"{fits}x\"")).contains("has 108 bytes"));
        let deep =
            Environment { xdg_runtime_dir: Some(format!("/{long}").into()), ..environment() };
        let message = listen("", &deep).expect_err("too deep");
        assert!(message.contains("default path of the unix socket"), "{message}");
    }

    #[test]
    fn addresses_are_one_or_a_list_and_false_is_none() {
        assert_eq!(read("udp = \"[::1]:1\"").udp, ["[::1]:1".parse().expect("an address")]);
        assert_eq!(read("udp = [\"127.0.0.1:0\", \"127.0.0.1:0\"]").udp.len(), 2);
        let off = read("udp = false\nhttp = false");
        assert!(off.udp.is_empty() && off.http.is_empty() && off.unix.is_some());
        assert!(read("unix = false").unix.is_none());
        let none = refused("udp = false\nhttp = false\nunix = false");
        assert!(none.contains("no client could connect"), "{none}");
    }

    #[test]
    fn rejects_invalid_addresses_with_an_example() {
        let cases = [
            ("\"localhost:7400\"", "write `127.0.0.1:7400`"),
            ("\":81\"", "write `127.0.0.1:81`"),
            ("\"127.0.0.1\"", "not an address and a port"),
            ("\"127.0.0.1:70000\"", "not an address and a port"),
            ("\"{node}:1\"", "`edge-1:1` is not an address"),
            ("\"\"", "not an address and a port"),
            ("true", "`udp` takes a list of strings, not `true` or `false`"),
            ("[]", "`udp` is empty"),
            ("[7400]", "not a whole number"),
            ("[\"127.0.0.1:1\", \"127.0.0.1:1\"]", "twice"),
        ];
        for (written, want) in cases {
            let message = refused(&format!("udp = {written}"));
            assert!(message.contains(want), "{written}: {message}");
        }
    }

    #[test]
    fn a_list_of_addresses_beyond_the_bound_is_refused() {
        let list = |n: usize| {
            let items: Vec<_> = (0..n).map(|i| format!("\"127.0.0.1:{}\"", 1 + i)).collect();
            format!("http = [{}]", items.join(", "))
        };
        assert_eq!(read(&list(ADDRESSES_MAX)).http.len(), ADDRESSES_MAX);
        assert!(refused(&list(ADDRESSES_MAX + 1)).contains("more than 16 addresses"));
    }

    #[test]
    fn the_unspecified_address_is_refused_for_udp_alone() {
        assert_eq!(
            refused("udp = \"0.0.0.0:7400\""),
            "f:1:7: `0.0.0.0:7400` would answer from another address than the client used; \
             list each address of the host, such as \
             `udp = [\"127.0.0.1:7400\", \"192.0.2.7:7400\"]`\n  |\n\
             1 | udp = \"0.0.0.0:7400\"\n  |       ^^^^^^^^^^^^^^"
        );
        let cases = [
            ("\"[::]:1\"", "such as `udp = [\"[::1]:1\", \"[2001:db8::7]:1\"]`"),
            ("[\"127.0.0.1:1\", \"0.0.0.0:2\"]", "`0.0.0.0:2` would answer from another"),
            ("\"[::ffff:0.0.0.0]:1\"", "such as `udp = [\"127.0.0.1:1\", \"192.0.2.7:1\"]`"),
            ("\"0.0.0.0:0\"", "`0.0.0.0:0` would answer from another"),
        ];
        for (written, want) in cases {
            let message = refused(&format!("udp = {written}"));
            assert!(message.contains(want), "{written}: {message}");
        }
        assert_eq!(read("http = [\"0.0.0.0:1\", \"[::]:2\"]").http.len(), 2);
    }

    #[test]
    fn a_mode_is_octal_and_a_group_needs_one_that_lets_it_in() {
        let mode = |table: &str| read(table).unix.expect("a unix socket").mode;
        assert_eq!(mode("unix_mode = 0o660"), 0o660);
        assert_eq!(mode("unix_mode = \"0660\""), 0o660);
        assert_eq!(mode(""), 0o600);
        let cases = [
            ("unix_mode = 660", "write it as `0o660`"),
            ("unix_mode = -1", "is not octal"),
            ("unix_mode = 0o1777", "above 0o777"),
            ("unix_mode = 0o77777777777777777777777", "above 0o777"),
            ("unix_mode = 0o060", "keeps the socket's owner"),
            ("unix_mode = 6.6", "`unix_mode` takes an octal number"),
            ("unix_group = \"\"", "`unix_group` is empty"),
            ("unix_group = \"www-data\"", "write `unix_mode = 0o660` as well"),
            ("unix_group = \"www-data\"\nunix_mode = 0o600", "no effect with the mode `0o600`"),
            ("unix = false\nunix_mode = 0o660", "no effect with `unix = false`"),
        ];
        for (table, want) in cases {
            let message = refused(table);
            assert!(message.contains(want), "{table}: {message}");
        }
    }

    #[test]
    fn the_extension_spoe_is_taken_only_while_that_listener_is_on() {
        assert!(!read("unix = \"a.spoe\"").spoe.unix);
        assert!(refused("unix = \"a.spoe\"\nspoe = true").contains("ends in `.spoe`"));
    }

    #[test]
    fn a_node_turns_off_a_listener_that_the_others_have() {
        let file = "[listen]\nredis = true\nenvoy = true\n[node.a.listen]\nredis = false\n\
                    [[limit]]\nname = \"l\"\nrate = \"1/s\"\n";
        let host = HostContext { name: "a".into(), environment: environment() };
        let listen = crate::parse(file.as_bytes(), Path::new("f"), &host).unwrap().listen;
        assert_eq!((listen.redis.unix, listen.envoy.unix), (false, true));
    }
}
