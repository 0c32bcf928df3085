//! Counts the calls that lack a value which a limit reads. Such a limit would seem to harm nobody.

use limiter::internals::KEY_FIELD;
use serde::Serialize;

use super::fields::listed;
use super::wanted::{WantedValues, option_for};
use super::{NO_KEY, TraceCall, TraceReport};
use crate::number::grouped;

/// A value that some calls of a trace lack.
#[derive(Debug, Serialize)]
pub struct AbsentValue {
    /// `key`, an attribute, `status`, `bytes` or `cost.UNIT`.
    pub name: String,
    /// The calls without it.
    pub calls: u64,
    /// The limits, overrides and lists that read it.
    pub limits: Vec<String>,
}

pub(super) struct AbsenceCounts {
    pub(super) calls: u64,
    /// A count for each wanted text, and then for each wanted number.
    absent: Vec<u64>,
}

impl AbsenceCounts {
    pub(super) fn new(wanted: &WantedValues) -> Self {
        Self { calls: 0, absent: vec![0; wanted.texts.len() + wanted.numbers.len()] }
    }

    pub(super) fn handle_call(&mut self, wanted: &WantedValues, call: &TraceCall) {
        self.calls += 1;
        let texts = wanted.texts.keys().map(|name| call.text(name).is_none());
        let numbers = wanted.numbers.keys().map(|name| call.number(name).is_none());
        for (count, is_absent) in self.absent.iter_mut().zip(texts.chain(numbers)) {
            *count += u64::from(is_absent);
        }
    }

    pub(super) fn conclude(self, wanted: WantedValues, report: &mut TraceReport) {
        let values = wanted.texts.into_iter().chain(wanted.numbers);
        for ((name, value), calls) in values.zip(self.absent) {
            if calls == 0 || value.limits.is_empty() {
                continue;
            }
            let limits = listed(&value.limits);
            let share = format!("{} of {} calls", grouped(calls), grouped(self.calls));
            report.notes.push(if calls == self.calls {
                format!(
                    "{limits} cannot be judged: no call has `{name}`; log it as `{}`, or name its \
                     field with `{}`",
                    value.fields[0],
                    option_for(&name)
                )
            } else if name == KEY_FIELD && !wanted.is_forwarded {
                format!("{share} had no key, and counted under `{NO_KEY}`")
            } else {
                format!("{share} had no `{name}`, which is read by {limits}")
            });
            report.absent.push(AbsentValue { name, calls, limits: value.limits });
        }
    }
}
