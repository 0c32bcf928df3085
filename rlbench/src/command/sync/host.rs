//! The real member: an `rlnode` process with the file and the certificates of `rlnode init`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use config::HostContext;
use limiter::internals::BucketId;
use limiter::{Limiter, StoreConfig, WhenFull};
use load_test::error::BenchError;
use load_test::keys::{Keys, key_text};
use load_test::local::{StatusExcerpt, http_get};
use load_test::pin::CpuList;
use load_test::process::{Folder, Process, free_tcp_port, free_udp_port, ports};
use member::tls::{Credentials, TlsFiles};
use serde::de::DeserializeOwned;

use super::peers::MEMBER;
use super::script::BucketTable;

/// The checks that the limit of `rlnode init` allows each key in a minute.
pub(super) const KEY_CHECKS_PER_MINUTE: u64 = 100;
const FILE: &str = "rlnode.toml";
const SOCKET: &str = "rlnode.sock";

/// The name of each limit, and the text that adds it. The first is that of `rlnode init`, and the
/// second that of the tutorial.
const LIMITS: [(&str, &str); 3] = [
    ("per-key", ""),
    (
        "per-address",
        "[[limit]]\nname = 'per-address'\nkey = '{ip}'\nrate = '1000/min'\n\
         overdraft = 8\nwhen_late = 'allow'\n",
    ),
    (
        "monthly",
        "[[limit]]\nname = 'monthly'\nalgorithm = 'fixed-window'\n\
         limit = '1000000000 per calendar-month'\n",
    ),
];

/// The files of a member that has yet to start.
pub(super) struct HostFiles<'p> {
    program: &'p Path,
    folder: Folder,
    pub(super) credentials: Credentials,
}

/// The running member. Dropping it kills the process.
pub(super) struct RealHost {
    pub(super) process: Process,
    http: SocketAddr,
    limits: usize,
    /// It has the member's limits and secret, and only names buckets.
    namer: Limiter,
    /// Declared after the process, so that it is removed after that exits.
    folder: Folder,
}

impl<'p> HostFiles<'p> {
    /// Lets `program` create an authority, and one certificate for all hosts.
    ///
    /// # Errors
    /// Fails if the program does.
    pub(super) fn new(program: &'p Path) -> Result<Self, BenchError> {
        let folder = Folder::new()?;
        output_of(program, &folder, "cert init --dir certs")?;
        output_of(program, &folder, "cert issue --dir certs --node *")?;
        let files = TlsFiles::in_folder(folder.path().join("certs"), "fleet");
        let credentials = Credentials::load(&files)
            .map_err(|error| BenchError::because("cannot load the certificates", error))?;
        Ok(Self { program, folder, credentials })
    }

    /// Starts the member of `peers` with its first `limits`, and does not wait for it. Without peers, it
    /// is a standalone node.
    ///
    /// # Errors
    /// Fails if the program does not write a valid file, or cannot start.
    pub(super) fn start(
        self,
        peers: &[SocketAddr],
        limits: usize,
        cpus: Option<&CpuList>,
    ) -> Result<RealHost, BenchError> {
        let Self { program, folder, credentials } = self;
        let loopback = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let udp_ports = ports(2, free_udp_port)?;
        let udp = loopback(udp_ports[0]);
        let own = loopback(udp_ports[1]);
        let http = loopback(free_tcp_port()?);
        let mut init = format!("init -o - --udp {udp} --http {http} --unix {SOCKET}");
        if !peers.is_empty() {
            // The member listens on the port of the first host.
            let hosts: Vec<_> = [own].iter().chain(peers).map(SocketAddr::to_string).collect();
            init = format!("{init} --peer {}", hosts.join(","));
        }
        // A benchmark must not listen beyond loopback.
        let mut text = output_of(program, &folder, &init)?.replace("0.0.0.0:", "127.0.0.1:");
        text.extend(LIMITS[..limits].iter().map(|(_, table)| *table));
        let file = folder.write(FILE, &text)?;
        let namer = namer(&text, &file, credentials.secret().bytes())?;
        let mut command = Command::new(program);
        command.arg("--config").arg(file).args(["--node", MEMBER]);
        let process = Process::start(MEMBER, &mut command, &folder, cpus)?;
        Ok(RealHost { process, http, limits, namer, folder })
    }
}

impl RealHost {
    /// The path of the stream socket for checks.
    pub(super) fn socket(&self) -> PathBuf {
        self.folder.path().join(SOCKET)
    }

