//! Waits in epoll until a socket is ready or the next request is due. It neither sends nor
//! receives.

use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};

use super::connection::Connection;
use crate::clock;
use crate::convert::to_usize;
use crate::error::BenchError;

/// Events per wait. The next wait returns any others.
const EVENTS_MAX: usize = 64;
/// The timer's epoll token, distinct from every connection index.
const TIMER: u64 = u64::MAX;

/// An epoll instance with a timer.
#[derive(Debug)]
pub(super) struct Waiter {
    epoll: OwnedFd,
    timer: OwnedFd,
    /// The time for which the timer is armed.
    due_ns: Option<u64>,
    /// Whether each connection is registered for write readiness.
    waits_to_write: Vec<bool>,
}

impl Waiter {
    /// Registers `connections`, with their indices as tokens.
    pub(super) fn new(connections: &[Connection]) -> Result<Self, BenchError> {
        let open = || -> Result<Self, Errno> {
            let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
            let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
            epoll::add(&epoll, &timer, EventData::new_u64(TIMER), EventFlags::IN)?;
            for (index, connection) in connections.iter().enumerate() {
                let data = EventData::new_u64(index as u64);
                epoll::add(&epoll, connection.fd(), data, EventFlags::IN)?;
            }
            Ok(Self { epoll, timer, due_ns: None, waits_to_write: vec![false; connections.len()] })
        };
        open().map_err(|error| BenchError::because("epoll", error))
    }

    /// Registers the connection for write readiness only while it has pending output.
    pub(super) fn update_interest(
        &mut self,
        index: usize,
        connection: &Connection,
    ) -> Result<(), BenchError> {
        if self.waits_to_write[index] == connection.has_unsent() {
            return Ok(());
        }
        self.waits_to_write[index] = connection.has_unsent();
        let mut events = EventFlags::IN;
        events.set(EventFlags::OUT, connection.has_unsent());
        epoll::modify(&self.epoll, connection.fd(), EventData::new_u64(index as u64), events)
            .map_err(|error| BenchError::because("epoll", error))
    }

    /// Arms the timer for `due_ns`, or disarms it. A change clears an earlier expiry.
    pub(super) fn set_timer(&mut self, due_ns: Option<u64>) -> Result<(), BenchError> {
        if std::mem::replace(&mut self.due_ns, due_ns) == due_ns {
            return Ok(());
        }
        let spec = Itimerspec {
            it_interval: clock::timespec(0),
            it_value: clock::timespec(due_ns.unwrap_or(0)),
        };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &spec)
            .map(|_| ())
            .map_err(|error| BenchError::because("timerfd", error))
    }

    /// Waits for at most `timeout_ns` and fills `ready` with the indices of ready connections.
    pub(super) fn wait(&self, timeout_ns: u64, ready: &mut Vec<usize>) -> Result<(), BenchError> {
        ready.clear();
        let mut buffer = [MaybeUninit::uninit(); EVENTS_MAX];
        match epoll::wait(&self.epoll, &mut buffer, Some(&clock::timespec(timeout_ns))) {
            Ok((events, _)) => {
                let indices = events.iter().map(|event| event.data.u64());
                let of_connections = indices.filter(|&index| index != TIMER);
                ready.extend(of_connections.map(to_usize));
                Ok(())
            }
            Err(Errno::INTR) => Ok(()),
            Err(error) => Err(BenchError::because("epoll", error)),
        }
    }
}
