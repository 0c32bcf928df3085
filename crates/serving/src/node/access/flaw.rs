//! Finds what is wrong with the certificates of `[tls]`, although the node can load them.

use std::time::Duration;

use member::internals::X509;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use crate::host::clock::unix_s;

/// A reason for which handshakes fail, from the least harmful to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flaw {
    /// Clients may not need that certificate, such as an old cross-signature.
    InvalidIntermediate,
    LostIntermediate,
    NotYetValid,
    Expired,
    NotForServers,
    BelowCluster,
    NoAuthority,
}

impl Flaw {
    pub(super) fn is_worse_than(self, active: Option<Self>) -> bool {
        Some(self) > active
    }

    /// The words that follow the name of the file.
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::InvalidIntermediate => {
                "has an intermediate that has expired or is not valid yet; replace that"
            }
            Self::LostIntermediate => {
                "lacks the intermediate that has signed a part of it; append that issuer"
            }
            Self::NotYetValid => "is not valid yet; check the clock",
            Self::Expired => "has expired; replace it",
            Self::NotForServers => "is not for servers; replace it",
            Self::BelowCluster => {
                "has an authority below `ca` in [cluster], so a caller could join the cluster, and \
                 the node rejects its certificate; give callers their own, as `rlnode cert caller` does"
            }
            Self::NoAuthority => {
                "has no authority; use the certificate that has signed those of the callers"
            }
        }
    }
}

/// Why clients would reject the node's `chain` now.
///
/// A file that is cut between two certificates looks complete. Only the `active` chain can show that
/// a missing issuer is no root.
pub(super) fn flaw_of_chain(
    chain: &[CertificateDer<'_>],
    active: &[CertificateDer<'_>],
) -> Option<Flaw> {
    let now_s = unix_s();
    let is_valid = |it: &X509<'_>| (it.begins_s..=it.ends_s).contains(&now_s);
    let is_intermediate =
        |it: &&CertificateDer<'_>| X509::parse(it).is_some_and(|it| is_valid(&it) && !it.is_root());
    let has_lost_issuer = |it: &X509<'_>| {
        active.iter().filter(is_intermediate).any(|issuer| it.is_signed_by(issuer))
            && !chain.iter().any(|issuer| it.is_signed_by(issuer))
    };
    let fields: Vec<_> = chain.iter().filter_map(|it| X509::parse(it)).collect();
    let own = fields.first()?;
    if matches!(objection(&chain[0]), Some(webpki::Error::RequiredEkuNotFoundContext(_))) {
        Some(Flaw::NotForServers)
    } else if own.ends_s < now_s {
        Some(Flaw::Expired)
    } else if now_s < own.begins_s {
        Some(Flaw::NotYetValid)
    } else if fields.iter().any(has_lost_issuer) {
        Some(Flaw::LostIntermediate)
    } else {
        (!fields.iter().all(is_valid)).then_some(Flaw::InvalidIntermediate)
    }
}

/// Why the node would reject the callers' certificates from these `authorities`.
pub(super) fn flaw_of_authorities(
    authorities: &[CertificateDer<'_>],
    of_cluster: &[CertificateDer<'_>],
) -> Option<Flaw> {
    let is_below_cluster = |it: X509<'_>| of_cluster.iter().any(|above| it.is_signed_by(above));
    let can_sign = |it: &CertificateDer<'_>| {
        X509::parse(it).is_some_and(|it| it.is_root())
            || objection(it) == Some(webpki::Error::CaUsedAsEndEntity)
    };
    if authorities.iter().filter_map(|it| X509::parse(it)).any(is_below_cluster) {
        Some(Flaw::BelowCluster)
    } else {
        (!authorities.is_empty() && !authorities.iter().any(can_sign)).then_some(Flaw::NoAuthority)
    }
}

/// What webpki has against a server with this `certificate`. It tests the kind and the purpose
/// before it looks for an issuer, which only clients know.
fn objection(certificate: &CertificateDer<'_>) -> Option<webpki::Error> {
    let valid_s = u64::try_from(X509::parse(certificate)?.ends_s).ok()?;
    let at = UnixTime::since_unix_epoch(Duration::from_secs(valid_s));
    let own = EndEntityCert::try_from(certificate).ok()?;
    own.verify_for_usage(&[], &[], &[], at, KeyUsage::server_auth(), None, None).err()
}
