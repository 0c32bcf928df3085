//! Decodes the saved lists that have the form of peer frames.

use limiter::internals::{OperatorCommand, ReservationRecord};
use wire::peer::{PeerDecoded, PeerFrame, decode_peer, read_digest_key};

/// Decodes bans and key overrides that were saved `age_ns` ago.
pub(crate) fn read_commands(bytes: &[u8], age_ns: u64) -> Option<Vec<OperatorCommand>> {
    let Ok(PeerDecoded::Frame(PeerFrame::Commands(mut commands))) = decode_peer(bytes) else {
        return None;
    };
    for command in &mut commands {
        // An expired command must still replace the older ones for its target.
        command.effect.take_if(|effect| effect.for_ns.is_some_and(|for_ns| for_ns <= age_ns));
        if let Some(for_ns) = command.effect.as_mut().and_then(|effect| effect.for_ns.as_mut()) {
            *for_ns -= age_ns;
        }
    }
    Some(commands)
}

/// Like [`read_commands`], for a list from a node with another secret. It keeps only the commands
/// that still name the same callers.
pub(crate) fn read_foreign_commands(bytes: &[u8], age_ns: u64) -> Option<Vec<OperatorCommand>> {
    let digest_key = read_digest_key(bytes);
    let carry_over = |command: OperatorCommand| {
        Some(OperatorCommand { target: command.target.under_other_secret(digest_key)?, ..command })
    };
    Some(read_commands(bytes, age_ns)?.into_iter().filter_map(carry_over).collect())
}

/// Decodes records of reservations that were saved at `written_ns` on the limiter's clock.
pub(crate) fn read_reservations(bytes: &[u8], written_ns: u64) -> Option<Vec<ReservationRecord>> {
    match decode_peer(bytes) {
        Ok(PeerDecoded::Frame(PeerFrame::Reservations(frame))) => Some(frame.records(written_ns)),
        _ => None,
    }
}
