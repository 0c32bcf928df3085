//! A frame from HAProxy decodes only when it is complete, and its headers are no larger than it.
#![no_main]

use rlnode_fuzz::fuzz_target;
use serving::listener::spoe::Notification;
use wire::spop::{FRAME_BYTES_MAX, SpopFrame, decode};

fuzz_target!(|bytes: &[u8]| {
    let _ = decode(bytes);
    // The fuzzer would rarely guess the length.
    let body = &bytes[..bytes.len().min(FRAME_BYTES_MAX)];
    let frame = [&(body.len() as u32).to_be_bytes(), body].concat();
    assert!(matches!(decode(&frame[..frame.len() - 1]), Ok(None)));
    let Ok(decoded) = decode(&frame) else { return };
    let (decoded, length) = decoded.expect("the frame is complete");
    assert_eq!(length, frame.len());
    let SpopFrame::Notify(_, arguments) = decoded else { return };
    assert!(arguments.clone().count() <= body.len());
    match Notification::parse(arguments) {
        Ok(Notification::Request(message)) => message.with_request(|request| {
            let lines = request.headers.iter();
            assert!(lines.clone().all(|(name, _)| !name.is_empty()));
            assert!(
                lines.map(|(name, value)| name.len() + value.len()).sum::<usize>() < body.len()
            );
        }),
        Ok(Notification::Report(_) | Notification::Wait(_)) => {}
        Err(error) => drop(error.to_string()),
    }
});
