//! A program that has a word for everything that the client can tell it. Each `match` names every
//! variant, so that none can go or change.

use std::io::ErrorKind;
use std::time::{Duration, SystemTime};

use client::limiter::RequestError;
use client::{
    AcquireError, Address, Answer, Client, Counts, DEFAULT_TIMEOUT, DENIED_MAX, Detail, Error,
    ErrorCode, FRAMES_IN_FLIGHT_MAX, Freshness, OnSilence, Options, OptionsError, Pacer,
    PacerError, Rate, Reason, Request, Silence, Source, Status, TIMEOUT_MAX, WriteError, blocking,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that match on what the client tells them";

fn of_source(source: Source) -> &'static str {
    match source {
        Source::Node => "node",
        Source::Fallback(silence) => match silence {
            Silence::Unreachable(_) => "unreachable",
            Silence::TimedOut => "timed_out",
            Silence::Lost(_) => "lost",
            Silence::Garbled => "garbled",
            Silence::Starting => "starting",
            Silence::Overloaded => "overloaded",
            Silence::NotAsked => "not_asked",
            _ => "new",
        },
    }
}

fn of_reason(reason: Reason) -> &'static str {
    match reason {
        Reason::Ok => "ok",
        Reason::Limit => "limit",
        Reason::Share => "share",
        Reason::Isolated => "isolated",
        Reason::Deny => "deny",
        Reason::Banned => "banned",
        Reason::Unmatched => "unmatched",
        Reason::Full => "full",
        _ => "new",
    }
}

fn of_freshness(freshness: Freshness) -> &'static str {
    match freshness {
        Freshness::Synced => "synced",
        Freshness::Stale => "stale",
        Freshness::Split => "split",
        Freshness::Starting => "starting",
        Freshness::Alone => "alone",
        _ => "new",
    }
}

fn of_error(error: &Error) -> &'static str {
    match error {
        Error::Request(error) => of_request_error(*error),
        Error::Unwritable(WriteError::Full) => "full",
        Error::Unwritable(WriteError::TooLong) => "too_long",
        Error::Unwritable(WriteError::Op) => "op",
        Error::Busy => "busy",
        Error::Closed => "closed",
        Error::Rejected { code, versions: (_, _) } => match code {
            ErrorCode::Malformed => "malformed",
            ErrorCode::Version => "version",
            ErrorCode::UnknownFlags => "frame_flags",
            ErrorCode::TooLarge => "too_large",
            ErrorCode::TooManyChecks => "too_many_checks",
            ErrorCode::ReplyTooLong => "reply_too_long",
            ErrorCode::Busy => "node_busy",
            ErrorCode::Unknown(_) => "unknown_code",
            _ => "new",
        },
        Error::Refused(status) => match status {
            Status::UnsupportedOp => "unsupported_op",
            Status::UnknownFlags => "unknown_flags",
            Status::KeyEmpty => "key_empty",
            Status::KeyTooLong => "key_too_long",
            Status::EndpointTooLong => "endpoint_too_long",
            Status::BadAttribute => "bad_attribute",
            Status::BadCost => "bad_cost",
            Status::Starting => "starting",
            Status::Forbidden => "forbidden",
            Status::Unknown(_) => "unknown",
            _ => "new",
        },
        _ => "new",
    }
}

fn of_request_error(error: RequestError) -> &'static str {
    match error {
        RequestError::KeyEmpty => "key_empty",
        RequestError::KeyTooLong => "key_too_long",
        RequestError::EndpointTooLong => "endpoint_too_long",
        RequestError::Attribute => "attribute",
        RequestError::Cost => "cost",
        RequestError::Terms => "terms",
        _ => "new",
    }
}

fn of_acquire_error(error: &AcquireError) -> &'static str {
    match error {
        AcquireError::Full { retry_after: _ } => "queue_full",
        AcquireError::NotYet { retry_after: _ } => "not_yet",
        AcquireError::Denied { limit_name: _, retry_after: _ } => "denied",
        AcquireError::Client(error) => of_error(error),
        _ => "new",
    }
}

fn of_setup_error(error: Result<OptionsError, PacerError>) -> &'static str {
    match error {
        Ok(OptionsError::Timeout(_)) => "timeout",
        Ok(OptionsError::MaxWait { max_wait: _, timeout: _ }) => "max_wait",
        Err(PacerError::Rate(Rate { count: _, period_ns: _ })) => "rate",
        Err(PacerError::Queue) => "queue",
        Err(PacerError::Request(error)) => of_request_error(error),
        _ => "new",
    }
}

