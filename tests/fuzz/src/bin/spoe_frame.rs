//! A frame from HAProxy decodes only when it is complete, and its message maps to a request whose
//! key and endpoint the limiter accepts. HAProxy's callers choose those.
#![no_main]

use limiter::RequestError;
use rlnode_fuzz::fuzz_target;
use server::listener::spoe::Notification;
use wire::path::Paths;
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
    match Notification::parse(arguments, Paths::Normal) {
        Ok(Notification::Request(message)) => message.with_request(|request| {
            let lines = request.headers.iter();
            assert!(lines.clone().all(|(name, _)| !name.is_empty()));
            assert!(
                lines.map(|(name, value)| name.len() + value.len()).sum::<usize>() < body.len()
            );
        }),
        Ok(Notification::Report(_)) => {}
        Ok(Notification::Check(message)) => {
            let error = message.to_request().and_then(|request| request.validate().err());
            assert!(matches!(error, None | Some(RequestError::Attribute | RequestError::Cost)));
        }
        Err(error) => drop(error.to_string()),
    }
});
