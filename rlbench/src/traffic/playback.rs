//! Plays a schedule as an open loop, and records each reply with its time. It does not evaluate
//! them.

use limiter::Request;
use load_test::clock;
use load_test::convert::to_usize;
use load_test::error::BenchError;
use load_test::generator::{Generator, Load, Outages, Pending, SENDS_IN_A_ROW, Wake};
use wire::RequestWriter;

use super::LoadTarget;
use super::codec::{Codec, ReplyCounts};

const NS_PER_US: u64 = 1000;

/// What all checks of a run have in common.
#[derive(Clone, Debug)]
pub(crate) struct RequestNames {
    /// At least one. The keys take them in turn, by their numbers.
    pub(crate) endpoints: Vec<String>,
    /// A key is this prefix followed by a number.
    pub(crate) prefix: String,
}

/// One frame of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScheduledFrame {
    /// The due time, counted from the start of the run.
    pub(crate) at_ns: u64,
    /// Index of the node.
    pub(crate) node: usize,
    /// Number of the key, from 0 on.
    pub(crate) key: u64,
    /// Checks in it; at least 1.
    pub(crate) checks: u64,
    /// The number of the frame's burst, if any.
    pub(crate) burst: Option<u64>,
}

impl ScheduledFrame {
    /// A frame with one check.
    pub(crate) fn single(at_ns: u64, node: usize, key: u64) -> Self {
        Self { at_ns, node, key, checks: 1, burst: None }
    }
}

/// The record of one frame. Times count from the start of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FrameRecord {
    /// The time just before sending, if the frame was sent.
    pub(crate) sent_ns: Option<u64>,
    /// The time just after receiving the reply, if one arrived.
    pub(crate) received_ns: Option<u64>,
    /// The outcomes in the reply.
    pub(crate) answered: ReplyCounts,
}

/// Sends `frames` over one connection to each of `targets`, starting at `started_ns`. The targets
/// all take frames, or all run the Redis script. Returns one record per frame.
///
/// # Errors
/// Fails if a connection fails.
pub(crate) fn run(
    frames: &[ScheduledFrame],
    targets: &[LoadTarget],
    names: &RequestNames,
    started_ns: u64,
) -> Result<Vec<FrameRecord>, BenchError> {
    let records = vec![FrameRecord::default(); frames.len()];
    let mut playback = Playback { frames, targets, names, started_ns, next: 0, records };
    let addresses = targets.iter().map(|target| &target.address);
    Generator::open(addresses, Outages::Tolerate)?.run(&mut playback)?;
    Ok(playback.records)
}

/// The tag of a request is the index of its frame.
struct Playback<'p> {
    frames: &'p [ScheduledFrame],
    targets: &'p [LoadTarget],
    names: &'p RequestNames,
    started_ns: u64,
    next: usize,
    records: Vec<FrameRecord>,
}

impl Load for Playback<'_> {
    fn send_due(&mut self, now_ns: u64, generator: &mut Generator) -> Result<Wake, BenchError> {
        for frame in self.frames[self.next..].iter().take(SENDS_IN_A_ROW) {
            if self.started_ns + frame.at_ns > now_ns {
                break;
            }
            if generator.has_room(frame.node, usize::MAX) {
                let write = |id, out: &mut _| self.write(frame, id, out);
                let sent_ns = generator.send(frame.node, self.next as u64, write)?;
                self.records[self.next].sent_ns = Some(sent_ns - self.started_ns);
            }
            self.next += 1;
        }
        let next = self.frames.get(self.next);
        Ok(next.map_or_else(|| generator.linger(now_ns), |it| Wake::At(self.started_ns + it.at_ns)))
    }

    fn read_reply(
        &mut self,
        now_ns: u64,
        bytes: &[u8],
        pending: &mut Pending,
    ) -> Result<Option<usize>, String> {
        let checks = pending.oldest().map_or(1, |it| self.frames[to_usize(it.tag)].checks);
        let reply = self.targets[0].codec.read(bytes, to_usize(checks));
        let Some(mut answered) = reply.map_err(|it| it.to_string())? else { return Ok(None) };
        if let Some(request) = pending.take(answered.id)? {
            let index = to_usize(request.tag);
            // An error frame has no count of checks.
            answered.failed =
                self.frames[index].checks.saturating_sub(answered.allowed + answered.denied);
            let record = &mut self.records[index];
            (record.received_ns, record.answered) = (Some(now_ns - self.started_ns), answered);
        }
        Ok(Some(answered.bytes))
    }
}

