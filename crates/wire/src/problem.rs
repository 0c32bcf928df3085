//! The texts of a denial in `application/problem+json` (RFC 9457).
//!
//! The node and the middleware share them. Each writes its own JSON.

use limiter::Reason;

/// The media type of a problem.
pub const MEDIA_TYPE: &str = "application/problem+json";
/// The problem type that adds nothing to the status code.
pub const ABOUT_BLANK: &str = "about:blank";
/// The registered problem type for an exhausted quota.
const QUOTA_EXCEEDED: &str = "https://iana.org/assignments/http-problem-types#quota-exceeded";

/// The members of a problem that describe a denial to people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DenialText {
    /// The member `type`: a URI.
    pub kind: &'static str,
    /// The member `title`, which depends only on `kind`.
    pub title: &'static str,
    /// The member `detail`, which names the limit and the wait.
    pub detail: String,
}

impl DenialText {
    /// Describes a denial by the limit `limit_name`, which may be empty. `reason` is `None` if a
    /// newer node sent an unknown one, and `retry_after_ms` if no wait helps.
    pub fn new(limit_name: &str, reason: Option<Reason>, retry_after_ms: Option<u64>) -> Self {
        let (kind, title) = match reason {
            Some(Reason::Limit | Reason::Share | Reason::Isolated | Reason::Full) => {
                (QUOTA_EXCEEDED, "Request cannot be satisfied as assigned quota has been exceeded")
            }
            _ => (ABOUT_BLANK, "Request is denied"),
        };
        let reason = reason.map_or("unknown", Reason::as_str);
        let retry = match retry_after_ms {
            Some(ms) => format!("it would pass in {ms} ms"),
            None => "no wait helps".to_owned(),
        };
        let detail = match limit_name {
            "" => format!("denied ({reason}); {retry}"),
            name => format!("denied by `{name}` ({reason}); {retry}"),
        };
        Self { kind, title, detail }
    }
}
