//! A decodable payload of past denials survives a round trip, and no file that has it harms a limiter.
#![no_main]

use limiter::internals::DenialScope;
use limiter::{Limit, Limiter, Plan, Rate, Request, StoreConfig, Unmatched};
use persist::HostClocks;
use persist::denials::{FILE_HEAD, Roster, load, to_frame, to_frames};
use rlnode_fuzz::fuzz_target;
use wire::denials::{DenialPayload, read_denial_payload, write_denial_payload};

const CLOCKS: HostClocks = HostClocks { boot_id: 1, boot_ns: 1 << 40, unix_ns: 1 << 60 };

fuzz_target!(|bytes: &[u8]| {
    let Some(mut payload) = read_denial_payload(bytes) else { return };
    let mut out = Vec::new();
    write_denial_payload(&mut out, &payload);
    assert_eq!(read_denial_payload(&out).as_ref(), Some(&payload));

    let limits = vec![Limit::new("api", Rate::per_minute(1).into())];
    let plan = Plan::compile(limits, Unmatched::Allow).expect("a valid limit");
    let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [7; 16]));
    limiter.enable_denials(CLOCKS.node_ns());
    let roster = Roster::default();
    let save = || {
        let (frames, commit) = to_frames(&limiter, &roster, DenialScope::All, CLOCKS, false);
        frames.chain([commit]).flatten().collect::<Vec<_>>()
    };
    let commit = match &mut payload {
        DenialPayload::Commit(commit) => {
            commit.fingerprint = limiter.fingerprint();
            Vec::new()
        }
        DenialPayload::Denials(_) => save(),
    };
    let file = [FILE_HEAD.to_vec(), to_frame(&payload), commit].concat();
    load(&file, &limiter, CLOCKS, false).expect("a whole write");
    limiter.denials(CLOCKS.node_ns(), &[Request::check(b"/", b"ann")]);
    load(&[FILE_HEAD.to_vec(), save()].concat(), &limiter, CLOCKS, false).expect("our own write");
});
