//! Runs redis-server with a script of limits, on free sockets.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::pin::CpuList;
use load_test::process::{Folder, Process, free_tcp_port};

use super::{LoadLimit, Server, ServerKind};
use crate::traffic::LoadTarget;
use crate::traffic::codec::resp::{Reply, read_reply, write_command};
use crate::traffic::codec::{BucketScript, Codec, RedisCommand};

const TOKEN_BUCKET: &str = include_str!("token_bucket.lua");
const THREE_LIMITS: &str = include_str!("three_limits/redis.lua");
/// The timeout of a setup command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest reply to such a command.
const REPLY_BYTES_MAX: usize = 4096;

/// How to start Redis.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RedisConfig<'c> {
    /// Its path, or a name in `PATH`.
    pub(crate) program: &'c Path,
    /// Its CPUs, if pinned.
    pub(crate) cpus: Option<&'c CpuList>,
}

impl<'c> RedisConfig<'c> {
    /// Runs `program` on any CPU.
    pub(crate) fn plain(program: &'c Path) -> Self {
        Self { program, cpus: None }
    }
}

/// A running Redis, its sockets, and the command of a check.
#[derive(Debug)]
pub(super) struct RedisServer {
    pub(super) process: Process,
    tcp: ServerAddress,
    unix: PathBuf,
    codec: Codec,
    _folder: Folder,
}

impl RedisServer {
    pub(super) fn target(&self, is_unix: bool) -> LoadTarget {
        let address =
            if is_unix { ServerAddress::Unix(self.unix.clone()) } else { self.tcp.clone() };
        LoadTarget { address, codec: self.codec.clone() }
    }
}

impl Server {
    /// Starts Redis and loads the script into it.
    ///
    /// # Errors
    /// Fails if it is not installed or does not start.
    pub(crate) fn start_redis(
        config: RedisConfig<'_>,
        limit: LoadLimit,
    ) -> Result<Self, BenchError> {
        Self::start_redis_with(config, |digest| {
            BucketScript::new(digest, limit.period_ms, limit.burst)
        })
    }

    /// Like [`Server::start_redis`], but `bucket` builds the call from the script's digest.
    ///
    /// # Errors
    /// Fails if Redis is not installed or does not start.
    pub(crate) fn start_redis_with(
        config: RedisConfig<'_>,
        bucket: impl FnOnce(&str) -> BucketScript,
    ) -> Result<Self, BenchError> {
        Self::spawn_redis(config, TOKEN_BUCKET, |digest| Codec::Redis(bucket(digest)))
    }

    /// Like [`Server::start_redis`], with a script for [`super::THREE_LIMITS`].
    ///
    /// # Errors
    /// Fails if it is not installed or does not start.
    pub(crate) fn start_redis_with_three_limits(
        config: RedisConfig<'_>,
    ) -> Result<Self, BenchError> {
        Self::spawn_redis(config, THREE_LIMITS, |digest| {
            Codec::Command(RedisCommand::ThreeLimits(digest.into()))
        })
    }

    /// Starts Redis, and makes `script` the command of a check. `codec` gets the script's digest.
    fn spawn_redis(
        config: RedisConfig<'_>,
        script: &str,
        codec: impl FnOnce(&str) -> Codec,
    ) -> Result<Self, BenchError> {
        let RedisConfig { program, cpus } = config;
        // The child has another working directory, so a path must be absolute. A bare name is
        // looked up in `PATH`.
        let absolute = program.components().count() > 1;
        let program = if absolute { std::path::absolute(program) } else { Ok(program.into()) }
            .map_err(|error| BenchError::because("cannot find redis", error))?;
        let version = version(&program)?;
        let folder = Folder::new()?;
        let port = free_tcp_port()?;
        let unix = folder.path().join("redis.sock");
        let mut command = Command::new(&program);
        command
            .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
            .arg("--unixsocket")
            .arg(&unix)
            .args(["--save", "", "--appendonly", "no", "--daemonize", "no"])
            .arg("--dir")
            .arg(folder.path());
        let process = Process::start("redis", &mut command, &folder, cpus)?;
        process.wait_until(|| call(&unix, &[b"PING"]).is_ok_and(|reply| reply == b"PONG"))?;
        let digest = call(&unix, &[b"SCRIPT", b"LOAD", script.as_bytes()])
            .map_err(|error| BenchError::because("cannot load the script into Redis", error))?;
        let codec = codec(&String::from_utf8_lossy(&digest));
        let tcp = ServerAddress::Tcp(SocketAddr::from(([127, 0, 0, 1], port)));
        let redis = RedisServer { process, tcp, unix, codec, _folder: folder };
        Ok(Self { name: "redis", version, kind: ServerKind::Redis(redis) })
    }
}

fn version(program: &Path) -> Result<String, BenchError> {
    let fail =
        |error: String| BenchError::because(format!("cannot run `{}`", program.display()), error);
    let output = Command::new(program).arg("--version").output().map_err(|error| {
        fail(format!("{error}; install redis-server, or name it with --redis-server"))
    })?;
    parse_version(&String::from_utf8_lossy(&output.stdout))
        .ok_or_else(|| fail("it reports no version".into()))
}

/// The version in `Redis server v=7.0.15 sha=...`.
fn parse_version(text: &str) -> Option<String> {
    text.split_ascii_whitespace().find_map(|word| word.strip_prefix("v=")).map(str::to_owned)
}

/// Sends one command, and returns the text of the reply.
fn call(unix: &Path, words: &[&[u8]]) -> io::Result<Vec<u8>> {
    let mut stream = UnixStream::connect(unix)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let mut command = Vec::new();
    write_command(&mut command, words);
    stream.write_all(&command)?;
    let mut bytes = [0; REPLY_BYTES_MAX];
    let mut received = 0;
    loop {
        match stream.read(&mut bytes[received..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            more => received += more,
        }
        match read_reply(&bytes[..received]).map_err(io::Error::other)? {
            None => {}
            Some((Reply::Text(text), _)) => return Ok(text.to_vec()),
            Some((Reply::Error(text), _)) => {
                return Err(io::Error::other(String::from_utf8_lossy(text).into_owned()));
            }
            Some(_) => return Err(io::Error::other("the reply is not a string")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_the_word_after_v() {
        let text = "Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64\n";
        assert_eq!(parse_version(text).as_deref(), Some("7.0.15"));
        assert_eq!(parse_version("redis"), None);
    }

    #[test]
    fn a_program_that_is_not_installed_is_named() {
        let error = version(Path::new("/nonexistent/redis-server")).unwrap_err().to_string();
        assert!(error.contains("`/nonexistent/redis-server`"), "{error}");
        assert!(error.contains("--redis"), "{error}");
    }
}
