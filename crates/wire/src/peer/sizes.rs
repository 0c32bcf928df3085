//! Shows at compile time that every control message within the bounds fits in its frame.

use limiter::internals::MEMBERS_MAX;

use super::{
    LIMITS_MAX, PEER_FRAME_BYTES_MAX, PEER_HEADER_BYTES, PEER_NAME_BYTES_MAX,
    REFUSED_TEXT_BYTES_MAX, SMALL_FRAME_BYTES_MAX,
};

const INTEGER_BYTES_MAX: usize = 9;
/// The length prefix of a name takes up to three bytes.
const NAME_BYTES_MAX: usize = 3 + PEER_NAME_BYTES_MAX;
const NAMES_BYTES_MAX: usize = INTEGER_BYTES_MAX + MEMBERS_MAX * NAME_BYTES_MAX;
/// Also bounds a hello, which is part of an answer.
const ANSWER_BYTES_MAX: usize = PEER_HEADER_BYTES
    + 12 * INTEGER_BYTES_MAX
    + 3 * NAME_BYTES_MAX
    + NAMES_BYTES_MAX
    + LIMITS_MAX * 4 * INTEGER_BYTES_MAX
    + 16;

const _: () = assert!(ANSWER_BYTES_MAX <= PEER_FRAME_BYTES_MAX);
const _: () = assert!(
    PEER_HEADER_BYTES + INTEGER_BYTES_MAX + REFUSED_TEXT_BYTES_MAX + NAME_BYTES_MAX
        <= SMALL_FRAME_BYTES_MAX
);
const _: () = assert!(PEER_HEADER_BYTES + NAME_BYTES_MAX <= SMALL_FRAME_BYTES_MAX);