/// What a program's own tests give it in place of a node.
fn answer_of_a_test(reason: Reason, freshness: Freshness) -> Answer {
    let mut detail = Detail::default();
    detail.limit_name = "per-key".to_owned();
    detail.allowed = true;
    detail.reason = Some(reason);
    detail.limit = Some(10);
    detail.remaining = Some(9);
    detail.reset_after = Some(Duration::from_secs(1));
    detail.retry_after = Some(Duration::ZERO);
    detail.delay = Some(Duration::ZERO);
    let mut answer = Answer::default();
    answer.allowed = true;
    answer.limit_name = detail.limit_name.clone();
    answer.limit = Some(10);
    answer.remaining = Some(9);
    answer.reset_after = Some(Duration::from_secs(1));
    answer.reset_at = Some(SystemTime::UNIX_EPOCH);
    answer.retry_after = Some(Duration::ZERO);
    answer.delay = Some(Duration::ZERO);
    answer.reason = Some(reason);
    answer.freshness = Some(freshness);
    answer.details = vec![detail];
    answer
}

/// What travels between the threads of programs.
fn travels<T: Clone + std::fmt::Debug + PartialEq + Send + Sync + 'static>(_: &T) {}

/// What programs share between threads, or move to another.
fn is_shared<T: Send + Sync + 'static>() {}

#[test]
fn everything_that_is_told_has_the_words_that_it_had() {
    let _promise = Promises::new(LOSS);
    let silences = [Silence::TimedOut, Silence::Garbled, Silence::Starting, Silence::Overloaded];
    let broken = [Silence::Lost(ErrorKind::BrokenPipe), Silence::Unreachable(ErrorKind::NotFound)];
    for silence in silences.into_iter().chain(broken).chain([Silence::NotAsked]) {
        assert_eq!(of_source(Source::Fallback(silence)), silence.as_str());
    }
    assert_eq!(of_source(Source::Node), "node");
    for (reason, freshness) in Reason::ALL.into_iter().zip(Freshness::ALL.into_iter().cycle()) {
        assert_eq!(of_reason(reason), reason.as_str());
        assert_eq!(of_freshness(freshness), freshness.as_str());
        let answer = answer_of_a_test(reason, freshness);
        travels(&answer);
        assert_eq!(answer.details[0].reason, answer.reason);
    }
    for number in 1..=10 {
        let Some(status) = Status::from_u8(number) else { panic!("no status {number}") };
        assert_eq!((of_error(&Error::Refused(status)), number), (status.as_str(), status.to_u8()));
    }
    let codes = (1..=8)
        .map(|number| Error::Rejected { code: ErrorCode::from_u16(number), versions: (1, 1) });
    assert_eq!(ErrorCode::ReplyTooLong.to_u16(), 6);
    let words: Vec<_> = codes.map(|error| of_error(&error)).collect();
    let expected = ["malformed", "version", "frame_flags", "too_large", "too_many_checks"];
    assert_eq!(words[..5], expected);
    assert_eq!(words[5..], ["reply_too_long", "node_busy", "unknown_code"]);
}

#[test]
fn errors_are_errors_of_the_standard_library() {
    let _promise = Promises::new(LOSS);
    let busy = AcquireError::Client(Error::Busy);
    let full = AcquireError::Full { retry_after: Duration::ZERO };
    assert_eq!((of_acquire_error(&busy), of_acquire_error(&full)), ("busy", "queue_full"));
    travels(&busy);
    let too_long = OptionsError::Timeout(TIMEOUT_MAX * 2);
    assert_eq!(
        (of_setup_error(Ok(too_long)), of_setup_error(Err(PacerError::Queue))),
        ("timeout", "queue")
    );
    let errors: [Box<dyn std::error::Error + Send + Sync>; 7] = [
        busy.into(),
        Error::from(RequestError::KeyEmpty).into(),
        too_long.into(),
        PacerError::Queue.into(),
        ErrorCode::Busy.into(),
        Status::Starting.into(),
        WriteError::Full.into(),
    ];
    assert!(errors.iter().all(|error| !error.to_string().is_empty()));
}

#[test]
fn defaults_and_bounds_are_what_they_were() {
    let _promise = Promises::new(LOSS);
    is_shared::<(Client, Pacer, Options, Address)>();
    is_shared::<(blocking::Client, blocking::Pacer, OnSilence)>();
    assert!(Request::check(b"GET /", b"alice").validate().is_ok());
    assert_eq!(Request::check(b"GET /", b"").validate(), Err(RequestError::KeyEmpty));
    let Options { timeout, max_wait, on_silence: _, reconnect, retry } = Options::default();
    assert_eq!((timeout, max_wait), (DEFAULT_TIMEOUT, None));
    assert_eq!(
        (reconnect.max(), retry.max()),
        (Duration::from_secs(1), Duration::from_millis(100))
    );
    assert_eq!(DEFAULT_TIMEOUT, Duration::from_millis(20));
    assert_eq!(TIMEOUT_MAX, Duration::from_secs(60));
    assert_eq!((DENIED_MAX, FRAMES_IN_FLIGHT_MAX), (Duration::from_secs(10), 1_024));
    assert_eq!(Counts::default().fallback_answers, 0);
}
