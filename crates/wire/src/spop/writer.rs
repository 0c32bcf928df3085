//! Appends an agent's frames to a buffer.

use super::{BINARY, FLAG_FIN, INT64, LENGTH_BYTES, NotifyId, STRING, UINT32, VARINT_ONE_BYTE};

const AGENT_HELLO: u8 = 101;
const AGENT_DISCONNECT: u8 = 102;
const ACK: u8 = 103;

/// The action `set-var`, its number of arguments, and the first of them: the scope `txn`.
const SET_TRANSACTION_VARIABLE: [u8; 3] = [1, 3, 2];

/// Accepts HAProxy's hello, with the `frame_bytes_max` that was decoded from it.
pub fn write_hello(out: &mut Vec<u8>, frame_bytes_max: usize) {
    let start = begin(out, AGENT_HELLO, NotifyId::default());
    push_text(out, "version", "2.0");
    push_number(out, "max-frame-size", UINT32, frame_bytes_max as u64);
    push_text(out, "capabilities", "pipelining");
    end(out, start);
}

/// Announces the end of the connection. A `status` of 0 means no error.
pub fn write_disconnect(out: &mut Vec<u8>, status: u8, message: &str) {
    let start = begin(out, AGENT_DISCONNECT, NotifyId::default());
    push_number(out, "status-code", UINT32, status.into());
    push_text(out, "message", message);
    end(out, start);
}

/// Writes an ack that sets variables of HAProxy's transaction. Dropping it completes the frame.
#[derive(Debug)]
pub struct AckWriter<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
}

impl<'o> AckWriter<'o> {
    /// Begins the answer to the request `id`.
    pub fn new(out: &'o mut Vec<u8>, id: NotifyId) -> Self {
        let start = begin(out, ACK, id);
        Self { out, start }
    }

    /// Sets a variable to a string.
    pub fn set_text(&mut self, name: &str, text: &str) {
        self.out.extend_from_slice(&SET_TRANSACTION_VARIABLE);
        push_text(self.out, name, text);
    }

    /// Sets a variable to any bytes.
    pub fn set_bytes(&mut self, name: &str, bytes: &[u8]) {
        self.out.extend_from_slice(&SET_TRANSACTION_VARIABLE);
        push_string(self.out, name);
        self.out.push(BINARY);
        push_varint(self.out, bytes.len() as u64);
        self.out.extend_from_slice(bytes);
    }

    /// Sets a variable to an integer. HAProxy's integers are signed, so it saturates at `i64::MAX`.
    pub fn set_number(&mut self, name: &str, number: u64) {
        self.out.extend_from_slice(&SET_TRANSACTION_VARIABLE);
        push_number(self.out, name, INT64, number.min(i64::MAX.cast_unsigned()));
    }
}

impl Drop for AckWriter<'_> {
    fn drop(&mut self) {
        end(self.out, self.start);
    }
}

/// Appends a header without its length, and returns where the frame starts.
fn begin(out: &mut Vec<u8>, kind: u8, id: NotifyId) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    out.push(kind);
    out.extend_from_slice(&FLAG_FIN.to_be_bytes());
    push_varint(out, id.stream);
    push_varint(out, id.frame);
    start
}

fn end(out: &mut [u8], start: usize) {
    let (length, frame) = out[start..].split_at_mut(LENGTH_BYTES);
    let bytes = u32::try_from(frame.len()).expect("an agent's frames are short");
    length.copy_from_slice(&bytes.to_be_bytes());
}

fn push_text(out: &mut Vec<u8>, name: &str, text: &str) {
    push_string(out, name);
    out.push(STRING);
    push_string(out, text);
}

fn push_number(out: &mut Vec<u8>, name: &str, kind: u8, number: u64) {
    push_string(out, name);
    out.push(kind);
    push_varint(out, number);
}

fn push_string(out: &mut Vec<u8>, text: &str) {
    push_varint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

pub(super) fn push_varint(out: &mut Vec<u8>, mut number: u64) {
    let (mut marker, mut shift) = (VARINT_ONE_BYTE, 4);
    while number >= marker.into() {
        out.push(number.to_le_bytes()[0] | marker);
        number = (number - u64::from(marker)) >> shift;
        (marker, shift) = (0x80, 7);
    }
    out.push(number.to_le_bytes()[0]);
}
