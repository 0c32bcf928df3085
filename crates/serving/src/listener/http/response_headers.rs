//! Puts the rate limit headers of a decision into a response.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};

use crate::node::headers::{RateLimitHeader, RateLimitHeaders};

pub(super) fn add_rate_limit_headers(response: &mut HeaderMap, headers: &RateLimitHeaders) {
    for (header, value) in headers.iter() {
        let value = HeaderValue::from_str(value).expect("the values are printable ASCII");
        response.insert(name_of(header), value);
    }
}

fn name_of(header: RateLimitHeader) -> HeaderName {
    match header {
        RateLimitHeader::Limit => const { HeaderName::from_static("x-ratelimit-limit") },
        RateLimitHeader::Remaining => const { HeaderName::from_static("x-ratelimit-remaining") },
        RateLimitHeader::Reset => const { HeaderName::from_static("x-ratelimit-reset") },
        RateLimitHeader::Limit06 => const { HeaderName::from_static("ratelimit-limit") },
        RateLimitHeader::Remaining06 => const { HeaderName::from_static("ratelimit-remaining") },
        RateLimitHeader::Reset06 => const { HeaderName::from_static("ratelimit-reset") },
        RateLimitHeader::State => const { HeaderName::from_static("ratelimit") },
        RateLimitHeader::Policy => const { HeaderName::from_static("ratelimit-policy") },
        RateLimitHeader::RetryAfter => header::RETRY_AFTER,
    }
}
