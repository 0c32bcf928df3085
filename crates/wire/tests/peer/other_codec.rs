//! Shows that wincode could replace bincode: it reads and writes the same control messages.

use wincode::config::{Configuration, deserialize, serialize};
use wire::peer::Hello;

use crate::hello;
use crate::vectors::{self, answer, bytes};

/// The fields of a hello in wire order.
type HelloFields = (
    (u16, u16, u64, String, String, String, u64, bool),
    (Vec<String>, u64, Vec<(u64, u64, u64, u64)>, [u8; 16], u64, u32),
);

fn fields(hello: Hello) -> HelloFields {
    let limits = hello.limits.iter().map(|l| (l.id, l.burst, l.per_ns, l.per_unit)).collect();
    (
        (
            hello.protocol_min,
            hello.protocol_max,
            hello.capabilities,
            hello.cluster,
            hello.region,
            hello.node,
            hello.incarnation,
            hello.synced,
        ),
        (hello.members, hello.members_version, limits, hello.digest, hello.unix_ms, hello.size),
    )
}

/// Decodes `bytes` with wincode, and asserts that it encodes the result to the same bytes.
macro_rules! read {
    ($fields:ty, $bytes:expr) => {{
        let bytes: Vec<u8> = $bytes;
        let configuration = Configuration::default().with_varint_encoding();
        let read = deserialize::<$fields, _>(&bytes, configuration).unwrap();
        assert_eq!(serialize(&read, configuration).unwrap(), bytes);
        read
    }};
}

#[test]
fn another_codec_reads_and_writes_every_control_message() {
    let payload = |vector| bytes(vector).split_off(8);
    assert_eq!(read!(HelloFields, payload(vectors::HELLO)), fields(hello()));
    let (cursor, hello) = read!(((u64, u64), HelloFields), payload(vectors::ANSWER));
    assert_eq!(cursor, (answer().cursor.incarnation, answer().cursor.next));
    assert_eq!(hello, fields(answer().hello));
    assert_eq!(read!((u64, u64), payload(vectors::DONE)), (1_000, 5_000_000_000));
    let (refusal, text) = read!((u8, String), payload(vectors::REFUSED));
    assert_eq!((refusal, text.as_str()), (2, "another secret"));
    assert_eq!(read!(String, payload(vectors::FORGET)), "edge-3");
}
