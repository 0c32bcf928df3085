//! Turns the counts of single seconds into judgements that neither flicker nor last for ever.

/// A response may take this long, and so may an operator who changes the file before the gateway.
pub(super) const PATIENCE_NS: u64 = 60_000_000_000;
/// An alarm ends after this time without another check that shows its fault.
const QUIET_NS: u64 = 2 * PATIENCE_NS;

/// Is on while something has been wrong for [`PATIENCE_NS`] without a break.
#[derive(Default)]
pub(super) struct Alarm {
    wrong_since_ns: Option<u64>,
    symptoms: u64,
    last_symptom_ns: u64,
}

impl Alarm {
    /// Returns whether the alarm is on. `symptoms` grows with each check that shows the fault.
    pub(super) fn poll(&mut self, now_ns: u64, is_wrong: bool, symptoms: u64) -> bool {
        if symptoms > std::mem::replace(&mut self.symptoms, symptoms) {
            self.last_symptom_ns = now_ns;
        }
        self.wrong_since_ns = is_wrong.then(|| self.wrong_since_ns.unwrap_or(now_ns));
        let since_ns = self.wrong_since_ns.unwrap_or(now_ns);
        let is_due = now_ns.saturating_sub(since_ns) >= PATIENCE_NS;
        // One burst is no steady fault. A few callers may have hung up before their responses.
        let has_recurred = self.last_symptom_ns.saturating_sub(since_ns) >= PATIENCE_NS / 2;
        is_due && has_recurred && now_ns.saturating_sub(self.last_symptom_ns) < QUIET_NS
    }
}

/// Checks in a row that show a fault.
#[derive(Clone, Copy, Default)]
pub(super) struct Run {
    pub(super) len: u64,
    first_ns: u64,
    last_ns: u64,
}

impl Run {
    pub(super) fn add(&mut self, now_ns: u64, checks: u64) {
        if checks == 0 {
            return;
        }
        if self.len == 0 {
            self.first_ns = now_ns;
        }
        self.len += checks;
        self.last_ns = now_ns;
    }

    pub(super) fn length_ns(self) -> u64 {
        self.last_ns - self.first_ns
    }

    pub(super) fn is_going_on(self, now_ns: u64) -> bool {
        self.len > 0 && now_ns.saturating_sub(self.last_ns) < QUIET_NS
    }
}

/// An exponential moving average of the events in a minute.
#[derive(Clone, Copy, Default)]
pub(super) struct RecentRate {
    /// In thousandths of an event.
    sum: u64,
}

impl RecentRate {
    /// It follows a change within the minute that [`PATIENCE_NS`] leaves of two.
    const TIME_CONSTANT_S: u64 = 20;

    /// Adds the events of one second.
    pub(super) fn add_second(&mut self, events: u64) {
        self.sum -= self.sum.div_ceil(Self::TIME_CONSTANT_S);
        self.sum = self.sum.saturating_add(events.saturating_mul(1_000));
    }

    pub(super) fn per_minute(self) -> u64 {
        self.sum.saturating_mul(60 / Self::TIME_CONSTANT_S) / 1_000
    }
}
