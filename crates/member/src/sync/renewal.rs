//! Replaces the credentials of a running member.

use super::run::SyncLoop;
use crate::tls::Credentials;

/// Why a member keeps its previous credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewError {
    /// The certificate belongs to another node.
    #[error("the certificate belongs to another node; use this node's own")]
    Name,
    /// The cluster secret differs.
    #[error(
        "the cluster secret has changed, which needs a restart of all nodes; issue the key with the \
         same `ca.key` as before"
    )]
    Secret,
    /// No trusted authority signed the certificate.
    #[error("no authority in the file `ca` signed the certificate; add its authority there")]
    Authority,
    /// The certificate has expired.
    #[error("the certificate has expired; run `rlnode cert renew`")]
    Expired,
    /// The member has stopped, or is too busy.
    #[error("the member is stopping or busy; try again")]
    Unavailable,
}

impl SyncLoop {
    /// Accepts only credentials with which the node can still make links.
    pub(super) fn renew(&mut self, credentials: &Credentials) -> Result<(), RenewError> {
        let unix_s = (self.shared.clock.unix_ns)() / 1_000_000_000;
        if !credentials.names().permits(&self.settings.node) {
            Err(RenewError::Name)
        } else if *credentials.secret() != self.secret {
            Err(RenewError::Secret)
        } else if credentials.has_untrusted_issuer() {
            Err(RenewError::Authority)
        } else if credentials.expiry().unix_s < unix_s.cast_signed() {
            Err(RenewError::Expired)
        } else if !self.endpoint.renew(credentials) {
            Err(RenewError::Unavailable)
        } else {
            self.certificate_expiry = credentials.expiry();
            // Open links outlive a change of the authority, so they do not show that peers accept it.
            let mut accepted = self.shared.trust.lock();
            if accepted.is_mutual(credentials.trust()) {
                accepted.clone_from(credentials.trust());
            }
            drop(accepted);
            *self.shared.credentials.lock() = Some(credentials.clone());
            self.refresh_status(self.now_ns());
            Ok(())
        }
    }
}
