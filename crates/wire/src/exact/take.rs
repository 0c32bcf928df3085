//! The encoding of the limiter's takes, answers and usage.

use limiter::internals::{
    DoubtedTakes, ExactUsage, LeaderTime, OwedTakes, SavedUsage, Take, TakeBucket, TakeNote,
    TakeOp, TakenBucket, When, unknown_variant,
};
use limiter::{BillingDay, Calendar, CalendarSpan, Quota, Rate, Reason, Wait, Window};

use super::Takes;
use super::codec::{Codec, codec_enum, codec_struct};
use crate::cursor::ByteReader;

codec_enum!(TakeNote { 0 Quotas(a), 1 FirstKeeper, 2 Undoes(a) });
codec_struct!(Rate { count, period_ns });
codec_enum!(Window { 0 Period(a), 1 Calendar(a) } else unknown_variant());
codec_enum!(Quota {
    0 LeakyBucket { rate, burst, queue },
    1 FixedWindow { limit, window },
    2 SlidingWindow { limit, period_ns },
    3 SlidingLog { limit, period_ns },
    4 TokenBucket { rate, burst },
    5 Concurrency { limit, lease_ns },
    6 Deny,
    7 Unlimited,
    8 Carried
} else unknown_variant());
codec_enum!(TakeOp {
    0 Check,
    1 Peek,
    2 Debit,
    3 Refund,
    4 Return { when, mark, mark_ns },
    5 Withdraw(a)
});
codec_struct!(LeaderTime { epoch, unix_ns });
codec_struct!(OwedTakes { unsent, doubted });
codec_struct!(DoubtedTakes { row, id, sent_ns, takes });
codec_struct!(Take { op, buckets, notes });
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

/// The notes follow all takes.
impl Codec for Takes {
    fn write(&self, out: &mut Vec<u8>) {
        [self.id, self.sender_ns, self.takes.len() as u64].write(out);
        for take in &self.takes {
            take.op.write(out);
            take.buckets.write(out);
        }
        if self.takes.iter().any(|take| !take.notes.is_empty()) {
            true.write(out);
            self.takes.iter().for_each(|take| take.notes.write(out));
        }
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        let (id, sender_ns) = Codec::read(cursor)?;
        let takes = Vec::read(cursor)?.into_iter().map(|(op, buckets)| Take::new(op, buckets));
        let mut takes: Vec<_> = takes.collect();
        if bool::read(cursor) == Some(true) {
            for take in &mut takes {
                take.notes = Codec::read(cursor)?;
            }
        }
        Some(Self { id, sender_ns, takes })
    }
}

impl Codec for Calendar {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.span().to_number());
        self.zone().to_owned().write(out);
        out.extend(self.billing_day().map_or([0; 2], |it| [it.month(), it.day()]));
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        let span = CalendarSpan::from_number(cursor.u8()?)?;
        let calendar = Self::new(span, &String::read(cursor)?).ok()?;
        match (cursor.u8()?, cursor.u8()?) {
            (0, 0) => Some(calendar),
            (month, day) => Some(calendar.with_billing_day(BillingDay::new(month, day)?)),
        }
    }
}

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
