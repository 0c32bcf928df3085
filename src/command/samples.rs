//! Status documents for the tests of the commands.

use server::report::cluster_status::{ClusterCounts, ClusterStatusJson, PeerStatusJson};

/// A reachable peer `a` that has the same limits.
pub(super) fn peer() -> PeerStatusJson {
    PeerStatusJson {
        incarnation: None,
        name: Some("a".into()),
        state: "counted".into(),
        heard_ms: Some(12),
        unacknowledged: 1,
        lag_ms: 3,
        rtt_us: Some(400),
        skew_ms: Some(-7),
        ..PeerStatusJson::default()
    }
}

/// A cluster of three, in which `a` is reachable and `c` is missing. Their limits differ from this
/// node's.
pub(super) fn cluster() -> ClusterStatusJson {
    let a = PeerStatusJson {
        region: "eu".into(),
        differing_limits: vec!["per-key".into()],
        unknown_there: vec!["login".into()],
        unknown_here: 1,
        ..peer()
    };
    let c = PeerStatusJson {
        name: Some("c".into()),
        state: "missing".into(),
        heard_ms: None,
        missing_ms: Some(20_000),
        ..a.clone()
    };
    let advice = "2/3 of every limit without `c`; missing members are forgotten in 40 s";
    ClusterStatusJson {
        name: "edge".into(),
        members: 3,
        reached: 2,
        certificate_ends_s: 1_800_000_000,
        certificate_due_s: 1_797_408_000,
        unresolved: [("edge-9:7401".into(), "no such name".into())].into(),
        advice: Some(advice.into()),
        peers: vec![a, c],
        counts: ClusterCounts { splits: 1, deferred: 2, ..ClusterCounts::default() },
        refused: [("authority".into(), 3)].into(),
        ..ClusterStatusJson::default()
    }
}
