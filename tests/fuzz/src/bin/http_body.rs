//! Any body of a check, reservation or settlement yields bounded lists, or an error message.
#![no_main]

use limiter::internals::{ATTRIBUTES_MAX, COSTS_MAX};
use rlnode_fuzz::fuzz_target;
use serving::listener::http::check::{CheckBody, parse_body};
use serving::listener::http::reservation_body::{ParsedReserve, ParsedSettlement};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(reserve) = ParsedReserve::from_body(bytes) {
        let request = reserve.check.to_request();
        assert!(reserve.to_options().min_costs.len() <= request.costs.len().max(1));
    }
    let parsers = [
        ParsedSettlement::from_commit,
        ParsedSettlement::from_release,
        ParsedSettlement::from_renew,
    ];
    for parsed in parsers.map(|parse| parse(bytes)).iter().flatten() {
        drop(parsed.to_settlement());
    }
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
