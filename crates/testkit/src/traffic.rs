//! Keeps clients sending in the background, while a test disturbs their nodes.
//!
//! [`Traffic`] paces, times and stops the clients. The test says what they send, and judges the
//! results.

use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use limiter::Request;
use wire::{RequestWriter, ServerFrame};

use crate::client::read_frame;
use crate::time::PATIENCE;
use crate::{Answer, Refusal, Stopwatch};

/// Clients with a thread each. Dropping it ends them too, so a failing test does not hang.
#[derive(Debug)]
pub struct Traffic<T> {
    clock: Stopwatch,
    clients: Vec<JoinHandle<Vec<Sample<T>>>>,
    /// Each client runs until its channel closes.
    running: Vec<Sender<()>>,
}

/// The result of one request, with its times on the clock of the [`Traffic`].
#[derive(Clone, Copy, Debug)]
pub struct Sample<T> {
    pub sent: Duration,
    pub ended: Duration,
    pub result: T,
}

impl<T: Send + 'static> Traffic<T> {
    pub fn new(clock: Stopwatch) -> Self {
        Self { clock, clients: Vec::new(), running: Vec::new() }
    }

    /// Starts a client that calls `send` after each of `pauses`. `send` returns `None` if it has
    /// nothing to record, for example because its node is down.
    pub fn add_client(
        &mut self,
        pauses: impl Iterator<Item = Duration> + Send + 'static,
        mut send: impl FnMut() -> Option<T> + Send + 'static,
    ) {
        let clock = self.clock;
        let (running, stop) = mpsc::channel();
        self.running.push(running);
        self.clients.push(thread::spawn(move || {
            let mut samples = Vec::new();
            for pause in pauses {
                if stop.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
                    break;
                }
                let sent = clock.elapsed();
                if let Some(result) = send() {
                    samples.push(Sample { sent, ended: clock.elapsed(), result });
                }
            }
            samples
        }));
    }

    /// Whether no client has panicked or run out of pauses.
    pub fn is_running(&self) -> bool {
        !self.clients.iter().any(JoinHandle::is_finished)
    }

    /// Waits for the requests in progress, and returns each client's samples in the order in which
    /// the clients were added. A client's panic continues here.
    pub fn stop(self) -> Vec<Vec<Sample<T>>> {
        drop(self.running);
        let joined = self.clients.into_iter().map(JoinHandle::join);
        joined.map(|samples| samples.unwrap_or_else(|panic| resume_unwind(panic))).collect()
    }
}

/// Sends `requests` in one frame. Unlike a [`crate::NodeClient`], it survives a broken connection.
/// If the node refuses the frame, the result is a single refusal.
pub fn exchange(
    stream: &mut UnixStream,
    requests: &[Request<'_>],
    max_wait_us: Option<u32>,
) -> io::Result<Vec<Result<Answer, Refusal>>> {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, 1);
    for request in requests {
        writer.check(request, max_wait_us).expect("the request fits in a frame");
    }
    writer.finish();
    stream.write_all(&frame)?;
    Ok(match wire::decode_reply(&read_frame(stream)?).expect("a valid reply") {
        ServerFrame::Reply(reply) => reply
            .answers()
            .map(|answer| answer.map(|it| Answer::from_wire(&it)).map_err(Refusal::Status))
            .collect(),
        ServerFrame::Error { code, .. } => vec![Err(Refusal::Frame(code))],
    })
}

/// Connects to the stream listener at `socket`, whichever process serves it now.
pub fn dial(socket: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    Ok(stream)
}
