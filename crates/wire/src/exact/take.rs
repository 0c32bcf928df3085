//! The encoding of the limiter's takes, answers and usage.

use limiter::replication::{ExactUsage, SavedUsage, Take, TakeBucket, TakeOp, TakenBucket, When};
use limiter::{Reason, Wait};

use super::codec::{Codec, codec_enum, codec_struct};
use crate::cursor::ByteReader;

codec_struct!(Take { op, buckets });
codec_enum!(TakeOp { 0 Check, 1 Peek, 2 Debit, 3 Refund, 4 Return { when, mark, mark_ns } });
codec_struct!(TakeBucket { rule, hash, cost, least, is_shadow });
codec_struct!(TakenBucket {
    reason,
    units,
    limit,
    remaining,
    reset_after,
    retry_after,
    delay,
    window,
    when,
    usage
});
codec_enum!(When { 0 Untimed, 1 Window { start_ms, length_ms }, 2 At { ns } });
codec_enum!(SavedUsage {
    0 Nothing,
    1 Level { missing, per_ns, per_unit },
    2 Window { start_ms, length_ms, left_ns, units },
    3 Log(ages)
});

impl Codec for ExactUsage {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        SavedUsage::read(cursor).map(Self)
    }
}

impl Codec for Reason {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        Self::ALL.get(usize::from(cursor.u8()?)).copied()
    }
}

impl Codec for Wait {
    fn write(&self, out: &mut Vec<u8>) {
        self.to_ns().write(out);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        u64::read(cursor).map(Self::from_ns)
    }
}
