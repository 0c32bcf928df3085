//! Keeps the calls of a trace as records that are sorted by time.
//!
//! A small reorder buffer is not enough, because people join the logs of several hosts with `cat`.

use std::io;

use limiter::internals::Ambiguity;

use super::{CallKind, CallValue, TraceCall};
use crate::compare::progress::Progress;
use crate::compare::record::{RecordReader, RecordWriter};
use crate::compare::sort::{Merge, SortedRuns};

/// A call's kind is written as its index here.
const KINDS: [CallKind; 5] = [
    CallKind::Check,
    CallKind::Forwarded(None),
    CallKind::Forwarded(Some(Ambiguity::Path)),
    CallKind::Forwarded(Some(Ambiguity::Target)),
    CallKind::Forwarded(Some(Ambiguity::TooManyValues)),
];

/// The calls of a trace in time order.
pub struct SortedCalls {
    runs: SortedRuns,
    merge: Merge,
    pub(in crate::compare) progress: Progress,
}

impl SortedCalls {
    pub(super) fn new(runs: SortedRuns, progress: Progress) -> io::Result<Self> {
        Ok(Self { merge: runs.merge(progress, "replaying")?, runs, progress })
    }

    /// Returns the next call, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the temporary file is unreadable.
    pub fn next_call(&mut self) -> io::Result<Option<TraceCall>> {
        let mut call = TraceCall::default();
        Ok(self.advance(&mut call)?.then_some(call))
    }

    /// Like [`Self::next_call`], but an empty trace is an error.
    pub(crate) fn first_call(&mut self) -> io::Result<TraceCall> {
        self.next_call()?.ok_or_else(|| io::Error::other("it contains no calls"))
    }

    /// Turns `call` into the next call, which reuses its memory. Returns `false` at the end.
    pub(crate) fn advance(&mut self, call: &mut TraceCall) -> io::Result<bool> {
        let Some((unix_ns, record)) = self.merge.next_record()? else { return Ok(false) };
        call.unix_ns = unix_ns;
        read_call(record, call);
        Ok(true)
    }

    pub(crate) fn skip(&mut self, calls: u64) -> io::Result<()> {
        (0..calls).try_for_each(|_| self.merge.next_record().map(drop))
    }

    /// Goes back to before the first call, for another `activity`.
    pub(crate) fn rewind(&mut self, activity: &'static str) -> io::Result<()> {
        self.merge = self.runs.merge(self.progress, activity)?;
        Ok(())
    }
}

/// Writes all but the time, which is the record's key.
pub(super) fn write_call(mut record: RecordWriter<'_>, call: &TraceCall) {
    record.number(call.cost);
    let kind = KINDS.iter().position(|kind| *kind == call.kind);
    record.size(kind.expect("only the target of a logged request can be ambiguous"));
    for text in [&call.key, &call.endpoint, &call.address, &call.agent] {
        record.text(text);
    }
    record.size(call.values.len());
    for value in &call.values {
        record.number(value.may_differ.into());
        record.number(value.is_secret.into());
        record.text(value.name.as_bytes());
        record.size(value.readings.len());
        value.readings.iter().for_each(|text| record.text(text));
    }
    record.size(call.numbers.len());
    for (name, number) in &call.numbers {
        record.text(name.as_bytes());
        record.number(*number);
    }
}

fn read_call(mut record: RecordReader<'_>, call: &mut TraceCall) {
    let as_name = |bytes| str::from_utf8(bytes).expect("it was written as a name");
    call.cost = record.number();
    call.kind = KINDS[record.size()];
    for text in [&mut call.key, &mut call.endpoint, &mut call.address, &mut call.agent] {
        record.text().clone_into(text);
    }
    call.values.resize_with(record.size(), CallValue::default);
    for value in &mut call.values {
        value.may_differ = record.number() != 0;
        value.is_secret = record.number() != 0;
        as_name(record.text()).clone_into(&mut value.name);
        value.readings.resize_with(record.size(), Vec::new);
        value.readings.iter_mut().for_each(|text| record.text().clone_into(text));
    }
    call.numbers.resize_with(record.size(), Default::default);
    for (name, number) in &mut call.numbers {
        as_name(record.text()).clone_into(name);
        *number = record.number();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_call_comes_back_whatever_was_read_before(rows: [(u64, [Vec<u8>; 4]); 4]) {
            let mut read = TraceCall::default();
            for (cost, [key, endpoint, address, agent]) in rows {
                let value = CallValue {
                    name: "plan".into(),
                    readings: vec![address.clone(); key.len() % 3],
                    may_differ: cost & 1 == 0,
                    is_secret: cost & 2 == 0,
                };
                let kind = KINDS[address.len() % KINDS.len()];
                let values = vec![value; endpoint.len() % 3];
                let numbers = vec![("bytes".into(), !cost); key.len() % 2];
                let call = TraceCall {
                    unix_ns: 0, key, endpoint, cost, address, agent, kind, values, numbers
                };
                let mut bytes = Vec::new();
                write_call(RecordWriter(&mut bytes), &call);
                read_call(RecordReader(&bytes), &mut read);
                prop_assert_eq!(&read, &call);
            }
        }
    }
}
