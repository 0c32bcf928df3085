//! Checks in the Redis protocol, one command for each: a script or `RL.CHECK`.

use std::io::Write;

use load_test::keys::Keys;

use super::resp::{self, Reply};
use super::{ENDPOINT, ReplyCounts};

/// The script in Redis and its arguments.
#[derive(Clone, Debug)]
pub(crate) struct BucketScript {
    /// `EVALSHA`, the script's digest, and one key.
    before_key: Vec<u8>,
    /// Period, burst and cost.
    after_key: Vec<u8>,
}

impl BucketScript {
    /// Calls the script `digest` for a bucket of `burst` units that gains one every `period_ms`.
    pub(crate) fn new(digest: &str, period_ms: u64, burst: u64) -> Self {
        let mut before_key = b"*8\r\n".to_vec();
        for word in [b"EVALSHA".as_slice(), digest.as_bytes(), b"1"] {
            resp::write_word(&mut before_key, word);
        }
        let mut after_key = Vec::new();
        for number in [period_ms, burst, 1] {
            resp::write_word(&mut after_key, number.to_string().as_bytes());
        }
        Self { before_key, after_key }
    }

    /// Calls the script `digest` for a bucket of `burst` units that gains `per_s` per second.
    ///
    /// Times are in microseconds. Decisions depend only on ratios of times, so the sole side effect
    /// is that idle buckets expire a thousand times later.
    pub(crate) fn per_second(digest: &str, per_s: u64, burst: u64) -> Self {
        let mut bucket = Self::new(digest, 0, burst);
        bucket.after_key.clear();
        let period_us = format!("{:.9}", 1e6 / per_s as f64);
        for word in [period_us, burst.to_string(), 1.to_string()] {
            resp::write_word(&mut bucket.after_key, word.as_bytes());
        }
        bucket
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>, keys: &mut Keys, checks: usize, now_ms: u64) {
        for _ in 0..checks {
            self.encode_check(out, &keys.next_key(), now_ms);
        }
    }

    /// Appends a check of `key`. `now` has the same unit as the bucket's period.
    pub(crate) fn encode_check(&self, out: &mut Vec<u8>, key: &[u8], now: u64) {
        let mut digits = [0; 20];
        let mut rest = digits.as_mut_slice();
        let written = write!(rest, "{now}");
        debug_assert!(written.is_ok(), "a 64-bit number has at most 20 digits");
        let left = rest.len();
        let now = &digits[..digits.len() - left];
        out.extend_from_slice(&self.before_key);
        resp::write_word(out, key);
        out.extend_from_slice(&self.after_key);
        resp::write_word(out, now);
    }
}

/// A command that names only the caller, because the server knows the limits.
#[derive(Clone, Debug)]
pub(crate) enum RedisCommand {
    /// `RL.CHECK` of rlnode.
    Check,
    /// The script with three limits, by its digest.
    ThreeLimits(String),
}

impl RedisCommand {
    pub(super) fn encode(&self, out: &mut Vec<u8>, keys: &mut Keys, checks: usize, now_ms: u64) {
        let endpoint = ENDPOINT.as_bytes();
        let mut write = |words: &[&[u8]]| resp::write_command(out, words);
        for _ in 0..checks {
            let (key, address) = keys.next_caller();
            match (self, address.as_deref().map(str::as_bytes)) {
                (Self::Check, None) => write(&[b"RL.CHECK", &key, endpoint]),
                (Self::Check, Some(ip)) => {
                    write(&[b"RL.CHECK", &key, endpoint, b"ATTR", b"ip", ip]);
                }
                (Self::ThreeLimits(digest), ip) => {
                    let ip = ip.expect("the callers of three limits have addresses");
                    // An application would put the number of the current month here.
                    let month = [b"01:".as_slice(), &key].concat();
                    let now = now_ms.to_string();
                    write(&[b"EVALSHA", digest.as_bytes(), b"3", &key, ip, &month, now.as_bytes()]);
                }
            }
        }
    }
}

/// Reads the verdicts of a script or of `RL.CHECK`.
pub(super) fn read(bytes: &[u8], checks: usize) -> Result<Option<ReplyCounts>, &'static str> {
    let mut answered = ReplyCounts::default();
    for _ in 0..checks {
        let Some((reply, taken)) = resp::read_reply(&bytes[answered.bytes..])? else {
            return Ok(None);
        };
        answered.bytes += taken;
        match reply {
            Reply::List { first: Some(1), .. } => answered.allowed += 1,
            Reply::List { first: Some(0), .. } => answered.denied += 1,
            Reply::Error(_) => answered.failed += 1,
            _ => return Err("it is not a result of the command"),
        }
    }
    Ok(Some(answered))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_is_a_command() {
        let bucket = BucketScript::new("abc", 3_600_000, 100);
        let mut out = Vec::new();
        bucket.encode(&mut out, &mut Keys::sequence(0, 10), 2, 1234);
        let mut expected = Vec::new();
        for key in [b"key:0000000000000000", b"key:0000000000000001"] {
            let words: [&[u8]; 8] =
                [b"EVALSHA", b"abc", b"1", key, b"3600000", b"100", b"1", b"1234"];
            resp::write_command(&mut expected, &words);
        }
        assert_eq!(out, expected);
    }

    #[test]
    fn three_limits_have_three_keys() {
        let mut out = Vec::new();
        let mut keys = Keys::sequence(0x01_02_03, 1).with_addresses(true);
        RedisCommand::ThreeLimits("abc".into()).encode(&mut out, &mut keys, 1, 1234);
        let text = String::from_utf8(out).unwrap();
        let words: Vec<_> = text.lines().skip(2).step_by(2).collect();
        assert_eq!(
            words.join(" "),
            "EVALSHA abc 3 key:0000000000010203 10.1.2.3 01:key:0000000000010203 1234"
        );
    }

    #[test]
    fn a_per_second_rate_is_encoded_in_microseconds() {
        let mut out = Vec::new();
        BucketScript::per_second("abc", 3000, 100).encode_check(&mut out, b"k", 1_234_567);
        let mut expected = Vec::new();
        let words: [&[u8]; 8] =
            [b"EVALSHA", b"abc", b"1", b"k", b"333.333333333", b"100", b"1", b"1234567"];
        resp::write_command(&mut expected, &words);
        assert_eq!(out, expected);
    }

    #[test]
    fn the_answer_is_complete_with_the_last_reply() {
        let bytes = b"*3\r\n:1\r\n:9\r\n:0\r\n*3\r\n:0\r\n:0\r\n:5\r\n-ERR x\r\n".as_slice();
        for end in 0..bytes.len() {
            assert_eq!(read(&bytes[..end], 3), Ok(None));
        }
        let answered = read(bytes, 3).unwrap().unwrap();
        assert_eq!(answered.bytes, bytes.len());
        assert_eq!((answered.allowed, answered.denied, answered.failed), (1, 1, 1));
    }

    #[test]
    fn a_reply_that_the_script_does_not_give_is_refused() {
        assert!(read(b"+OK\r\n", 1).is_err());
        assert!(read(b"*1\r\n:2\r\n", 1).is_err());
        assert!(read(b":1\r\n", 1).is_err());
    }
}
