//! The rules that cannot work with the checks that the node gets. The daemon finds them, and the
//! reports show them as notices.

use compact::SortedMap;
use config::display::escaped;

use super::Node;

/// Fewer checks may be an operator's trials.
pub const CHECKS_MIN: u64 = 10;

/// What to do about a concurrency limit whose requests hold no slot.
pub const SLOTS_REMEDY: &str = "use the current nginx module, Traefik's plugin or Envoy's \
    `ext_proc` with `allow_mode_override`; in an application, reserve instead of checking, or give \
    the middleware the option `outcome`";

/// What Envoy has done with the streams of requests that have a slot. Without
/// `allow_mode_override` it ends each at once, which frees the slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamEnds {
    /// The streams on which it has sent a response.
    pub responses: u64,
    /// Those that it has ended at once, as it also does if the caller hangs up.
    pub cut_short: u64,
}

/// One cause, with the limits that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What is wrong.
    pub kind: FindingKind,
    /// The limits, the cause and the remedy. It has no counts, so that members can share a notice.
    pub text: String,
}

/// Why a rule cannot work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindingKind {
    /// Callers count under the address of a proxy.
    ProxyAddress,
    /// Envoy does not send the caller's address.
    NoAddress,
    /// Envoy ignores the node's answers.
    NotEnforced,
    /// No check is a forwarded request.
    NotForwarded,
    /// No check has an endpoint.
    NoEndpoint,
    /// Nobody reports the responses.
    NoResponses,
    /// The requests in a limit on concurrency hold no slot.
    NoReservations,
    /// The checks lack a value of the key.
    MissingAttribute,
    /// The checks name a plan that their limit lacks.
    UnknownPlan,
}

impl FindingKind {
    /// Every kind.
    pub const ALL: [Self; 9] = [
        Self::ProxyAddress,
        Self::NoAddress,
        Self::NotEnforced,
        Self::NotForwarded,
        Self::NoEndpoint,
        Self::NoResponses,
        Self::NoReservations,
        Self::MissingAttribute,
        Self::UnknownPlan,
    ];

    /// The `kind` of its notice, and the label of its metric.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ProxyAddress => "proxy_address",
            Self::NoAddress => "no_address",
            Self::NotEnforced => "not_enforced",
            Self::NotForwarded => "not_forwarded",
            Self::NoEndpoint => "no_endpoint",
            Self::NoResponses => "no_responses",
            Self::NoReservations => "no_reservations",
            Self::MissingAttribute => "missing_attribute",
            Self::UnknownPlan => "unknown_plan",
        }
    }
}

/// The problem and the remedy, if `limit` needs the undeclared attribute `name`.
pub fn describe_undeclared(name: &str, limit: &str) -> [String; 2] {
    let is_bare = name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    let setting = if is_bare { name.to_owned() } else { format!("{name:?}") };
    let problem = format!(
        "a rule of the limit `{}` needs the attribute `{}`, which has no source, and which no check \
         has carried",
        escaped(limit),
        escaped(name)
    );
    let remedy = format!(
        "add `{setting} = \"header:NAME\"` to `[request.attributes]`, or `{setting} = \"gateway\"` \
         if a gateway or an application sends it"
    );
    [problem, remedy]
}

impl Node {
    /// What the latest diagnosis has found.
    pub fn findings(&self) -> Vec<Finding> {
        self.findings.lock().clone()
    }

    /// The undeclared attributes that no check has carried, although gateways forward requests. Each
    /// has the first limit that needs it.
    pub fn undeclared_attributes(&self) -> SortedMap<String, String> {
        let forwarded = self.counters().gateways().forwarded;
        let lacking = self.evidence().lacking_attributes(forwarded, CHECKS_MIN);
        let mut undeclared = self.settings().needs.undeclared.clone();
        undeclared.retain(|name, _| lacking.contains(name));
        undeclared
    }

    /// Replaces the findings with those of a new diagnosis.
    pub fn set_findings(&self, findings: Vec<Finding>) {
        *self.findings.lock() = findings;
    }
}
