//! A server that only returns what it gets, from one blocking thread per socket. No server can
//! answer over these sockets with less work.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::Command;
use std::{io, thread};

use clap::Args;
use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::pin::CpuList;
use load_test::process::{Folder, Process, free_udp_port};
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketAddrUnix, SocketType};

use super::{LoadListener, Server, ServerKind};
use crate::traffic::LoadTarget;
use crate::traffic::codec::Codec;

const STREAM: &str = "echo.sock";
const SEQPACKET: &str = "echo.seq";
/// As many connections as a load may open.
const BACKLOG: i32 = 1024;

/// A running echo server.
#[derive(Debug)]
pub(super) struct EchoServer {
    pub(super) process: Process,
    udp: SocketAddr,
    folder: Folder,
}

impl EchoServer {
    pub(super) fn target(&self, listener: LoadListener) -> Option<LoadTarget> {
        let address = match listener {
            LoadListener::Udp => ServerAddress::Udp(self.udp),
            LoadListener::Unix => ServerAddress::Unix(self.folder.path().join(STREAM)),
            LoadListener::Seqpacket => ServerAddress::Seqpacket(self.folder.path().join(SEQPACKET)),
            _ => return None,
        };
        Some(LoadTarget { address, codec: Codec::Echo })
    }
}

impl Server {
    /// Starts an echo server on `cpus`, as a child process.
    ///
    /// # Errors
    /// Fails if it does not start.
    pub(crate) fn start_echo(cpus: Option<&CpuList>) -> Result<Self, BenchError> {
        let own = std::env::current_exe()
            .map_err(|error| BenchError::because("cannot locate rlbench", error))?;
        let (folder, udp) = (Folder::new()?, SocketAddr::from(([127, 0, 0, 1], free_udp_port()?)));
        let mut command = Command::new(own);
        command.arg("echo").arg(udp.to_string()).arg(folder.path());
        let process = Process::start("echo", &mut command, &folder, cpus)?;
        let last = ServerAddress::Seqpacket(folder.path().join(SEQPACKET));
        process.wait_until(|| last.connect(load_test::generator::REPLY_TIMEOUT).is_ok())?;
        let kind = ServerKind::Echo(EchoServer { process, udp, folder });
        Ok(Self { name: "echo", version: env!("CARGO_PKG_VERSION").into(), kind })
    }
}

/// Options of `rlbench echo`.
#[derive(Clone, Debug, Args)]
pub(crate) struct EchoOptions {
    /// UDP address
    udp: SocketAddr,
    /// Folder for the unix sockets
    folder: PathBuf,
}

impl EchoOptions {
    /// Serves until the process is killed, or a socket fails.
    pub(crate) fn serve(&self) -> BenchError {
        let serve = || {
            let udp = std::net::UdpSocket::bind(self.udp)?;
            for (name, kind) in [(STREAM, SocketType::STREAM), (SEQPACKET, SocketType::SEQPACKET)] {
                let listener = net::socket(AddressFamily::UNIX, kind, None)?;
                net::bind(&listener, &SocketAddrUnix::new(self.folder.join(name))?)?;
                net::listen(&listener, BACKLOG)?;
                thread::spawn(move || {
                    while let Ok(connection) = net::accept(&listener) {
                        thread::spawn(move || echo_connection(&connection));
                    }
                });
            }
            let mut bytes = vec![0; wire::FRAME_BYTES_MAX];
            loop {
                let (length, sender) = udp.recv_from(&mut bytes)?;
                udp.send_to(&bytes[..length], sender)?;
            }
        };
        let Err::<std::convert::Infallible, io::Error>(error) = serve();
        BenchError::because("the echo server failed", error)
    }
}

fn echo_connection(connection: &OwnedFd) -> io::Result<()> {
    let mut bytes = vec![0; wire::FRAME_BYTES_MAX];
    loop {
        let (length, _) = net::recv(connection, &mut bytes[..], RecvFlags::empty())?;
        if length == 0 {
            return Ok(());
        }
        net::send(connection, &bytes[..length], SendFlags::NOSIGNAL)?;
    }
}
