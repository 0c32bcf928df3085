//! A node of the published crate `rateguard` that answers rlnode's local frame over UDP, so that
//! both can take the same load.
//!
//! `rateguard` makes every decision; this adapter only translates requests and replies. `README.md`
//! explains its configuration.

mod answer;
mod cli;
mod listener;
mod member;

use std::error::Error;
use std::future::pending;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use crate::answer::Answerer;
use crate::cli::Cli;
use crate::listener::Listener;

fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // A failure to write to stderr cannot be reported anywhere.
            let _ = writeln!(io::stderr(), "rateguard-node: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Serves until SIGTERM or SIGINT, then leaves the cluster.
fn run(cli: &Cli) -> Result<(), Box<dyn Error>> {
    let listener = Listener::bind(cli.udp)
        .map_err(|error| format!("cannot listen on `{}`, see --udp: {error}", cli.udp))?;
    // Gossip and the listener each get a thread, so a check never waits for another task.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve(cli, listener))
}

async fn serve(cli: &Cli, listener: Listener) -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let guard = member::start(cli)?;
    let answerer = Answerer::new(guard.clone(), cli.name.clone(), cli.members());
    let stop = Arc::new(AtomicBool::new(false));
    let stops = Arc::clone(&stop);
    let mut answering = spawn_blocking(move || listener.serve(&answerer, &stops));
    let announced = async {
        member::formed(&guard, cli.members()).await;
        announce()?;
        pending::<io::Result<()>>().await
    };
    tokio::select! {
        failed = announced => failed?,
        ended = &mut answering => return Ok(ended??),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    // The crate's authors recommend leaving first. The peers take over this node's share at once,
    // and the node decides any remaining checks at its floor rate.
    guard.leave().await;
    stop.store(true, Ordering::Relaxed);
    Ok(answering.await??)
}

/// Reports on stdout that the cluster has formed.
fn announce() -> io::Result<()> {
    let mut stdout = io::stdout();
    writeln!(stdout, "ready")?;
    stdout.flush()
}
