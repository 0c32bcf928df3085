//! One call of a trace.

use limiter::internals::{Ambiguity, KEY_FIELD, ResponsePart};

/// One call of a trace. Its key and its endpoint each have at most 8 KiB.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TraceCall {
    /// When, as Unix time in nanoseconds.
    pub unix_ns: u64,
    /// The caller's key, or else the address or `-`. It is never empty.
    pub key: Vec<u8>,
    /// The endpoint, such as `GET /search`. Empty if unknown.
    pub endpoint: Vec<u8>,
    /// The cost in units.
    pub cost: u64,
    /// The address of the client. Empty if unknown.
    pub address: Vec<u8>,
    /// The start of the user agent. Empty if it is unknown, or not [wanted](super::WantedValues::with_agents).
    pub agent: Vec<u8>,
    /// How the call reaches a node.
    pub kind: CallKind,
    /// The attributes that limits read, but for `ip`. A forwarded request also has its `key` and
    /// its `endpoint` here.
    pub values: Vec<CallValue>,
    /// Those of `status`, `bytes` and `cost.UNIT` that limits count.
    pub numbers: Vec<(String, u64)>,
}

/// How a call reaches a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallKind {
    /// An application or a gateway builds the check itself.
    #[default]
    Check,
    /// A gateway forwards the request, whose target may be ambiguous.
    Forwarded(Option<Ambiguity>),
}

/// A value of a request, as the node reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallValue {
    /// Its name in a key template.
    pub name: String,
    /// Each text that an application might take for it. An empty one stands for its absence.
    pub readings: Vec<Vec<u8>>,
    /// Whether honest callers send different texts too.
    pub may_differ: bool,
    /// Whether it is a credential.
    pub is_secret: bool,
}

impl TraceCall {
    /// Returns the attributes other than `ip`.
    pub fn attributes(&self) -> impl Iterator<Item = &CallValue> {
        self.values.iter().filter(|it| it.name != KEY_FIELD && it.name != ENDPOINT)
    }

    pub(crate) fn value(&self, name: &str) -> Option<&CallValue> {
        self.values.iter().find(|it| it.name == name)
    }

    /// The key or the attribute `name`, if the caller has sent one.
    pub(crate) fn text(&self, name: &str) -> Option<&[u8]> {
        match (name, self.kind) {
            (IP, _) => Some(&self.address[..]).filter(|it| !it.is_empty()),
            (KEY_FIELD, CallKind::Check) => {
                Some(&self.key[..]).filter(|it| *it != NO_KEY.as_bytes())
            }
            _ => self.value(name).map(CallValue::first),
        }
    }

    /// The status and the size. An unknown status is in no limit's list, and an unknown size is free.
    pub(crate) fn response(&self) -> (u16, ResponsePart) {
        let status =
            self.number(STATUS).unwrap_or(0).try_into().expect("a status has three digits");
        (status, ResponsePart::Whole { bytes: self.number(BYTES).unwrap_or(0) })
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.numbers.iter().find(|(it, _)| it == name).map(|(_, number)| *number)
    }
}

impl CallValue {
    /// Returns the first reading in which the value is present.
    pub fn first(&self) -> &[u8] {
        self.readings.iter().find(|it| !it.is_empty()).map_or(&[], Vec::as_slice)
    }
}

/// The key under which a gateway that builds its own checks counts callers without one.
pub(crate) const NO_KEY: &str = "-";
pub(crate) const IP: &str = "ip";
pub(crate) const ENDPOINT: &str = "endpoint";
pub(crate) const STATUS: &str = "status";
pub(crate) const BYTES: &str = "bytes";
pub(crate) const COST_PREFIX: &str = "cost.";
