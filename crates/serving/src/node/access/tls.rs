//! The certificate of the listeners, and the authorities of the callers' certificates.
//!
//! No authority may sign for both callers and members, so a caller can never join the cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::ListenerTlsFiles;
use member::internals::{read_certificates, read_key, shown_path};
use member::tls::{CredentialsError, Expiry, Fault};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};
use webpki::{EndEntityCert, anchor_from_trusted_cert};

use super::flaw::{Flaw, flaw_of_authorities, flaw_of_chain};
use super::source::{AccessSource, Affected, FileFault};
use crate::node::labels::ListenerKind;

type Certificates = Vec<CertificateDer<'static>>;

/// What `[tls]` names, ready for handshakes.
#[derive(Debug)]
pub struct ListenerTls {
    own: Arc<CertifiedKey>,
    authorities: Certificates,
    of_cluster: Certificates,
    config: Arc<ServerConfig>,
    /// gRPC clients insist on agreeing on HTTP/2 in the handshake.
    grpc_config: Arc<ServerConfig>,
    /// Verifies a certificate as the members of the cluster do.
    members: Option<Arc<dyn ClientCertVerifier>>,
}

impl ListenerTls {
    /// Reads the files of `source`. In place of one with a fault, it takes what is `active`.
    pub(super) fn renewed(
        active: Option<&Self>,
        source: &AccessSource,
        faults: &mut Vec<FileFault>,
    ) -> Option<Self> {
        let files = source.config.tls.as_ref()?;
        let active_chain = active.map_or(&[][..], |it| &it.own.cert);
        let flaw = |it: &Arc<CertifiedKey>| flaw_of_chain(&it.cert, active_chain);
        let own = choose(&files.cert, read_own(files), active.map(|it| &it.own), flaw, faults);

        let Some(client_ca) = &files.client_ca else {
            return Some(Self::new(own?, Vec::new(), Vec::new()));
        };
        let of_cluster = source.cluster_ca.as_ref().map_or(Ok(Vec::new()), read_authorities);
        let of_cluster = of_cluster.map_err(|fault| faults.push(fault)).ok();
        let of_cluster = of_cluster.or_else(|| Some(active?.of_cluster.clone()))?;
        let authorities = read_authorities(client_ca).and_then(|it| {
            ensure_apart(&it, &of_cluster).map_err(|why| FileFault::of_node(why, &[]))?;
            Ok(it)
        });
        let flaw = |it: &Certificates| flaw_of_authorities(it, &of_cluster);
        let authorities =
            choose(client_ca, authorities, active.map(|it| &it.authorities), flaw, faults)?;
        // The member refuses a file that takes in the callers' authority, and so keeps its last one.
        let kept = active.filter(|_| ensure_apart(&authorities, &of_cluster).is_err());
        Some(Self::new(own?, authorities, kept.map_or(of_cluster, |it| it.of_cluster.clone())))
    }