impl Playback<'_> {
    fn write(&self, frame: &ScheduledFrame, id: u64, out: &mut Vec<u8>) -> Result<(), BenchError> {
        let RequestNames { endpoints, prefix } = self.names;
        let endpoint = &endpoints[to_usize(frame.key % endpoints.len() as u64)];
        let key = format!("{prefix}{}", frame.key);
        match &self.targets[frame.node].codec {
            Codec::Redis(bucket) => {
                let now_us = clock::now_ns() / NS_PER_US;
                (0..frame.checks).for_each(|_| bucket.encode_check(out, key.as_bytes(), now_us));
            }
            Codec::Frame { is_padded } => {
                let mut writer = RequestWriter::new(out, id);
                let request = Request::check(endpoint.as_bytes(), key.as_bytes());
                (0..frame.checks)
                    .try_for_each(|_| writer.check(&request, None))
                    .map_err(|_| BenchError::new("the endpoint or key is too long for a frame"))?;
                if *is_padded { writer.pad_for_reply() } else { writer }.finish();
            }
            other => unreachable!("no command plays a schedule as {other:?}"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, UdpSocket};
    use std::thread;

    use load_test::generator::ServerAddress;

    use super::*;
    use crate::traffic::codec::BucketScript;

    /// Plays frames of these sizes against `serve`. Returns allowed, denied and failed.
    fn play(target: LoadTarget, sizes: &[u64], serve: impl FnOnce() + Send) -> Vec<[u64; 3]> {
        let single = ScheduledFrame::single(0, 0, 3);
        let frames = sizes.iter().map(|&checks| ScheduledFrame { checks, ..single });
        let names = RequestNames { endpoints: vec!["GET /".into()], prefix: "run-1-".into() };
        let records = thread::scope(|scope| {
            scope.spawn(serve);
            run(&frames.collect::<Vec<_>>(), &[target], &names, clock::now_ns()).unwrap()
        });
        records.iter().map(|it| it.answered).map(|it| [it.allowed, it.denied, it.failed]).collect()
    }

    #[test]
    fn a_datagram_has_the_checks_of_one_key_and_an_error_fails_them_all() {
        let server = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        let target = LoadTarget::frames(ServerAddress::Udp(server.local_addr().unwrap()));
        let serve = || {
            let mut bytes = [0; 2048];
            let (length, sender) = server.recv_from(&mut bytes).unwrap();
            let frame = wire::RequestFrame::decode(&bytes[..length]).unwrap();
            assert_eq!(frame.checks().count(), 2);
            for check in frame.checks().map(Result::unwrap) {
                let expected = Request::check(b"GET /", b"run-1-3");
                assert_eq!(format!("{:?}", check.request), format!("{expected:?}"));
            }
            let mut reply = Vec::new();
            wire::write_error(&mut reply, frame.id, wire::ErrorCode::Busy);
            server.send_to(&reply, sender).unwrap();
        };
        assert_eq!(play(target, &[2], serve), [[0, 0, 2]]);
    }

    #[test]
    fn redis_replies_match_requests_in_order() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let target = LoadTarget {
            address: ServerAddress::Tcp(listener.local_addr().unwrap()),
            codec: Codec::Redis(BucketScript::per_second("abc", 10, 5)),
        };
        let serve = || {
            let (mut server, _) = listener.accept().unwrap();
            assert!(server.read(&mut [0; 4096]).unwrap() > 0);
            server.write_all(b"*3\r\n:1\r\n:4\r\n:0\r\n*3\r\n:0\r\n:0\r\n:5\r\n*3\r\n:1").unwrap();
            server.write_all(b"\r\n:3\r\n:0\r\n").unwrap();
            server.read_to_end(&mut Vec::new()).unwrap();
        };
        assert_eq!(play(target, &[2, 1], serve), [[1, 1, 0], [1, 0, 0]]);
    }
}
