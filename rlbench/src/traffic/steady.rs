//! A steady load: checks in a closed loop, or in an open loop at a constant rate.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use load_test::clock::{self, NS_PER_MS};
use load_test::convert::to_ns;
use load_test::error::BenchError;
use load_test::generator::{Generator, Load, Outages, Pending, Wake};
use load_test::keys::Keys;

use super::LoadTarget;
use super::codec::Codec;
use super::pace::Pace;
use super::tally::LoadTally;

/// How often a run looks for lost requests.
const EXPIRY_INTERVAL_NS: u64 = 100 * NS_PER_MS;

/// The concurrency, batch size and rate of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// Connections of this client; at least 1.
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
    /// The client has sent this many requests.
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

/// The connections and keys of a steady load.
#[derive(Debug)]
pub(crate) struct SteadyClient {
    generator: Generator,
    codec: Codec,
    shape: Shape,
    keys: Keys,
}

impl SteadyClient {
    /// Opens the connections.
    ///
    /// # Errors
    /// Fails if the server does not accept them.
    pub(crate) fn open(target: &LoadTarget, shape: Shape, keys: Keys) -> Result<Self, BenchError> {
        let addresses = std::iter::repeat_n(&target.address, shape.connections);
        let generator = Generator::open(addresses, Outages::Fail)?;
        Ok(Self { generator, codec: target.codec.clone(), shape, keys })
    }

    /// Like [`SteadyClient::run`], for a run that lasts `time`.
    pub(crate) fn run_for(&mut self, time: Duration) -> Result<LoadTally, BenchError> {
        self.run(Until::Time(clock::now_ns().saturating_add(to_ns(time))))
    }

    /// Sends requests until the run ends, then waits for the outstanding replies.
    ///
    /// # Errors
    /// Fails if the server stops answering or sends a malformed reply.
    pub(crate) fn run(&mut self, until: Until<'_>) -> Result<LoadTally, BenchError> {
        let Self { generator, codec, shape, keys } = self;
        let (tally, started_ns) = (LoadTally::new(), clock::now_ns());
        let pace = shape.checks_per_s.map(|rate| Pace::new(started_ns, shape.checks as u64, rate));
        let mut run = SteadyRun {
            codec,
            shape: *shape,
            keys,
            until,
            pace,
            tally,
            sent: 0,
            turn: 0,
            started_ns,
            expired_ns: started_ns,
        };
        generator.run(&mut run)?;
        if let (Some(pace), Until::Time(end_ns)) = (run.pace, until) {
            run.tally.unsent = pace.behind(end_ns);
        }
        Ok(run.tally)
    }
}

/// One call to [`SteadyClient::run`]. The tag of a request is its due time, which a closed loop
/// lacks.
struct SteadyRun<'r> {
    codec: &'r Codec,
    shape: Shape,
    keys: &'r mut Keys,
    until: Until<'r>,
    /// Open loop only.
    pace: Option<Pace>,
    tally: LoadTally,
    sent: u64,
    /// The connection that an open loop tries first.
    turn: usize,
    started_ns: u64,
    /// When the run last looked for lost requests.
    expired_ns: u64,
}

impl Load for SteadyRun<'_> {
    fn send_due(&mut self, now_ns: u64, generator: &mut Generator) -> Result<Wake, BenchError> {
        if now_ns - self.expired_ns >= EXPIRY_INTERVAL_NS {
            self.expired_ns = now_ns;
            self.tally.lost += generator.expire(now_ns)? * self.shape.checks as u64;
        }
        let wake = match self.pace {
            Some(pace) => self.keep_pace(pace, now_ns, generator)?,
            None => self.fill_windows(now_ns, generator)?,
        };
        Ok(if self.is_over(now_ns) && generator.is_idle() { Wake::Never } else { wake })
    }

    fn read_reply(
        &mut self,
        now_ns: u64,
        bytes: &[u8],
        pending: &mut Pending,
    ) -> Result<Option<usize>, String> {
        let reply = self.codec.read(bytes, self.shape.checks).map_err(|it| it.to_string())?;
        let Some(reply) = reply else { return Ok(None) };
        if let Some(request) = pending.take(reply.id)? {
            self.tally.answered += 1;
            self.tally.allowed += reply.allowed;
            self.tally.denied += reply.denied;
            self.tally.failed += reply.failed;
            self.tally.latency.record(now_ns - request.tag.min(request.sent_ns));
            self.tally.elapsed_ns = now_ns - self.started_ns;
        }
        Ok(Some(reply.bytes))
    }
}

impl SteadyRun<'_> {
    fn is_over(&self, now_ns: u64) -> bool {
        self.until.is_over(now_ns, self.sent)
    }

    /// Sends the due requests of an open loop, over the connections in rotation.
    fn keep_pace(
        &mut self,
        mut pace: Pace,
        now_ns: u64,
        generator: &mut Generator,
    ) -> Result<Wake, BenchError> {
        let Shape { connections, window, .. } = self.shape;
        while !self.is_over(now_ns) {
            let mut turns = (0..connections).map(|step| (self.turn + step) % connections);
            let Some(connection) = turns.find(|&it| generator.has_room(it, window)) else { break };
            let due_ns = pace.next_ns();
            if due_ns > now_ns {
                return Ok(Wake::At(due_ns));
            }
            let sent_ns = self.send(generator, connection, due_ns, now_ns)?;
            self.tally.lateness.record(sent_ns - due_ns);
            pace.advance();
            (self.pace, self.turn) = (Some(pace), connection + 1);
        }
        Ok(Wake::AfterReply)
    }

    /// Sends as many requests of a closed loop as the windows take.
    fn fill_windows(&mut self, now_ns: u64, generator: &mut Generator) -> Result<Wake, BenchError> {
        for at in 0..generator.served().len() {
            let connection = generator.served()[at];
            while generator.has_room(connection, self.shape.window) && !self.is_over(now_ns) {
                self.send(generator, connection, u64::MAX, now_ns)?;
            }
        }
        Ok(Wake::AfterReply)
    }

    fn send(
        &mut self,
        generator: &mut Generator,
        connection: usize,
        due_ns: u64,
        now_ns: u64,
    ) -> Result<u64, BenchError> {
        self.sent += 1;
        generator.send(connection, due_ns, |id, out| {
            self.codec.encode(out, id, self.keys, self.shape.checks, now_ns / NS_PER_MS);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixListener;
    use std::thread;

    use limiter::{Limit, Limiter, Plan, Quota, Rate, StoreConfig, Unmatched, WhenFull};
    use load_test::generator::ServerAddress;
    use load_test::process::Folder;
    use wire::{ReplyWriter, RequestFrame};

    use super::*;

    /// A limiter that allows each key `burst` checks.
    fn limiter(burst: u64) -> Limiter {
        let quota = Quota::TokenBucket { rate: Rate { count: 1, period_ns: 1 << 40 }, burst };
        let plan = Plan::compile(vec![Limit::new("l", quota)], Unmatched::Deny).unwrap();
        let config = StoreConfig::new(1 << 20, [0; 16]).with_when_full(WhenFull::Deny);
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
            SteadyClient::open(&target, shape, keys).and_then(|mut client| client.run(until))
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
