//! Errors and denials as `application/problem+json` (RFC 9457).

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use limiter::Decision;
use serde::Serialize;
use wire::problem::{ABOUT_BLANK, DenialText, MEDIA_TYPE};

/// The body of an error response or a denial.
#[derive(Debug, Serialize)]
pub struct ProblemDetails<'d> {
    #[serde(rename = "type")]
    kind: &'static str,
    title: &'static str,
    #[serde(serialize_with = "as_number")]
    status: StatusCode,
    detail: String,
    #[serde(flatten)]
    denial: Option<Denial<'d>>,
}

#[derive(Debug, Serialize)]
struct Denial<'d> {
    #[serde(rename = "violated-policies")]
    violated_policies: Vec<&'d str>,
    limit_name: &'d str,
    limit: Option<u64>,
    remaining: Option<u64>,
    reset_after_ms: Option<u64>,
    retry_after_ms: Option<u64>,
    reason: &'static str,
}

impl<'d> ProblemDetails<'d> {
    /// A generic problem for `status`. `detail` should say how to fix it.
    pub fn new(status: StatusCode, detail: impl Into<String>) -> Self {
        Self {
            kind: ABOUT_BLANK,
            title: status.canonical_reason().expect("the routes use only standard status codes"),
            status,
            detail: detail.into(),
            denial: None,
        }
    }

    /// The problem for a denial. `decision` must include details.
    pub(super) fn denial(status: StatusCode, decision: &'d Decision<'_>) -> Self {
        let verdict = &decision.verdict;
        let DenialText { kind, title, detail } =
            DenialText::new(verdict.limit_name, Some(verdict.reason), verdict.retry_after.to_ms());
        let violated = decision.details.iter().filter(|detail| !detail.shadow && !detail.allowed);
        let denial = Denial {
            violated_policies: violated.map(|detail| detail.limit_name).collect(),
            limit_name: verdict.limit_name,
            limit: verdict.limit,
            remaining: verdict.remaining,
            reset_after_ms: verdict.reset_after.to_ms(),
            retry_after_ms: verdict.retry_after.to_ms(),
            reason: verdict.reason.as_str(),
        };
        Self { kind, title, status, detail, denial: Some(denial) }
    }
}

impl IntoResponse for ProblemDetails<'_> {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(&self)).into_response();
        let kind = HeaderValue::from_static(MEDIA_TYPE);
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response
    }
}

fn as_number<S: serde::Serializer>(status: &StatusCode, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u16(status.as_u16())
}