    fn new(own: Arc<CertifiedKey>, authorities: Certificates, of_cluster: Certificates) -> Self {
        let callers = verifier(&authorities).unwrap_or_else(WebPkiClientVerifier::no_client_auth);
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring has the default versions")
            .with_client_cert_verifier(callers)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&own))));
        // A resumed session would outlive its certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        let mut grpc_config = config.clone();
        grpc_config.alpn_protocols = vec![b"h2".to_vec()];
        Self {
            members: verifier(&of_cluster),
            config: Arc::new(config),
            grpc_config: Arc::new(grpc_config),
            own,
            authorities,
            of_cluster,
        }
    }

    /// Fails if one of the cluster's authorities, each in DER, also signs for callers.
    pub fn ensure_apart(&self, of_cluster: &[Vec<u8>]) -> Result<(), String> {
        ensure_apart(&self.authorities, of_cluster)
    }

    pub(super) fn expiry(&self) -> Expiry {
        Expiry::of_chain(&self.own.cert).expect("`read_own` has parsed the chain")
    }

    /// The node's chain and the callers' authorities.
    pub(super) fn to_der(&self) -> [Vec<Vec<u8>>; 2] {
        [&self.own.cert, &self.authorities].map(|all| all.iter().map(|it| it.to_vec()).collect())
    }

    /// Says why a node that had the `previous` result of [`Self::to_der`] would have kept it.
    pub(super) fn loss_against(&self, previous: &[Vec<Vec<u8>>; 2]) -> Option<String> {
        let [chain, authorities]: [Certificates; 2] =
            previous.clone().map(|all| all.into_iter().map(Into::into).collect());
        let of_chains = [&self.own.cert, &chain].map(|it| flaw_of_chain(it, &chain));
        let of_authorities =
            [&self.authorities, &authorities].map(|it| flaw_of_authorities(it, &self.of_cluster));
        let describe = |setting, [new, active]: [Option<Flaw>; 2]| {
            let flaw = new.filter(|it| it.is_worse_than(active))?;
            Some(format!("`{setting}` in [tls] {}", flaw.text()))
        };
        describe("cert", of_chains).or_else(|| describe("client_ca", of_authorities))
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

/// Chooses between the `new` content of `file` and the `active` one. Content with a `flaw` is better
/// than none, because some clients may still accept it.
fn choose<T: Clone>(
    file: &Path,
    new: Result<T, FileFault>,
    active: Option<&T>,
    flaw: impl Fn(&T) -> Option<Flaw>,
    faults: &mut Vec<FileFault>,
) -> Option<T> {
    let Ok(new) = new.map_err(|fault| faults.push(fault)) else { return active.cloned() };
    let Some(new_flaw) = flaw(&new) else { return Some(new) };
    faults.push(FileFault {
        text: format!("`{}` {}", file.display(), new_flaw.text()),
        affected: Affected::TlsClients,
        is_invalid: matches!(new_flaw, Flaw::BelowCluster | Flaw::NoAuthority),
    });
    Some(active.filter(|it| new_flaw.is_worse_than(flaw(it))).map_or(new, T::clone))
}

fn read_own(files: &ListenerTlsFiles) -> Result<Arc<CertifiedKey>, FileFault> {
    let fault = |text| FileFault::of_node(text, &[&files.cert, &files.key]);
    let chain = read_certificates(&files.cert).map_err(describe).map_err(fault)?;
    let key = read_key(&files.key).map_err(describe).map_err(fault)?;
    Expiry::of_chain(&chain).ok_or_else(|| fault(malformed(&files.cert)))?;
    CertifiedKey::from_der(chain, key, &default_provider()).map(Arc::new).map_err(|error| {
        let why = Fault::Unusable(error.to_string());
        fault(format!("`{}` with `{}` {why}", files.cert.display(), files.key.display()))
    })
}

fn read_authorities(file: &PathBuf) -> Result<Certificates, FileFault> {
    let fault = |text| FileFault::of_node(text, &[file]);
    let authorities = read_certificates(file).map_err(describe).map_err(fault)?;
    verifier(&authorities).map(|_| authorities).ok_or_else(|| fault(malformed(file)))
}

fn ensure_apart(authorities: &Certificates, of_cluster: &[impl AsRef<[u8]>]) -> Result<(), String> {
    let key_of = |der: &[u8]| {
        anchor_from_trusted_cert(&der.into()).ok().map(|it| it.subject_public_key_info.to_vec())
    };
    let own: Vec<_> = authorities.iter().filter_map(|it| key_of(it)).collect();
    if of_cluster.iter().filter_map(|it| key_of(it.as_ref())).any(|it| own.contains(&it)) {
        let why = "`client_ca` in [tls] shares an authority with `ca` in [cluster], so a caller \
                   could join the cluster; give callers their own, as `rlnode cert caller` does";
        return Err(why.to_owned());
    }
    Ok(())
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

fn malformed(file: &Path) -> String {
    format!("`{}`: {}", file.display(), Fault::NotX509)
}

fn describe(error: CredentialsError) -> String {
    match error.fault() {
        Fault::Read(why) => {
            format!("`{}`, which [tls] needs, cannot be read: {why}", shown_path(error.file()))
        }
        _ => error.to_string(),
    }
}
