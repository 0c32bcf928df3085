//! The commands frame as the storage and a new process get it.

use limiter::Subject;
use limiter::internals::{CommandTarget, OperatorCommand};
use wire::peer::{PeerDecoded, PeerFrame, decode_peer, read_digest_key, write_saved_commands};

#[test]
fn only_a_list_with_a_mask_has_the_digest_key_and_a_reader_skips_it() {
    for (key, want) in [("masked-0123456789abcdef", Some([7; 16])), ("mallory", None)] {
        let target = CommandTarget::Ban(Subject::Key(key.into()));
        let commands = [OperatorCommand { target, version: 1, effect: None }];
        let mut saved = Vec::new();
        assert_eq!(write_saved_commands(&mut saved, &commands, [7; 16]), 1);
        assert_eq!(read_digest_key(&saved), want);
        let Ok(PeerDecoded::Frame(PeerFrame::Commands(read))) = decode_peer(&saved) else {
            panic!("{saved:?}")
        };
        assert_eq!(read, commands);
        assert!((0..20).all(|end| read_digest_key(&saved[..end]).is_none()));
    }
}
