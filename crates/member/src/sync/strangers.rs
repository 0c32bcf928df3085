//! Handles strangers: nodes at peer addresses whose authority, cluster name, secret or protocol
//! does not match. It reports them to the state machine, the endpoint and the operator.

use std::net::SocketAddr;

use cluster::{FULL_CLUSTER_ADVICE, Mismatch};
use wire::peer::RefusalReason;

use super::resolve::is_own;
use super::run::SyncLoop;
use crate::settings::Settings;
use crate::tls::TlsFiles;
use crate::transport::Failure;

/// The maximum number of addresses in one message.
const NAMED_MAX: usize = 3;

impl SyncLoop {
    /// Handles a failed dial or a closed outgoing connection. `node` is the peer's name, if known.
    pub(super) fn handle_failed_dial(
        &mut self,
        now_ns: u64,
        address: SocketAddr,
        node: Option<&str>,
        refusal: Option<RefusalReason>,
        why: &Failure,
    ) {
        // A node with inconsistent TLS files refuses itself, but is not its own stranger.
        let own = self.settings.advertise;
        if own == Some(address) || is_own(address, self.endpoint.local()) {
            return;
        }
        if let Some(mismatch) = mismatch(refusal, why) {
            self.machine.found_stranger(now_ns, address, node, mismatch);
        } else if *why == Failure::Shunned {
            self.machine.was_shunned(now_ns, address);
        } else {
            return;
        }
        self.update_strangers(now_ns);
    }

    /// Forgets former strangers and updates the addresses that the endpoint refuses.
    pub(super) fn update_strangers(&mut self, now_ns: u64) {
        let (dialer, linked) = (&self.dialer, &self.linked);
        let is_stranger = |address| dialer.seeks(address, |node| linked.contains(node));
        self.machine.retain_strangers(now_ns, is_stranger);
        let shunned = self.machine.shunned(now_ns).into_iter().collect();
        if self.shunned != shunned && self.endpoint.shun(shunned.clone()) {
            self.shunned = shunned;
        }
    }

    /// Explains what blocks this node's startup, if anything, and how to fix it.
    pub(super) fn kept_out(&self, now_ns: u64) -> Option<String> {
        if self.machine.is_blocked_by_own_files(now_ns) {
            return Some(describe_own_files(&self.settings.tls));
        }
        if self.machine.is_turned_away(now_ns) {
            return Some(FULL_CLUSTER_ADVICE.to_owned());
        }
        describe_mismatch(&self.machine.blocking_strangers(now_ns), &self.settings)
    }
}

/// Classifies a failed dial. Validity dates are not a mismatch: all certificates of a cluster may
/// expire on the same day, and its nodes must keep serving.
fn mismatch(refusal: Option<RefusalReason>, why: &Failure) -> Option<Mismatch> {
    match why {
        Failure::Authority(_) => Some(Mismatch::Authority),
        Failure::Protocol(_) => Some(Mismatch::Protocol),
        _ => refusal.and_then(Mismatch::of),
    }
}

fn describe_own_files(tls: &TlsFiles) -> String {
    let (ca, cert) = (tls.ca.display(), tls.cert.display());
    format!(
        "`{cert}` was not signed by the authority in `{ca}`, so one of the two files belongs to \
         another cluster; issue this node's files with `rlnode cert issue` and the cluster's \
         `ca.key`, copy them here with its `ca.pem`, and restart"
    )
}

/// Describes only the first kind of mismatch. The operator sees the next after fixing it.
fn describe_mismatch(strangers: &[(SocketAddr, Mismatch)], settings: &Settings) -> Option<String> {
    let first = strangers.iter().map(|(_, mismatch)| *mismatch).min()?;
    let alike = strangers.iter().filter(|(_, mismatch)| *mismatch == first);
    let peers = list_addresses(&Vec::from_iter(alike.map(|(address, _)| *address)));
    let tls = &settings.tls;
    let (ca, cert, key) = (tls.ca.display(), tls.cert.display(), tls.key.display());
    let what = match first {
        Mismatch::Authority => format!(
            "`{ca}` and `{cert}` do not have the same authority as the certificate at {peers}; \
             issue this node's files with `rlnode cert issue` and the cluster's `ca.key`, copy \
             them here with its `ca.pem`, and restart"
        ),
        Mismatch::Cluster => format!(
            "the cluster at {peers} is not `{}`; correct `name` in `[cluster]`, and restart",
            settings.cluster
        ),
        Mismatch::Secret => format!(
            "the secret at {peers} differs from this node's; issue `{key}` with the cluster's \
             `ca.key`, or copy the cluster's file `secret`, and restart"
        ),
        Mismatch::Protocol => format!(
            "the node at {peers} speaks another protocol; install the release that runs there, \
             or an adjacent one, and restart; upgrade a release before 0.9.0 through 0.9.0"
        ),
    };
    Some(format!("{what}. If this node is correct, fix the other one or remove it from `peers`"))
}

/// Names the first few `addresses`, and counts the others.
pub(super) fn list_addresses(addresses: &[SocketAddr]) -> String {
    let named: Vec<_> = addresses.iter().take(NAMED_MAX).map(|it| format!("`{it}`")).collect();
    match addresses.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_and_timeouts_are_not_mismatches() {
        let text = String::new;
        assert_eq!(mismatch(None, &Failure::Authority(text())), Some(Mismatch::Authority));
        assert_eq!(mismatch(None, &Failure::Protocol(text())), Some(Mismatch::Protocol));
        assert_eq!(mismatch(Some(RefusalReason::Secret), &Failure::ByUs), Some(Mismatch::Secret));
        for why in [Failure::Dates(text()), Failure::Timeout, Failure::Shunned, Failure::Nameless] {
            assert_eq!(mismatch(None, &why), None, "{why}");
        }
        assert_eq!(mismatch(Some(RefusalReason::DuplicateName), &Failure::ByUs), None);
    }
}
