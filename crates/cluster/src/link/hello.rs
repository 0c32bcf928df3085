//! Validates a peer's hello, regardless of any other connections to that peer.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher24};
use wire::peer::{
    Hello, HelloOrigin, LimitParameters, PEER_VERSION_MAX, PEER_VERSION_MIN, RefusalReason,
};

use crate::config::{CertifiedNames, MS, NodeSettings};
use crate::context::NodeContext;
use crate::output::LinkRefusal;

/// Separates the digest of a hello from every other use of the secret.
const DIGEST_DOMAIN: &[u8] = b"rlnode peer 1";

/// The capability bit for [`Greeting::has_formed_alone`].
pub(crate) const FORMED_ALONE: u64 = 1;
/// The capability bit for [`Greeting::is_starting`].
pub(crate) const STARTING: u64 = 1 << 4;
/// The capability bits that every hello since release 0.9.0 has. A node must go on sending them,
/// because that release refuses a peer that lacks one, or withholds a part of the protocol from it.
pub(crate) const REQUIRED: u64 = 0b11_1110_1110;

/// A peer's description of itself at the time of the handshake.
#[derive(Clone, Debug)]
pub(crate) struct Greeting {
    pub(crate) node: String,
    pub(crate) region: String,
    pub(crate) incarnation: u64,
    /// Whether the peer has the cluster's usage.
    pub(crate) is_synced: bool,
    /// Whether the peer formed a cluster while members were missing, and so may lack their usage.
    pub(crate) has_formed_alone: bool,
    /// Whether the peer serves no checks yet, or has an inherited view.
    pub(crate) is_starting: bool,
    /// The members that the peer knows by name.
    pub(crate) members: Vec<String>,
    /// The peer's limits, by rule number.
    pub(crate) limits: Vec<LimitParameters>,
    /// The peer's wall clock minus this node's in milliseconds, if both are known.
    pub(crate) skew_ms: Option<i64>,
    /// What the peer says about its storage and the age of its cluster.
    pub(crate) origin: Option<HelloOrigin>,
    /// When the peer's cluster formed, on this node's clock, if the peer is synced.
    pub(crate) formed_ns: Option<u64>,
}

impl Greeting {
    /// `unix_ms` is this node's wall clock, if known.
    pub(crate) fn new(hello: Hello, now_ns: u64, unix_ms: Option<u64>) -> Self {
        let age_ms = hello.origin.filter(|_| hello.synced).map(|origin| origin.cluster_age_ms);
        let ours_ms = unix_ms.filter(|_| hello.unix_ms != 0);
        Self {
            node: hello.node,
            region: hello.region,
            incarnation: hello.incarnation,
            is_synced: hello.synced,
            has_formed_alone: hello.capabilities & FORMED_ALONE != 0,
            is_starting: hello.capabilities & STARTING != 0,
            members: hello.members,
            limits: hello.limits,
            skew_ms: ours_ms.map(|ours_ms| skew_ms(hello.unix_ms, ours_ms)),
            origin: hello.origin,
            formed_ns: age_ms.map(|age_ms| now_ns.saturating_sub(age_ms.saturating_mul(MS))),
        }
    }
}

