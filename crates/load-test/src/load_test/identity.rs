//! The keys and addresses of a test. No real caller has them, and no earlier test has used them.

use std::net::Ipv6Addr;

use rng::mix;

/// `3fff::/20` is reserved for documentation (RFC 9637), so no host has such an address.
const NETWORK: u128 = 0x3fff << 112;
const NETWORK_BITS: u32 = 20;

/// The source of one run's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity(pub(super) u64);

impl Identity {
    /// The names of some other run. A bucket is the test's own only if these lead to another.
    pub(super) fn other(self) -> Self {
        Self(mix(self.0 ^ 1))
    }

    /// The value of `source`, such as `key` or `ip`, for the caller with this number.
    pub(super) fn value(self, source: &str, caller: u64) -> String {
        let bits = mix(mix(self.0) ^ caller);
        match source {
            // The bits come first, so that callers differ even under a short `ipv6_prefix`.
            "ip" => {
                Ipv6Addr::from_bits(NETWORK | u128::from(bits) << (64 - NETWORK_BITS)).to_string()
            }
            _ => format!("rlnode-bench-{bits:016x}"),
        }
    }
}
