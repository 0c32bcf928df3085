//! Describes the requests that were refused as ambiguous, and those that shadow mode spared.

use config::display;
use limiter::Wait;
use serde::{Deserialize, Serialize};
use serving::node::Node;
use serving::node::access::Audience;
use serving::node::ambiguous::Cause;

/// A notice lasts this long after its latest request.
const NOTICE_NS: u64 = 3_600_000_000_000;

/// The requests with one cause and one effect, since the node started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AmbiguousStatus {
    /// What they had, in a few words.
    cause: String,
    /// Whether they are refused only once the shadow limits are enforced.
    shadow: bool,
    count: u64,
    /// The time of the latest one, in Unix milliseconds.
    last_ms: u64,
    /// Only operators get this and the path. Both are escaped as ASCII.
    last_address: Option<String>,
    last_path: Option<String>,
}

impl AmbiguousStatus {
    pub(super) fn of(node: &Node, audience: Audience) -> Vec<Self> {
        let shown =
            |text: &[u8]| (audience == Audience::Operator).then(|| text.escape_ascii().to_string());
        let rows = node.ambiguous_requests().into_iter().map(|(cause, requests)| Self {
            cause: summary(cause).to_owned(),
            shadow: matches!(cause, Cause::Objection(it) if it.is_shadow()),
            count: requests.count,
            last_ms: node
                .clock()
                .unix_ms(requests.last_ns, Wait::ZERO)
                .expect("the wait is finite"),
            last_address: shown(&requests.last_address),
            last_path: shown(&requests.last_path),
        });
        rows.collect()
    }

    /// Describes the requests in one line, at the time `unix_ms`.
    pub fn describe(&self, unix_ms: u64) -> String {
        let requests = display::count(self.count, "request");
        let age = display::duration_ms(unix_ms.saturating_sub(self.last_ms));
        let effect = effect(self.shadow);
        let text = format!("{requests} with {} {effect}; the latest came {age} ago", self.cause);
        match (&self.last_address, &self.last_path) {
            (Some(address), Some(path)) if address.is_empty() => format!("{text} for {path}"),
            (Some(address), Some(path)) => format!("{text} from {address}, for {path}"),
            _ => text,
        }
    }
}

/// The notices for the fleet's status. They have no counts, so that those of all members merge.
pub(super) fn notices(node: &Node, now_ns: u64) -> Vec<String> {
    let mut recent = node.ambiguous_requests();
    recent.retain(|_, requests| now_ns.saturating_sub(requests.last_ns) < NOTICE_NS);
    let mut notices: Vec<_> = recent.into_keys().map(notice).collect();
    notices.dedup();
    notices
}

fn notice(cause: Cause) -> String {
    let (denied, remedy) = match cause {
        Cause::Objection(objection) => {
            return format!(
                "some requests of the last hour were ambiguous, and {}; `rlnode status` on the \
                 host shows their causes, numbers and latest senders",
                effect(objection.is_shadow())
            );
        }
        Cause::OtherPath => (
            "their path without its `;parameters`, or with `/` for `%2F` and `%5C`",
            "let their rules match that path too, or write `paths = \"as-sent\"`",
        ),
        Cause::OtherMethod => (
            "the method in their `_method` or `X-HTTP-Method-Override`",
            "let their rules match that method too",
        ),
    };
    format!(
        "some requests of the last hour were denied only as {denied}; `rlnode status` on the host \
         shows the latest; if they are legitimate, {remedy}"
    )
}

fn summary(cause: Cause) -> &'static str {
    match cause {
        Cause::Objection(objection) => objection.ambiguity().summary(),
        Cause::OtherPath => "a denied reading of the path",
        Cause::OtherMethod => "a denied override of the method",
    }
}

/// A forwarded request gets 400, and a check of `/v1/auth` or Envoy's descriptors is denied.
fn effect(is_shadow: bool) -> &'static str {
    if is_shadow { "would not pass once the shadow limits are enforced" } else { "did not pass" }
}
