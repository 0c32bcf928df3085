//! Sorts records by a number, in bounded memory: a stable external merge sort.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Cursor, Read, Seek, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

use super::progress::Progress;
use super::record::{RecordReader, RecordWriter};

/// This fits about 300,000 calls of an access log.
const BUFFER_BYTES_MAX: usize = 64 << 20;
/// Merging takes this much for each run.
const RUN_BUFFER_BYTES: usize = 32 << 10;

/// Collects records in memory, and moves each full buffer to a temporary file as a sorted run.
pub(super) struct Sorter {
    bytes: Vec<u8>,
    /// The key of each record in `bytes`, and its place there.
    index: Vec<(u64, Range<u32>)>,
    buffer_bytes_max: usize,
    /// The file has no name, so no other user can open it and it ends with the process.
    file: Option<Rc<File>>,
    runs: Vec<Run>,
}

/// Sorted records, each after its key as `u64` and its length as `u32`.
struct Run {
    records: u64,
    place: Place,
}

enum Place {
    Memory(Rc<[u8]>),
    File(FileCursor),
}

/// All records. They can be read any number of times.
pub(super) struct SortedRuns(Vec<Run>);

/// One pass over the records, by key. Those with equal keys come as they were pushed.
pub(super) struct Merge {
    /// Each run, with the number of its unread records.
    runs: Vec<(BufReader<Box<dyn Read>>, u64)>,
    /// The next key of each run, and the index of that run.
    heads: BinaryHeap<Reverse<(u64, usize)>>,
    record: Vec<u8>,
    done: u64,
    total: u64,
    progress: Progress,
    activity: &'static str,
}

impl Default for Sorter {
    fn default() -> Self {
        Self {
            bytes: Vec::new(),
            index: Vec::new(),
            buffer_bytes_max: BUFFER_BYTES_MAX,
            file: None,
            runs: Vec::new(),
        }
    }
}

impl Sorter {
    pub(super) fn push(
        &mut self,
        key: u64,
        write: impl FnOnce(RecordWriter<'_>),
    ) -> io::Result<()> {
        let end = |bytes: &[u8]| u32::try_from(bytes.len()).expect("buffer and lines are bounded");
        let start = end(&self.bytes);
        write(RecordWriter(&mut self.bytes));
        self.index.push((key, start..end(&self.bytes)));
        if self.bytes.len() + size_of_val(&self.index[..]) < self.buffer_bytes_max {
            return Ok(());
        }
        self.spill()
    }

    pub(super) fn finish(mut self) -> io::Result<SortedRuns> {
        if self.file.is_some() {
            self.spill()?;
            return Ok(SortedRuns(self.runs));
        }
        let mut sorted = Vec::new();
        let records = self.write_run(&mut sorted)?;
        drop(self);
        Ok(SortedRuns(vec![Run { records, place: Place::Memory(sorted.into()) }]))
    }

    fn spill(&mut self) -> io::Result<()> {
        self.append_to_file().map_err(|error| {
            io::Error::other(format!(
                "sorting it needs a temporary file, which cannot be written: {error}; \
                 set `TMPDIR` to a folder with free space"
            ))
        })
    }

    fn append_to_file(&mut self) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => Rc::clone(file),
            None => Rc::clone(self.file.insert(Rc::new(tempfile::tempfile()?))),
        };
        let position = file.as_ref().stream_position()?;
        let records = self.write_run(&mut file.as_ref())?;
        self.runs.push(Run { records, place: Place::File(FileCursor { file, position }) });
        Ok(())
    }

    /// Empties the buffer into `output`, and returns the number of its records.
    fn write_run(&mut self, output: &mut dyn Write) -> io::Result<u64> {
        let mut output = BufWriter::with_capacity(8 * RUN_BUFFER_BYTES, output);
        let records = self.index.len() as u64;
        self.index.sort_by_key(|(key, _)| *key);
        for (key, Range { start, end }) in self.index.drain(..) {
            output.write_all(&key.to_le_bytes())?;
            output.write_all(&(end - start).to_le_bytes())?;
            output.write_all(&self.bytes[start as usize..end as usize])?;
        }
        self.bytes.clear();
        output.flush()?;
        Ok(records)
    }
}

impl SortedRuns {
    /// Begins a pass, which `progress` calls `activity`.
    pub(super) fn merge(&self, progress: Progress, activity: &'static str) -> io::Result<Merge> {
        let mut runs = Vec::new();
        let mut heads = BinaryHeap::new();
        for run in self.0.iter().filter(|run| run.records > 0) {
            let input: Box<dyn Read> = match &run.place {
                Place::Memory(bytes) => Box::new(Cursor::new(Rc::clone(bytes))),
                Place::File(cursor) => Box::new(cursor.clone()),
            };
            let mut input = BufReader::with_capacity(RUN_BUFFER_BYTES, input);
            heads.push(Reverse((u64::from_le_bytes(read_bytes(&mut input)?), runs.len())));
            runs.push((input, run.records));
        }
        let total = self.0.iter().map(|run| run.records).sum();
        Ok(Merge { runs, heads, record: Vec::new(), done: 0, total, progress, activity })
    }
}

impl Merge {
    /// The key of the record that comes next.
    pub(super) fn peek_key(&self) -> Option<u64> {
        self.heads.peek().map(|Reverse((key, _))| *key)
    }

    /// Returns the next key and its record, or `None` at the end.
    pub(super) fn next_record(&mut self) -> io::Result<Option<(u64, RecordReader<'_>)>> {
        let Some(mut head) = self.heads.peek_mut() else { return Ok(None) };
        let Reverse((key, run)) = *head;
        let (input, unread) = &mut self.runs[run];
        self.record.resize(u32::from_le_bytes(read_bytes(input)?) as usize, 0);
        input.read_exact(&mut self.record)?;
        *unread -= 1;
        if *unread == 0 {
            PeekMut::pop(head);
        } else {
            *head = Reverse((u64::from_le_bytes(read_bytes(input)?), run));
        }
        self.done += 1;
        self.progress.handle_step(self.activity, self.done, self.total);
        Ok(Some((key, RecordReader(&self.record))))
    }
}

fn read_bytes<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

/// A read position of its own in a shared file. All runs together then need one descriptor.
#[derive(Clone)]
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_buffer_size_gives_the_order_of_a_stable_sort_in_each_pass(
            mut rows in proptest::collection::vec((0_u64..9, any::<Vec<u8>>()), 30),
            buffer_bytes_max in 1_usize..4_000,
        ) {
            let mut sorter = Sorter { buffer_bytes_max, ..Sorter::default() };
            for (key, text) in &rows {
                sorter.push(*key, |mut record| record.text(text)).unwrap();
            }
            prop_assert!(sorter.file.is_some() || buffer_bytes_max > 500);
            rows.sort_by_key(|(key, _)| *key);
            let runs = sorter.finish().unwrap();
            for _ in 0..2 {
                let mut merge = runs.merge(Progress::default(), "").unwrap();
                let mut sorted = Vec::new();
                while let Some((key, mut record)) = merge.next_record().unwrap() {
                    sorted.push((key, record.text().to_vec()));
                }
                prop_assert_eq!(&sorted, &rows);
            }
        }
    }
}
