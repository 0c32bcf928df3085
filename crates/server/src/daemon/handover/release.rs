//! Refuses a predecessor of a release before 0.9.0, whose peers would refuse this process.
//!
//! An offer does not name its release, so the new process asks for the old one's status.

use std::io;
use std::time::Duration;

use serde::Deserialize;
use serving::listener::bind::Sockets;
use serving::node::labels::ListenerKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

/// The major and the minor version of the earliest release that may hand over to this one.
const EARLIEST: (u64, u64) = (0, 9);
/// What the operator of an earlier one must do.
const ADVICE: &str = "upgrade a release before 0.9.0 through 0.9.0";
/// How long the old process may take to report its status. It serves meanwhile.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Far more than the status of the largest cluster.
const STATUS_BYTES_MAX: u64 = 16 << 20;

#[derive(Deserialize)]
struct ReportedStatus {
    version: String,
}

/// Fails if the process with these `sockets` reports a release that is too early. One that reports
/// none passes, because a busy node and a node without a unix socket must be able to restart.
pub(super) async fn check_release(sockets: &Sockets) -> io::Result<()> {
    let Some(version) = ask_version(sockets).await else { return Ok(()) };
    if major_and_minor(&version).is_some_and(|it| it < EARLIEST) {
        return Err(io::Error::other(format!("the previous process runs `{version}`; {ADVICE}")));
    }
    Ok(())
}

/// The error for an offer that this release cannot read.
pub(super) fn unknown_offer() -> io::Error {
    io::Error::other(format!("the previous process speaks another protocol; {ADVICE}"))
}

/// Only the unix socket surely needs no token.
async fn ask_version(sockets: &Sockets) -> Option<String> {
    let mut http = sockets.iter().filter(|(role, _)| role.listener == Some(ListenerKind::Http));
    let (role, _) = http.find(|(_, socket)| socket.local_addr().is_ok_and(|it| it.is_unix()))?;
    let response = timeout(STATUS_TIMEOUT, request_status(&role.address)).await.ok()?.ok()?;
    let (_, body) = response.split_once("\r\n\r\n")?;
    Some(serde_json::from_str::<ReportedStatus>(body).ok()?.version)
}

/// A response in HTTP/1.0 has no chunks, and ends with its connection.
async fn request_status(path: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(b"GET /v1/status HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.take(STATUS_BYTES_MAX).read_to_string(&mut response).await?;
    Ok(response)
}

fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}
