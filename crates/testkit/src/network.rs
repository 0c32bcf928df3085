//! Hosts on a virtual switch, built from network namespaces, for faults in real links and routes.
//!
//! The machine's own network is untouched. Each namespace disappears with its owning process, which
//! exits with the test.

use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use crate::process::{Background, Ended, finish, skip};
use crate::time::PATIENCE;
use crate::wait_until;

/// The interface name on each host.
const LINK: &str = "eth0";
/// A MAC address that no host has. Packets sent to it are dropped silently.
const UNUSED_MAC: &str = "02:00:00:00:00:ff";

/// The hosts and their switch.
#[derive(Debug)]
pub struct Network {
    switch: Namespace,
    hosts: Vec<Namespace>,
}

/// A network namespace, owned by a process that exits when its standard input closes.
#[derive(Debug)]
struct Namespace(Background);

impl Network {
    /// Creates `hosts` connected hosts. Reports a skip and returns `None` if the machine forbids
    /// it.
    pub fn open(hosts: usize) -> Option<Self> {
        match Self::try_open(hosts) {
            Ok(network) => Some(network),
            Err(why) => {
                skip(&format!("hosts in network namespaces: {why}"));
                None
            }
        }
    }

    fn try_open(hosts: usize) -> Result<Self, String> {
        let switch = Namespace::open()?;
        switch.ip("link add switch type bridge forward_delay 0")?;
        switch.ip("link set switch up")?;
        let mut network = Self { switch, hosts: Vec::new() };
        for host in 0..hosts {
            network.connect_host(host)?;
        }
        Ok(network)
    }

    fn connect_host(&mut self, host: usize) -> Result<(), String> {
        let namespace = Namespace::open()?;
        let (port, process) = (port(host), namespace.process());
        let switch = &self.switch;
        switch.ip(&format!("link add {port} type veth peer name {LINK} netns {process}"))?;
        switch.ip(&format!("link set {port} master switch up"))?;
        namespace.ip("link set lo up")?;
        let address = self.address(host);
        namespace.ip(&format!("address add {address}/24 dev {LINK}"))?;
        namespace.ip(&format!("link set {LINK} up"))?;
        self.hosts.push(namespace);
        Ok(())
    }

    /// The address of a host.
    pub fn address(&self, host: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, u8::try_from(host + 1).expect("a few hosts"))
    }

    /// The id of the process that owns the host's namespace.
    pub fn host_process(&self, host: usize) -> u32 {
        self.hosts[host].process()
    }

    /// Pulls the cable of a host.
    #[track_caller]
    pub fn pull_cable(&self, host: usize) {
        self.switch.ip_or_panic(&format!("link set {} down", port(host)));
    }

    /// Undoes [`Network::pull_cable`].
    #[track_caller]
    pub fn plug_in(&self, host: usize) {
        self.switch.ip_or_panic(&format!("link set {} up", port(host)));
    }

    /// Silently drops the packets from one host to another. The reverse direction stays open.
    #[track_caller]
    pub fn blackhole(&self, from: usize, to: usize) {
        let to = self.address(to);
        let lost = format!("neigh replace {to} lladdr {UNUSED_MAC} nud permanent dev {LINK}");
        self.hosts[from].ip_or_panic(&lost);
    }

    /// Undoes [`Network::blackhole`].
    #[track_caller]
    pub fn end_blackhole(&self, from: usize, to: usize) {
        self.hosts[from].ip_or_panic(&format!("neigh del {} dev {LINK}", self.address(to)));
    }

    /// Makes sends from one host to another fail, as a missing route does.
    #[track_caller]
    pub fn break_route(&self, from: usize, to: usize) {
        self.hosts[from].ip_or_panic(&format!("route add unreachable {}/32", self.address(to)));
    }

    /// Undoes [`Network::break_route`].
    #[track_caller]
    pub fn restore_route(&self, from: usize, to: usize) {
        self.hosts[from].ip_or_panic(&format!("route del unreachable {}/32", self.address(to)));
    }
}

/// The name of a host's port on the switch.
fn port(host: usize) -> String {
    format!("port{host}")
}

impl Namespace {
    fn open() -> Result<Self, String> {
        let mut command = Command::new("unshare");
        command.args(["--net", "cat"]).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().map_err(|error| format!("`unshare`: {error}"))?;
        let mut namespace = Self(Background(child));
        let mut has_ended = false;
        wait_until("a network namespace", PATIENCE, || {
            has_ended = namespace.0.has_ended();
            has_ended || has_own_namespace(&namespace.0.0)
        });
        if has_ended { Err("`unshare --net` is not permitted".to_owned()) } else { Ok(namespace) }
    }

    fn process(&self) -> u32 {
        self.0.0.id()
    }

    /// Runs `ip` in this namespace.
    fn ip(&self, arguments: &str) -> Result<(), String> {
        let mut command = command_on(self.process(), "ip");
        command.args(arguments.split(' '));
        let Ended { code, stderr, .. } = finish(command);
        if code == Some(0) { Ok(()) } else { Err(format!("`ip {arguments}`: {}", stderr.trim())) }
    }

    #[track_caller]
    fn ip_or_panic(&self, arguments: &str) {
        self.ip(arguments).unwrap_or_else(|why| panic!("{why}"));
    }
}

fn has_own_namespace(child: &Child) -> bool {
    let namespace_of = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net")).ok();
    let theirs = namespace_of(&child.id().to_string());
    theirs.is_some() && theirs != namespace_of("self")
}

/// A command that executes `program` in the network namespace of the process `host`.
pub fn command_on(host: u32, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command.arg("--net").arg(format!("--target={host}")).args(["--", program]);
    command
}
