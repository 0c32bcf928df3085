//! The file in which a node that stops leaves what it has yet to settle with the leader of the exact
//! limits. `crates/exact/design.md` specifies it.
//!
//! It is no part of the journal, whose frames may be loaded many times: a take must count only once.

use limiter::internals::{OwedTakes, TAKE_AGE_NS_MAX, TakeOp, When};
use wire::exact::{read_owed, write_owed};

use crate::clocks::HostClocks;

/// Returns the file for the `owed` takes of a limiter with this `fingerprint`.
pub fn to_file(owed: &OwedTakes, fingerprint: u64, clocks: HostClocks) -> Vec<u8> {
    let head = [fingerprint, clocks.boot_id, clocks.boot_ns, clocks.unix_ns];
    let mut file = head.map(u64::to_le_bytes).concat();
    write_owed(&mut file, owed);
    file.extend(crc32fast::hash(&file).to_le_bytes());
    file
}

/// Returns the takes in `file`, with their times on the limiter's clock as of `clocks`.
///
/// # Errors
/// The message says why none of the file can be used.
pub fn from_file(
    file: &[u8],
    fingerprint: u64,
    clocks: HostClocks,
) -> Result<OwedTakes, &'static str> {
    let ([written_by, boot_id, boot_ns, unix_ns], mut owed) =
        decode(file).ok_or("it is damaged, or of a newer format")?;
    let written = HostClocks { boot_id, boot_ns, unix_ns };
    let age_ns = clocks.since(written);
    if written_by != fingerprint {
        return Err("it was written with another secret");
    } else if age_ns > TAKE_AGE_NS_MAX {
        return Err("it is older than a week");
    }
    // A reboot restarts the limiter's clock.
    let shift_ns = (clocks.node_ns() - age_ns).wrapping_sub(written.node_ns()).cast_signed();
    let shift = |ns: &mut u64| *ns = ns.saturating_add_signed(shift_ns);
    owed.doubted.iter_mut().for_each(|it| shift(&mut it.sent_ns));
    for take in owed.doubted.iter_mut().flat_map(|it| &mut it.takes).chain(&mut owed.unsent) {
        if let TakeOp::Return { when: When::At { ns }, .. } = &mut take.op {
            shift(ns);
        }
    }
    Ok(owed)
}

fn decode(file: &[u8]) -> Option<([u64; 4], OwedTakes)> {
    let (content, checksum) = file.split_last_chunk()?;
    (crc32fast::hash(content) == u32::from_le_bytes(*checksum)).then_some(())?;
    let head: &[[u8; 8]; 4] = content.as_chunks().0.first_chunk()?;
    Some((head.map(u64::from_le_bytes), read_owed(&content[size_of_val(head)..])?))
}

#[cfg(test)]
mod tests {
    use limiter::internals::{DoubtedTakes, Take};

    use super::*;

    const STOP: HostClocks = HostClocks { boot_id: 1, boot_ns: 9_000, unix_ns: 50_000 };

    fn owed_since(ns: u64) -> OwedTakes {
        let op = TakeOp::Return { when: When::At { ns }, mark: 1, mark_ns: 2 };
        let takes = vec![Take::new(op, Vec::new())];
        let unsent = takes.clone();
        OwedTakes { unsent, doubted: vec![DoubtedTakes { row: 3, id: 4, sent_ns: ns, takes }] }
    }

    #[test]
    fn takes_keep_their_age_across_a_reboot() {
        let file = to_file(&owed_since(STOP.node_ns() - 30), 7, STOP);
        let start = HostClocks { boot_id: 2, boot_ns: 100, unix_ns: 50_500 };
        assert_eq!(from_file(&file, 7, start), Ok(owed_since(start.node_ns() - 530)));
    }

    #[test]
    fn a_damaged_foreign_or_old_file_is_refused() {
        let file = to_file(&owed_since(0), 7, STOP);
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert!(from_file(&damaged, 7, STOP).is_err());
            assert!(from_file(&file[..at], 7, STOP).is_err());
        }
        assert!(from_file(&file, 8, STOP).is_err());
        let later = HostClocks { boot_ns: STOP.boot_ns + TAKE_AGE_NS_MAX + 1, ..STOP };
        assert!(from_file(&file, 7, later).is_err());
    }
}