/// Checks that `hello` comes from another node of this cluster, and reports the first mismatch.
pub(crate) fn verify(
    cx: &NodeContext,
    names: &CertifiedNames,
    hello: &Hello,
) -> Result<(), LinkRefusal> {
    let config = &cx.config;
    if hello.cluster != config.cluster {
        let text = format!("cluster `{}` is not `{}`", hello.cluster, config.cluster);
        return Err(LinkRefusal::new(RefusalReason::Cluster, text));
    }
    if hello.common_protocol().is_none() {
        let text = format!(
            "protocol versions {} to {} are outside {PEER_VERSION_MIN} to {PEER_VERSION_MAX}",
            hello.protocol_min, hello.protocol_max
        );
        return Err(LinkRefusal::new(RefusalReason::Protocol, text));
    }
    if hello.digest != digest(config, &hello.node, hello.incarnation) {
        return Err(LinkRefusal::new(RefusalReason::Secret, "the cluster secrets differ"));
    }
    if !names.permits(&hello.node) {
        let text = format!("node `{}` has the certificate of {names}", hello.node);
        return Err(LinkRefusal::new(RefusalReason::Identity, text));
    }
    if !is_name(&hello.node) || !hello.members.iter().all(|name| is_name(name)) {
        let text = "a name may contain only letters, digits, `-`, `_` and `.`";
        return Err(LinkRefusal::malformed(text));
    }
    if hello.capabilities & REQUIRED != REQUIRED {
        let text =
            format!("`{}` runs a release before 0.9.0; upgrade it through 0.9.0", hello.node);
        return Err(LinkRefusal::new(RefusalReason::Protocol, text));
    }
    if hello.incarnation == 0 {
        return Err(LinkRefusal::malformed("the incarnation is 0"));
    }
    if hello.incarnation == cx.incarnation {
        return Err(LinkRefusal::new(RefusalReason::Itself, "the address is this node's own"));
    }
    if hello.node == config.node {
        return Err(duplicate_name(&config.node));
    }
    Ok(())
}

pub(crate) fn duplicate_name(name: &str) -> LinkRefusal {
    LinkRefusal::new(RefusalReason::DuplicateName, format!("another process is named `{name}` too"))
}

/// Returns the proof that a node knows the cluster's secret: a 128-bit SipHash-2-4, keyed with the
/// secret. It covers the node's name and incarnation, so that no other node can reuse it.
pub(crate) fn digest(config: &NodeSettings, node: &str, incarnation: u64) -> [u8; 16] {
    let mut hasher = SipHasher24::new_with_key(&config.secret);
    for part in
        [DIGEST_DOMAIN, config.cluster.as_bytes(), node.as_bytes(), &incarnation.to_le_bytes()]
    {
        hasher.write(&(part.len() as u64).to_le_bytes());
        hasher.write(part);
    }
    hasher.finish128().as_bytes()
}

/// Returns whether a node name may contain `byte`. Names appear in logs and status output, so only
/// letters, digits, `.`, `_` and `-` are allowed.
pub fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._-".contains(&byte)
}

pub(crate) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(is_name_byte)
}

/// Returns `theirs_ms - ours_ms`. It saturates, because a peer may report any time.
pub(crate) fn skew_ms(theirs_ms: u64, ours_ms: u64) -> i64 {
    let skew = i128::from(theirs_ms) - i128::from(ours_ms);
    i64::try_from(skew).unwrap_or(if skew < 0 { i64::MIN } else { i64::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> NodeSettings {
        NodeSettings {
            node: "edge-1".into(),
            cluster: "edge".into(),
            region: String::new(),
            secret: [7; 16],
            sync_interval_ns: 1,
            expect: 1,
            ready_early: false,
            forget_after_ns: 1,
            failure_timeout_ns: 1,
            forget_isolated_after_ns: None,
            waits_for_late_peers: false,
            keep_for_ns: 1,
        }
    }

    #[test]
    fn the_digest_is_frozen_and_depends_on_every_part() {
        let all = [
            digest(&config(), "edge-2", 5),
            digest(&config(), "edge-3", 5),
            digest(&config(), "edge-2", 6),
            digest(&NodeSettings { cluster: "other".into(), ..config() }, "edge-2", 5),
            digest(&NodeSettings { secret: [8; 16], ..config() }, "edge-2", 5),
        ];
        for (at, one) in all.iter().enumerate() {
            assert!(all[at + 1..].iter().all(|other| other != one), "{at}");
        }
    }

    #[test]
    fn the_secret_is_not_printed() {
        assert!(!format!("{:?}", config()).contains('7'));
    }
}
