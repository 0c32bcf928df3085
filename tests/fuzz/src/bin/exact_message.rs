//! A decodable message or record of exact limits survives a round trip.
#![no_main]

use rlnode_fuzz::fuzz_target;
use wire::exact::{read_message, read_owed, read_records, write_message, write_owed, write_record};

fuzz_target!(|bytes: &[u8]| {
    if let Some(message) = read_message(bytes) {
        let mut out = Vec::new();
        write_message(&mut out, &message);
        assert_eq!(read_message(&out), Some(message));
    }
    if let Some(owed) = read_owed(bytes) {
        let mut out = Vec::new();
        write_owed(&mut out, &owed);
        assert_eq!(read_owed(&out), Some(owed));
    }
    if let Some(records) = read_records(bytes) {
        let mut out = Vec::new();
        records.iter().for_each(|record| write_record(&mut out, record));
        assert_eq!(read_records(&out), Some(records));
    }
});
