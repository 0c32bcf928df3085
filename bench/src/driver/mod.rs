//! The load generator: one thread that sends checks in a closed or open loop and counts the
//! replies.
//!
//! A closed loop on one connection blocks in `recv`. That has the least client overhead, so it
//! suits measuring round trips. Every other load waits in epoll.

pub(crate) mod codec;
mod connection;
mod schedule;
mod socket;
mod tally;
mod waiter;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(crate) use connection::{LoadTarget, REPLY_TIMEOUT};
pub(crate) use socket::ServerAddress;
pub(crate) use tally::{LoadTally, TimeHistogram};

use crate::clock;
use crate::convert::to_ns;
use crate::error::BenchError;
use crate::keys::Keys;
use connection::Connection;
use schedule::Schedule;
use waiter::Waiter;

/// How often the driver looks for lost requests, which also bounds each wait.
const EXPIRY_INTERVAL_NS: u64 = 100_000_000;

/// The concurrency, batch size and rate of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// Connections of this driver; at least 1.
    pub(crate) connections: usize,
    /// The most requests in flight per connection; at least 1.
    pub(crate) window: usize,
    /// Checks per request; at least 1.
    pub(crate) checks: usize,
    /// The rate of an open loop. `None` means a closed loop, in which each reply triggers the next
    /// request.
    pub(crate) checks_per_s: Option<u64>,
}

/// The condition that ends a run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Until<'s> {
    /// The monotonic clock reaches this time, in nanoseconds.
    Time(u64),
    /// The driver has sent this many requests.
    Sent(u64),
    /// Another thread sets this flag.
    Stopped(&'s AtomicBool),
}

impl Until<'_> {
    fn is_over(&self, now_ns: u64, sent: u64) -> bool {
        match self {
            Self::Time(end_ns) => now_ns >= *end_ns,
            Self::Sent(count) => sent >= *count,
            Self::Stopped(stop) => stop.load(Ordering::Relaxed),
        }
    }
}

/// A single-threaded load generator.
#[derive(Debug)]
pub(crate) struct Driver {
    shape: Shape,
    keys: Keys,
    connections: Vec<Connection>,
    /// `None` if the driver blocks on its only connection.
    waiter: Option<Waiter>,
    /// Connection that an open loop tries first.
    turn: usize,
    /// Connections that have something to receive or can send.
    ready: Vec<usize>,
}

impl Driver {
    /// Opens the connections.
    ///
    /// # Errors
    /// Fails if the server does not accept them.
    pub(crate) fn open(target: &LoadTarget, shape: Shape, keys: Keys) -> Result<Self, BenchError> {
        let connections: Vec<_> = (0..shape.connections)
            .map(|_| Connection::open(target, shape.checks))
            .collect::<Result<_, _>>()?;
        let waiter = match (connections.len(), shape.checks_per_s) {
            (1, None) => None,
            _ => Some(Waiter::new(&connections)?),
        };
        Ok(Self { shape, keys, connections, waiter, turn: 0, ready: Vec::new() })
    }

    /// Sets the rate of later runs. It has no effect on a closed loop.
    pub(crate) fn set_rate(&mut self, checks_per_s: u64) {
        if let Some(rate) = &mut self.shape.checks_per_s {
            *rate = checks_per_s;
        }
    }

    /// Like [`Driver::run`], for a run that lasts `time`.
    pub(crate) fn run_for(&mut self, time: Duration) -> Result<LoadTally, BenchError> {
        self.run(Until::Time(clock::now_ns().saturating_add(to_ns(time))))
    }

    /// Sends requests until the run ends, then waits for the outstanding replies.
    ///
    /// # Errors
    /// Fails if the server stops answering or sends a malformed reply.
    pub(crate) fn run(&mut self, until: Until<'_>) -> Result<LoadTally, BenchError> {
        let started_ns = clock::now_ns();
        let mut run = DriverRun {
            tally: LoadTally::new(),
            schedule: self
                .shape
                .checks_per_s
                .map(|rate| Schedule::new(started_ns, self.shape.checks as u64, rate)),
            sent: 0,
            answered_ns: started_ns,
            expired_ns: started_ns,
        };
        self.ready = (0..self.connections.len()).collect();
        let mut now_ns = started_ns;
        loop {
            let is_over = until.is_over(now_ns, run.sent);
            if is_over && self.connections.iter().all(Connection::is_idle) {
                break;
            }
            if !is_over {
                self.send_due(&mut run, &until, now_ns)?;
            }
            self.wait(&run, is_over)?;
            now_ns = clock::now_ns();
            self.take_answers(&mut run, now_ns)?;
        }
        if let (Some(schedule), Until::Time(end_ns)) = (run.schedule, until) {
            run.tally.unsent = schedule.behind(end_ns);
        }
        run.tally.elapsed_ns = run.answered_ns - started_ns;
        Ok(run.tally)
    }

