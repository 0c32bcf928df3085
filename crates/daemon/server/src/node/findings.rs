//! The rules that cannot work with the checks that the node gets. The daemon finds them, and the
//! reports show them as notices.

use super::Node;

/// One cause, with the limits that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    /// The limits, the cause and the remedy. It has no counts, so that members can share a notice.
    pub(crate) text: String,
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
    /// Callers check a limit on concurrency, but take no slot.
    NoReservations,
    /// The checks lack a value of the key.
    MissingAttribute,
}

impl FindingKind {
    pub(crate) const ALL: [Self; 8] = [
        Self::ProxyAddress,
        Self::NoAddress,
        Self::NotEnforced,
        Self::NotForwarded,
        Self::NoEndpoint,
        Self::NoResponses,
        Self::NoReservations,
        Self::MissingAttribute,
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
        }
    }
}

impl Node {
    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.findings.lock().clone()
    }

    pub(crate) fn set_findings(&self, findings: Vec<Finding>) {
        *self.findings.lock() = findings;
    }
}