    /// Returns the buckets of the first `keys` keys, and of their addresses.
    pub(super) fn buckets(&self, keys: u64) -> BucketTable {
        let mut buckets = Vec::new();
        for (name, table) in &LIMITS[..self.limits] {
            let reader = self.namer.usage_reader(name).expect("each limit has a single key");
            let mut callers = Keys::sequence(0, keys).with_addresses(table.contains("{ip}"));
            buckets.extend((0..keys).map(|_| match callers.next_caller() {
                (_, Some(address)) => reader.bucket(address.as_bytes()),
                (key, None) => reader.bucket(&key),
            }));
        }
        BucketTable::new(buckets)
    }

    /// Returns the bucket of the key `number` in the first limit.
    pub(super) fn bucket(&self, number: u64) -> BucketId {
        let reader = self.namer.usage_reader(LIMITS[0].0).expect("each limit has a single key");
        reader.bucket(&key_text(number))
    }

    /// Asks the member whether the key `number` has any usage.
    ///
    /// # Errors
    /// Fails if the member does not answer.
    pub(super) fn has_usage(&self, number: u64) -> Result<bool, BenchError> {
        let key = String::from_utf8_lossy(&key_text(number)).into_owned();
        // A peek would not show usage within the debt that sampling tolerates.
        let why: serde_json::Value = self.read(&format!("/v1/why?endpoint=/&key={key}"))?;
        let applied = &why["limits"][0]["applied"];
        let level = applied["bucket"]["level"].as_i64();
        Ok(level.zip(applied["limit"].as_i64()).is_some_and(|(level, limit)| level < limit))
    }

    /// Reads the member's status.
    ///
    /// # Errors
    /// Fails if the member does not answer.
    pub(super) fn status(&self) -> Result<StatusExcerpt, BenchError> {
        self.read("/v1/status")
    }

    /// Returns by how much the member's sync round exceeds its interval.
    ///
    /// # Errors
    /// Fails if the member does not answer.
    pub(super) fn behind_ms(&self) -> Result<u64, BenchError> {
        let status: serde_json::Value = self.read("/v1/status")?;
        Ok(status["cluster"]["behind_ms"].as_u64().unwrap_or(0))
    }

    /// Returns the weight of the member's samples.
    ///
    /// # Errors
    /// Fails if the member does not answer.
    pub(super) fn sampling_weight(&self) -> Result<u64, BenchError> {
        let status: serde_json::Value = self.read("/v1/status")?;
        Ok(status["cluster"]["sampling_weight"].as_u64().unwrap_or(1))
    }

    /// Reads the values of `series`, whose names lack the prefix `rlnode_cluster_`.
    ///
    /// # Errors
    /// Fails if the member does not answer, or lacks one.
    pub(super) fn metrics<const N: usize>(
        &self,
        series: [&str; N],
    ) -> Result<[u64; N], BenchError> {
        let text = self.page("/metrics")?;
        let mut values = [0; N];
        for (value, name) in values.iter_mut().zip(series) {
            let prefix = format!("rlnode_cluster_{name} ");
            let found = text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok());
            *value = found.ok_or_else(|| BenchError::new(format!("no metric ends in `{name}`")))?;
        }
        Ok(values)
    }

    fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, BenchError> {
        serde_json::from_str(&self.page(path)?)
            .map_err(|error| BenchError::because(format!("cannot read `{path}`"), error))
    }

    fn page(&self, path: &str) -> Result<String, BenchError> {
        let page = http_get(self.http, path).map(|(_, body)| body);
        page.map_err(|error| BenchError::because(format!("cannot read `{path}`"), error))
    }
}

/// Runs `program` in `folder` with `arguments`, which spaces separate.
fn output_of(program: &Path, folder: &Folder, arguments: &str) -> Result<String, BenchError> {
    let tried = format!("`{} {arguments}` failed", program.display());
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(folder.path()).stdin(Stdio::null());
    let output = command.output().map_err(|error| BenchError::because(&tried, error))?;
    if !output.status.success() {
        return Err(BenchError::because(tried, String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn namer(text: &str, file: &Path, secret: [u8; 16]) -> Result<Limiter, BenchError> {
    let host = HostContext { name: MEMBER.into(), environment: Default::default() };
    let config = config::parse(text.as_bytes(), file, &host)
        .map_err(|errors| BenchError::because("the member's file is invalid", errors))?;
    let when_full = WhenFull::Overflow;
    let store = StoreConfig::new(16 << 20, secret).with_when_full(when_full);
    Ok(Limiter::new(config.plan, store))
}
