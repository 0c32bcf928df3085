//! Issues the ids of reservations.
//!
//! An id has six bytes that name the issuing process, a serial number of four bytes, and a tag of
//! six. The tag is a keyed hash of the rest, so every member can reject a made-up id.

use siphasher::sip128::SipHasher13;

use crate::algorithm::Now;
use crate::model::ReservationId;

const RUN_BYTES: usize = 6;
const TAG_AT: usize = 10;

#[derive(Debug)]
pub(crate) struct IdIssuer {
    keyed: SipHasher13,
    run: [u8; RUN_BYTES],
    /// The next serial number. A new run begins at 0.
    serial: u32,
}

impl IdIssuer {
    pub(super) fn new(secret: &[u8; 16]) -> Self {
        Self { keyed: SipHasher13::new_with_key(secret), run: [0; RUN_BYTES], serial: 0 }
    }

    /// The limiter has no source of randomness. Its clocks and `member` tell two runs apart.
    pub(super) fn issue(&mut self, member: u64, now: Now) -> ReservationId {
        if self.serial == 0 {
            let seed = [member, now.ns, now.unix_ns].map(u64::to_le_bytes);
            self.run.copy_from_slice(&self.keyed.hash(seed.as_flattened()).as_bytes()[..RUN_BYTES]);
        }
        let mut bytes = [0; 16];
        bytes[..RUN_BYTES].copy_from_slice(&self.run);
        bytes[RUN_BYTES..TAG_AT].copy_from_slice(&self.serial.to_be_bytes());
        self.serial = self.serial.wrapping_add(1);
        self.tagged(bytes)
    }

    /// Whether some node with this secret has issued `id`.
    pub(super) fn is_genuine(&self, id: ReservationId) -> bool {
        self.tagged(id.to_bytes()) == id
    }

    /// Whether this process has issued the genuine `id`.
    pub(crate) fn is_own(&self, id: ReservationId) -> bool {
        id.to_bytes().starts_with(&self.run)
    }

    /// The id under which the ledger remembers `name`. It is not genuine.
    pub(crate) fn of_name(&self, name: &[u8]) -> ReservationId {
        // The second hash has 16 bytes of input, so no name can reveal a tag or a run.
        ReservationId::from_bytes(self.keyed.hash(&self.keyed.hash(name).as_bytes()).as_bytes())
    }

    fn tagged(&self, mut bytes: [u8; 16]) -> ReservationId {
        let tag = self.keyed.hash(&bytes[..TAG_AT]).as_bytes();
        bytes[TAG_AT..].copy_from_slice(&tag[TAG_AT..]);
        ReservationId::from_bytes(bytes)
    }
}
