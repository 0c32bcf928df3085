//! Counts refused peer connections by reason, for the status and the metrics.

use wire::peer::RefusalReason;

/// Refusals by the transport, before or outside the cluster handshake.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransportRefusals {
    /// The peer's certificate is from another authority, has expired, or names no node.
    pub authority: u64,
    /// The peer speaks a different or unknown protocol.
    pub protocol: u64,
    /// The peer violated the rules for frames or streams.
    pub malformed: u64,
}

/// How many connections were refused since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerRefusals {
    transport: TransportRefusals,
    ours: cluster::Refusals,
    by_peers: cluster::Refusals,
}

impl PeerRefusals {
    /// Combines the refusals of the cluster with those of the transport.
    pub fn new(counts: &cluster::Counts, transport: TransportRefusals) -> Self {
        Self { transport, ours: counts.refused, by_peers: counts.refused_by_peers }
    }

    /// Yields the connections that this node refused, for every reason.
    pub fn ours(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let transport = self.transport;
        let known = reasons().map(move |reason| {
            let more = match reason {
                RefusalReason::Protocol => transport.protocol,
                RefusalReason::Malformed => transport.malformed,
                _ => 0,
            };
            (reason.as_str(), self.ours.of(reason).saturating_add(more))
        });
        std::iter::once(("authority", transport.authority)).chain(known)
    }

    /// Yields the connections that peers refused, for every reason.
    pub fn by_peers(&self) -> impl Iterator<Item = (&'static str, u64)> {
        reasons().map(|reason| (reason.as_str(), self.by_peers.of(reason)))
    }
}

/// Every reason except `Itself`: it is normal for a node to dial its own address.
fn reasons() -> impl Iterator<Item = RefusalReason> {
    RefusalReason::ALL.into_iter().filter(|reason| *reason != RefusalReason::Itself)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_each_reason_once_except_itself() {
        let transport = TransportRefusals { authority: 3, protocol: 2, malformed: 1 };
        let refusals = PeerRefusals::new(&cluster::Counts::default(), transport);
        let ours: Vec<_> = refusals.ours().collect();
        assert_eq!(ours.len(), RefusalReason::ALL.len());
        for want in [("authority", 3), ("protocol", 2), ("malformed", 1), ("cluster", 0)] {
            assert!(ours.contains(&want), "{want:?}");
        }
        assert!(
            ours.iter()
                .chain(&refusals.by_peers().collect::<Vec<_>>())
                .all(|(r, _)| *r != "itself")
        );
    }
}
