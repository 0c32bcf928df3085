//! The certificate of the listeners, and the authorities of the callers' certificates.
//!
//! No authority may sign for both callers and members, so a caller can never join the cluster.

use std::path::Path;
use std::sync::Arc;

use config::ListenerTlsFiles;
use member::tls::{CredentialsError, Expiry, Fault, read_certificates, read_key};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::node::labels::ListenerKind;

/// What `[tls]` names, ready for handshakes.
#[derive(Debug)]
pub(crate) struct ListenerTls {
    config: Arc<ServerConfig>,
    /// gRPC clients insist on agreeing on HTTP/2 in the handshake.
    grpc_config: Arc<ServerConfig>,
    authorities: Vec<CertificateDer<'static>>,
    /// Verifies a certificate as the members of the cluster do.
    members: Option<Arc<dyn ClientCertVerifier>>,
    /// The earliest expiry in the node's chain, in seconds of Unix time.
    pub(super) ends_s: i64,
    /// Why no client would have accepted the certificate when it was read.
    pub(super) flaw: Option<String>,
}

impl ListenerTls {
    /// Reads the `files`. `cluster_ca` has the authorities of the members.
    pub(super) fn load(
        files: &ListenerTlsFiles,
        cluster_ca: Option<&Path>,
    ) -> Result<Self, String> {
        let read =
            |file: Option<&Path>| file.map_or(Ok(Vec::new()), read_certificates).map_err(describe);
        let (chain, authorities) = (read(Some(&files.cert))?, read(files.client_ca.as_deref())?);
        let of_cluster = read(cluster_ca.filter(|_| files.client_ca.is_some()))?;
        let key = read_key(&files.key).map_err(describe)?;
        let malformed = |file: &Path| format!("`{}`: {}", file.display(), Fault::NotX509);
        let expiry = chain.iter().map(Expiry::of).min().flatten();
        let ends_s = expiry.ok_or_else(|| malformed(&files.cert))?.unix_s;
        let flaw = flaw_of(&chain[0]).map(|it| format!("`{}` {it}", files.cert.display()));
        let callers = match &files.client_ca {
            Some(file) => verifier(&authorities).ok_or_else(|| malformed(file))?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|it| it.with_client_cert_verifier(callers).with_single_cert(chain, key))
            .map_err(|error| {
                let (cert, key) = (files.cert.display(), files.key.display());
                format!("`{cert}` with `{key}` {}", Fault::Unusable(error.to_string()))
            })?;
        // A resumed session would outlive its certificate.
        (config.session_storage, config.send_tls13_tickets) =
            (Arc::new(NoServerSessionStorage {}), 0);
        let mut grpc_config = config.clone();
        grpc_config.alpn_protocols = vec![b"h2".to_vec()];
        let (config, grpc_config) = (Arc::new(config), Arc::new(grpc_config));
        let tls =
            Self { config, grpc_config, authorities, members: verifier(&of_cluster), ends_s, flaw };
        tls.ensure_apart(&of_cluster).map(|()| tls)
    }

    /// Fails if one of the cluster's authorities, each in DER, also signs for callers.
    pub(crate) fn ensure_apart(&self, of_cluster: &[impl AsRef<[u8]>]) -> Result<(), String> {
        let key_of = |der: &[u8]| {
            anchor_from_trusted_cert(&der.into()).ok().map(|it| it.subject_public_key_info.to_vec())
        };
        let own: Vec<_> = self.authorities.iter().filter_map(|it| key_of(it)).collect();
        if of_cluster.iter().filter_map(|it| key_of(it.as_ref())).any(|it| own.contains(&it)) {
            let why = "`client_ca` in [tls] shares an authority with `ca` in [cluster], so a caller \
                       could join the cluster; give callers their own, as `rlnode cert caller` does";
            return Err(why.to_owned());
        }
        Ok(())
    }

    pub(crate) fn config(&self, listener: ListenerKind) -> Arc<ServerConfig> {
        Arc::clone(if listener == ListenerKind::Envoy { &self.grpc_config } else { &self.config })
    }

    /// Returns the DNS names and URIs in a client's verified `chain`.
    ///
    /// # Errors
    /// The members would accept it too, because their authority is above or below that of the callers.
    pub(crate) fn names_in(
        &self,
        chain: &[CertificateDer<'static>],
    ) -> Result<Vec<String>, &'static str> {
        let (own, sent) = chain.split_first().expect("a verified chain is not empty");
        if let Some(members) = &self.members
            && members
                .verify_client_cert(own, &[sent, &self.authorities].concat(), UnixTime::now())
                .is_ok()
        {
            return Err("the client's certificate could join the cluster; give callers an \
                        authority that is unrelated to `ca` in [cluster]");
        }
        let own = EndEntityCert::try_from(own).expect("it was parsed for its verification");
        Ok(own.valid_dns_names().chain(own.valid_uri_names()).map(comparable).collect())
    }
}

/// webpki tests the dates and the purpose before it looks for an issuer, which only clients know.
fn flaw_of(certificate: &CertificateDer<'_>) -> Option<&'static str> {
    let (own, purpose) = (EndEntityCert::try_from(certificate).ok()?, KeyUsage::server_auth());
    match own.verify_for_usage(&[], &[], &[], UnixTime::now(), purpose, None, None).err()? {
        webpki::Error::CertExpired { .. } => Some("has expired; replace it"),
        webpki::Error::CertNotValidYet { .. } => Some("is not valid yet; check the clock"),
        webpki::Error::RequiredEkuNotFoundContext(_) => Some("is not for servers; replace it"),
        _ => None,
    }
}

/// The case of a DNS name does not matter, unlike that of a URI.
pub(super) fn comparable(name: &str) -> String {
    if name.contains(':') { name.to_owned() } else { name.to_ascii_lowercase() }
}

/// Returns `None` without a usable authority. A client may show no certificate, and use a token.
fn verifier(authorities: &[CertificateDer<'static>]) -> Option<Arc<dyn ClientCertVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    let builder =
        WebPkiClientVerifier::builder_with_provider(roots.into(), default_provider().into());
    // With hints, some clients withhold a foreign certificate, and never learn what is wrong.
    builder.allow_unauthenticated().clear_root_hint_subjects().build().ok()
}

fn describe(error: CredentialsError) -> String {
    match error.fault() {
        Fault::Read(why) => {
            format!("`{}`, which [tls] needs, cannot be read: {why}", error.file().display())
        }
        _ => error.to_string(),
    }
}