    fn send_due(
        &mut self,
        run: &mut DriverRun,
        until: &Until<'_>,
        now_ns: u64,
    ) -> Result<(), BenchError> {
        match &mut run.schedule {
            Some(schedule) => {
                while schedule.next_ns() <= now_ns && !until.is_over(now_ns, run.sent) {
                    let Some(index) = self.next_with_room() else { break };
                    let due_ns = schedule.next_ns();
                    let connection = &mut self.connections[index];
                    let sent_ns = connection.send_request(&mut self.keys, Some(due_ns))?;
                    connection.flush()?;
                    if connection.has_unsent() {
                        self.ready.push(index);
                    }
                    run.tally.lateness.record(sent_ns.saturating_sub(due_ns));
                    run.sent += 1;
                    schedule.advance();
                }
            }
            None => {
                for &index in &self.ready {
                    let connection = &mut self.connections[index];
                    while connection.has_room(self.shape.window) && !until.is_over(now_ns, run.sent)
                    {
                        connection.send_request(&mut self.keys, None)?;
                        run.sent += 1;
                    }
                    connection.flush()?;
                }
            }
        }
        Ok(())
    }

    /// Picks the next connection that can take a request, in rotation.
    fn next_with_room(&mut self) -> Option<usize> {
        let count = self.connections.len();
        let at = (0..count)
            .map(|step| (self.turn + step) % count)
            .find(|&at| self.connections[at].has_room(self.shape.window))?;
        self.turn = (at + 1) % count;
        Some(at)
    }

    /// Waits until a socket is ready or a request is due, then serves the ready sockets.
    fn wait(&mut self, run: &DriverRun, is_over: bool) -> Result<(), BenchError> {
        let Some(waiter) = &mut self.waiter else {
            return self.connections[0].wait_and_receive();
        };
        for &index in &self.ready {
            waiter.update_interest(index, &self.connections[index])?;
        }
        if let Some(schedule) = run.schedule {
            let window = self.shape.window;
            let can_send = !is_over && self.connections.iter().any(|c| c.has_room(window));
            waiter.set_timer(can_send.then(|| schedule.next_ns()))?;
        }
        waiter.wait(EXPIRY_INTERVAL_NS, &mut self.ready)?;
        for &index in &self.ready {
            self.connections[index].flush()?;
            self.connections[index].receive_ready()?;
        }
        Ok(())
    }

    fn take_answers(&mut self, run: &mut DriverRun, now_ns: u64) -> Result<(), BenchError> {
        for &index in &self.ready {
            if self.connections[index].take_answers(now_ns, &mut run.tally)? > 0 {
                run.answered_ns = now_ns;
            }
        }
        if now_ns.saturating_sub(run.expired_ns) >= EXPIRY_INTERVAL_NS {
            run.expired_ns = now_ns;
            for (index, connection) in self.connections.iter_mut().enumerate() {
                let lost_before = run.tally.lost;
                connection.expire_requests(now_ns, &mut run.tally)?;
                if run.tally.lost > lost_before && !self.ready.contains(&index) {
                    self.ready.push(index);
                }
            }
        }
        Ok(())
    }
}

/// The state of one call to [`Driver::run`].
#[derive(Debug)]
struct DriverRun {
    tally: LoadTally,
    /// Open loop only.
    schedule: Option<Schedule>,
    /// Requests sent.
    sent: u64,
    /// When the last reply arrived.
    answered_ns: u64,
    /// When the driver last looked for lost requests.
    expired_ns: u64,
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixListener;
    use std::thread;

    use limiter::{Limit, Limiter, Plan, Quota, Rate, StoreConfig, Unmatched, WhenFull};
    use wire::{ReplyWriter, RequestFrame};

    use super::codec::Codec;
    use super::*;
    use crate::process::Folder;

    /// A limiter that allows each key `burst` checks.
    fn limiter(burst: u64) -> Limiter {
        let quota = Quota::TokenBucket { rate: Rate { count: 1, period_ns: 1 << 40 }, burst };
        let plan = Plan::compile(vec![Limit::new("l", quota)], Unmatched::Deny).unwrap();
        let config = StoreConfig {
            memory_bytes: 1 << 20,
            entries_max: None,
            when_full: WhenFull::Deny,
            secret: [0; 16],
        };
        Limiter::new(plan, config)
    }

