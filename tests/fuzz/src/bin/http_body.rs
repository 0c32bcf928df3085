//! Any body of `POST /v1/check` yields checks with bounded lists, or an error message.
#![no_main]

use limiter::{ATTRIBUTES_MAX, COSTS_MAX};
use rlnode_fuzz::fuzz_target;
use server::listener::http::check::{CheckBody, parse_body};

fuzz_target!(|bytes: &[u8]| {
    let questions = match parse_body(bytes) {
        Ok(CheckBody::One(question)) => vec![*question],
        Ok(CheckBody::Many(questions)) => {
            assert!((1..=wire::CHECKS_MAX).contains(&questions.len()));
            questions
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            return;
        }
    };
    for question in &questions {
        assert!(question.attributes.len() <= ATTRIBUTES_MAX && question.costs.len() <= COSTS_MAX);
        // The request may still exceed the limiter's bounds, but validation must not panic.
        let _ = question.to_request().validate();
    }
});
