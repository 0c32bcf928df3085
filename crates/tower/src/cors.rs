//! Remembers the application's answers to preflights, as docs/connect/middleware.md specifies. The
//! caller passes in the time.

use std::collections::HashMap;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use parking_lot::Mutex;

use crate::check::original_uri;

const ANSWERS_MAX: usize = 1_024;
const ANSWER_BYTES_MAX: usize = 2_048;
const KEPT_NS: u64 = 600_000_000_000;
const EXPOSED: &str = "Retry-After, RateLimit, RateLimit-Policy, X-RateLimit-Limit, \
                       X-RateLimit-Remaining, X-RateLimit-Reset";

/// What a preflight asks about, or what the request after it does.
#[derive(Debug)]
pub(crate) struct CrossOriginCall {
    /// The origin, the host, the path and the method. None of them can have a line break.
    key: Vec<u8>,
    /// The headers that a preflight asks about. Applications often answer with just those.
    headers: Vec<u8>,
    pub(crate) is_preflight: bool,
}

impl CrossOriginCall {
    /// Returns `None` for a request without an origin.
    pub(crate) fn of(request: &Parts) -> Option<Self> {
        let header = |name| request.headers.get(name).map(HeaderValue::as_bytes);
        let (origin, uri) = (header(ORIGIN)?, original_uri(request));
        let asked =
            header(ACCESS_CONTROL_REQUEST_METHOD).filter(|_| request.method == Method::OPTIONS);
        let host = header(HOST).or(uri.authority().map(|it| it.as_str().as_bytes()));
        let method = asked.unwrap_or(request.method.as_str().as_bytes());
        let key = [origin, host.unwrap_or_default(), uri.path().as_bytes(), method].join(&b'\n');
        let headers =
            asked.and(header(ACCESS_CONTROL_REQUEST_HEADERS)).unwrap_or_default().to_vec();
        Some(Self { key, headers, is_preflight: asked.is_some() })
    }

    fn key_with_headers(&self) -> Vec<u8> {
        let line_break: &[u8] = if self.headers.is_empty() { b"" } else { b"\n" };
        [&self.key[..], line_break, &self.headers].concat()
    }
}

/// The headers of each answer, and until when they hold.
#[derive(Debug, Default)]
pub(crate) struct PreflightMemory(Mutex<HashMap<Vec<u8>, (HeaderMap, u64)>>);

impl PreflightMemory {
    /// Notes how the application has answered the preflight `call`.
    pub(crate) fn remember<B>(&self, now_ns: u64, call: CrossOriginCall, answer: &Response<B>) {
        let kept = answer.headers().iter();
        let kept =
            kept.filter(|(name, _)| name.as_str().starts_with("access-control-") || *name == VARY);
        let headers: HeaderMap = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
        let bytes: usize =
            headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let is_approval =
            answer.status().is_success() && headers.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN);
        let mut answers = self.0.lock();
        // The request after the preflight does not repeat its list of headers.
        for key in [call.key_with_headers(), call.key] {
            answers.remove(&key);
            if is_approval && key.len() + bytes <= ANSWER_BYTES_MAX {
                if answers.len() >= ANSWERS_MAX {
                    answers.clear();
                }
                answers.insert(key, (headers.clone(), now_ns.saturating_add(KEPT_NS)));
            }
        }
    }

    /// If the application has allowed `call`, repeats that answer or lets the page read `refusal`.
    pub(crate) fn adapt<B: From<String>>(
        &self,
        now_ns: u64,
        call: &CrossOriginCall,
        mut refusal: Response<B>,
    ) -> Response<B> {
        let answer = self
            .0
            .lock()
            .get(&call.key_with_headers())
            .filter(|(_, until_ns)| now_ns < *until_ns)
            .cloned();
        let Some((approved, _)) = answer else { return refusal };
        if call.is_preflight {
            let mut replay = Response::new(B::from(String::new()));
            (*replay.status_mut(), *replay.headers_mut()) = (StatusCode::NO_CONTENT, approved);
            return replay;
        }
        let headers = refusal.headers_mut();
        for name in [ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_ALLOW_CREDENTIALS] {
            if let Some(value) = approved.get(&name) {
                headers.entry(name).or_insert_with(|| value.clone());
            }
        }
        headers.append(VARY, HeaderValue::from_static("Origin"));
        headers.append(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
        refusal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preflight(key: &str) -> CrossOriginCall {
        CrossOriginCall { key: key.into(), headers: Vec::new(), is_preflight: true }
    }

    fn answer(status: u16) -> Response<()> {
        let answer = Response::builder().status(status).header(ACCESS_CONTROL_ALLOW_ORIGIN, "*");
        answer.header("set-cookie", "secret").body(()).unwrap()
    }

    fn replayed_headers(memory: &PreflightMemory, now_ns: u64, key: &str) -> usize {
        memory.adapt(now_ns, &preflight(key), Response::new(String::new())).headers().len()
    }

    #[test]
    fn repeats_only_the_cors_headers_of_an_approval_and_not_for_ever() {
        let memory = PreflightMemory::default();
        memory.remember(0, preflight("a"), &answer(200));
        assert_eq!([KEPT_NS - 1, KEPT_NS].map(|ns| replayed_headers(&memory, ns, "a")), [1, 0]);
        memory.remember(0, preflight("a"), &answer(403));
        assert_eq!(replayed_headers(&memory, 0, "a"), 0);
    }

    #[test]
    fn keeps_a_bounded_number_of_small_answers() {
        let memory = PreflightMemory::default();
        let mut keys: Vec<_> = (0..=ANSWERS_MAX).map(|it| it.to_string()).collect();
        keys.push("x".repeat(ANSWER_BYTES_MAX));
        keys.iter().for_each(|key| memory.remember(0, preflight(key), &answer(204)));
        keys.retain(|key| replayed_headers(&memory, 0, key) > 0);
        assert_eq!(keys, [ANSWERS_MAX.to_string()]);
    }
}