    /// Serves one connection until it closes or has received `answers_max` replies.
    fn serve(listener: &UnixListener, limiter: &Limiter, answers_max: usize) {
        let (mut stream, _) = listener.accept().unwrap();
        let (mut input, mut output) = (Vec::new(), Vec::new());
        let mut answers = 0;
        let mut chunk = [0; 4096];
        while answers < answers_max {
            let received = stream.read(&mut chunk).unwrap();
            if received == 0 {
                return;
            }
            input.extend_from_slice(&chunk[..received]);
            while let Some(length) = wire::frame_length(&input).unwrap() {
                if length > input.len() {
                    break;
                }
                let frame = RequestFrame::decode(&input[..length]).unwrap();
                let mut reply = ReplyWriter::new(&mut output, frame.id);
                for check in frame.checks() {
                    let request = check.unwrap().request;
                    reply.decision(&limiter.decide(0, &request).unwrap(), None);
                }
                reply.finish();
                input.drain(..length);
                answers += 1;
            }
            stream.write_all(&output).unwrap();
            output.clear();
        }
    }

    /// Drives a limiter over a unix socket.
    fn drive(
        shape: Shape,
        keys: Keys,
        until: Until<'_>,
        answers_max: usize,
    ) -> Result<LoadTally, BenchError> {
        let folder = Folder::new().unwrap();
        let path = folder.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let target = LoadTarget {
            address: ServerAddress::Unix(path),
            codec: Codec::Frame { is_padded: false },
        };
        let limiter = limiter(3);
        thread::scope(|scope| {
            for _ in 0..shape.connections {
                scope.spawn(|| serve(&listener, &limiter, answers_max));
            }
            Driver::open(&target, shape, keys).and_then(|mut driver| driver.run(until))
        })
    }

    #[test]
    fn sends_every_request_once_and_counts_its_decisions() {
        for (connections, window, checks) in [(1, 1, 1), (1, 8, 16), (3, 4, 2)] {
            let shape = Shape { connections, window, checks, checks_per_s: None };
            let tally = drive(shape, Keys::sequence(0, 1), Until::Sent(30), usize::MAX).unwrap();
            assert_eq!(tally.answered, 30);
            // One key, which has three units.
            assert_eq!(tally.allowed, 3);
            assert_eq!(tally.denied, 30 * checks as u64 - 3);
            assert_eq!((tally.failed, tally.lost), (0, 0));
        }
    }

    #[test]
    fn an_open_loop_counts_latency_from_the_due_time() {
        let shape = Shape { connections: 2, window: 1, checks: 1, checks_per_s: Some(1 << 30) };
        let tally = drive(shape, Keys::sequence(0, 1000), Until::Sent(1000), usize::MAX).unwrap();
        assert_eq!((tally.answered, tally.allowed), (1000, 1000));
        // All were due in the first microsecond, and the last was answered at the end.
        assert!(tally.latency.at(1.0) * 2 > tally.elapsed_ns);
        assert!(tally.lateness.at(1.0) * 2 > tally.elapsed_ns);
    }

    #[test]
    fn an_open_loop_can_change_its_rate() {
        let folder = Folder::new().unwrap();
        let path = folder.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        let limiter = limiter(2);
        let target = LoadTarget {
            address: ServerAddress::Unix(path),
            codec: Codec::Frame { is_padded: false },
        };
        let shape = Shape { connections: 1, window: 1, checks: 1, checks_per_s: Some(1) };
        thread::scope(|scope| {
            scope.spawn(|| serve(&listener, &limiter, usize::MAX));
            let mut driver = Driver::open(&target, shape, Keys::sequence(0, 1)).unwrap();
            driver.set_rate(1 << 30);
            assert_eq!(driver.shape.checks_per_s, Some(1 << 30));
            assert_eq!(driver.run(Until::Sent(1)).unwrap().answered, 1);
        });
    }

    #[test]
    fn a_finished_run_sends_nothing() {
        let shape = Shape { connections: 1, window: 1, checks: 1, checks_per_s: None };
        let tally = drive(shape, Keys::sequence(0, 1), Until::Time(0), usize::MAX).unwrap();
        assert_eq!((tally.answered, tally.elapsed_ns), (0, 0));
        let stop = AtomicBool::new(true);
        let tally = drive(shape, Keys::sequence(0, 1), Until::Stopped(&stop), usize::MAX).unwrap();
        assert_eq!(tally.answered, 0);
    }

    #[test]
    fn a_server_that_goes_away_is_a_failure() {
        let shape = Shape { connections: 1, window: 1, checks: 1, checks_per_s: None };
        let failure = drive(shape, Keys::sequence(0, 9), Until::Sent(9), 4).unwrap_err();
        assert!(failure.to_string().contains("unix://"), "{failure}");
    }
}
