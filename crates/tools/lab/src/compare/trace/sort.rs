//! Sorts calls by time: a stable external merge sort.
//!
//! A small reorder buffer is not enough, because people join the logs of several hosts with `cat`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::{iter, mem};

use super::spill::{read_call, write_call};
use super::{CallValue, TraceCall};

/// Collects calls in memory, and moves each full buffer to a temporary file as a sorted run.
pub(super) struct CallSorter {
    buffer: Vec<TraceCall>,
    buffer_bytes: usize,
    buffer_bytes_max: usize,
    /// The file has no name, so no other user can open it and it ends with the process.
    file: Option<Rc<File>>,
    runs: Vec<SortedRun>,
}

type SortedRun = Box<dyn Iterator<Item = io::Result<TraceCall>>>;

/// The calls of a trace in time order.
pub struct SortedCalls {
    runs: Vec<SortedRun>,
    /// The next call of each run, after its time and the index of the run.
    heads: BinaryHeap<Reverse<(u64, usize, TraceCall)>>,
}

impl Default for CallSorter {
    fn default() -> Self {
        Self {
            buffer: Vec::new(),
            buffer_bytes: 0,
            buffer_bytes_max: BUFFER_BYTES_MAX,
            file: None,
            runs: Vec::new(),
        }
    }
}

impl CallSorter {
    pub(super) fn push(&mut self, call: TraceCall) -> io::Result<()> {
        self.buffer_bytes += bytes_in_memory(&call);
        self.buffer.push(call);
        if self.buffer_bytes < self.buffer_bytes_max {
            return Ok(());
        }
        self.spill().map_err(|error| {
            io::Error::other(format!(
                "sorting it needs a temporary file, which cannot be written: {error}; \
                 set `TMPDIR` to a folder with free space"
            ))
        })
    }

    pub(super) fn finish(mut self) -> io::Result<SortedCalls> {
        let last = self.take_sorted();
        self.runs.push(Box::new(last.into_iter().map(Ok)));
        let mut calls = SortedCalls { runs: self.runs, heads: BinaryHeap::new() };
        (0..calls.runs.len()).try_for_each(|run| calls.advance(run))?;
        Ok(calls)
    }

    fn take_sorted(&mut self) -> Vec<TraceCall> {
        self.buffer_bytes = 0;
        self.buffer.sort_by_key(|call| call.unix_ns);
        mem::take(&mut self.buffer)
    }

    fn spill(&mut self) -> io::Result<()> {
        let calls = self.take_sorted();
        let file = match &self.file {
            Some(file) => file,
            None => &*self.file.insert(Rc::new(tempfile::tempfile()?)),
        };
        let mut writer = BufWriter::new(file.as_ref());
        let position = writer.stream_position()?;
        calls.iter().try_for_each(|call| write_call(&mut writer, call))?;
        writer.flush()?;
        let mut reader = BufReader::new(FileCursor { file: Rc::clone(file), position });
        let run = iter::repeat_with(move || read_call(&mut reader)).take(calls.len());
        self.runs.push(Box::new(run));
        Ok(())
    }
}

impl SortedCalls {
    /// Returns the next call, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the temporary file is unreadable.
    pub fn next_call(&mut self) -> io::Result<Option<TraceCall>> {
        let Some(Reverse((_, run, call))) = self.heads.pop() else { return Ok(None) };
        self.advance(run)?;
        Ok(Some(call))
    }

    /// Like [`Self::next_call`], but an empty trace is an error.
    pub(crate) fn first_call(&mut self) -> io::Result<TraceCall> {
        self.next_call()?.ok_or_else(|| io::Error::other("it contains no calls"))
    }

    fn advance(&mut self, run: usize) -> io::Result<()> {
        if let Some(call) = self.runs[run].next().transpose()? {
            self.heads.push(Reverse((call.unix_ns, run, call)));
        }
        Ok(())
    }
}

/// A read position of its own in a shared file. All runs together then need one descriptor.
struct FileCursor {
    file: Rc<File>,
    position: u64,
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read_at(buffer, self.position)?;
        self.position += len as u64;
        Ok(len)
    }
}

fn bytes_in_memory(call: &TraceCall) -> usize {
    let texts = call.key.len() + call.endpoint.len() + call.address.len();
    let values = call.values.iter().map(|it| size_of::<CallValue>() + it.name.len());
    let readings = call.values.iter().flat_map(|it| &it.readings);
    let readings = readings.map(|it| size_of::<Vec<u8>>() + it.len());
    let numbers = call.numbers.iter().map(|it| size_of_val(it) + it.0.len());
    size_of::<TraceCall>() + texts + values.chain(readings).chain(numbers).sum::<usize>()
}

/// This fits up to 400,000 calls. Merging takes a further 8 KiB for each run.
const BUFFER_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::compare::trace::spill::KINDS;

    proptest! {
        #[test]
        fn any_buffer_size_gives_the_order_of_a_stable_sort(
            rows in proptest::collection::vec((0_u64..9, any::<u64>(), any::<[Vec<u8>; 3]>()), 30),
            buffer_bytes_max in 1_usize..2_000,
        ) {
            let mut sorter = CallSorter { buffer_bytes_max, ..CallSorter::default() };
            let mut expected = Vec::new();
            for (unix_ns, cost, [key, endpoint, address]) in rows {
                let value = CallValue {
                    name: "plan".into(),
                    readings: vec![address.clone(); key.len() % 3],
                    may_differ: cost & 1 == 0,
                    is_secret: cost & 2 == 0,
                };
                let kind = KINDS[address.len() % KINDS.len()];
                let values = vec![value; endpoint.len() % 3];
                let numbers = vec![("bytes".into(), !cost); key.len() % 2];
                let call =
                    TraceCall { unix_ns, key, endpoint, cost, address, kind, values, numbers };
                expected.push(call.clone());
                sorter.push(call).unwrap();
            }
            prop_assert!(sorter.file.is_some());
            expected.sort_by_key(|call| call.unix_ns);
            let mut calls = sorter.finish().unwrap();
            let sorted: Vec<_> = iter::from_fn(|| calls.next_call().unwrap()).collect();
            prop_assert_eq!(sorted, expected);
        }
    }
}
