//! Makes tokens and certificates for listeners and callers, and connects over TLS.

use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use member::internals::{read_certificates, read_key};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::time::PATIENCE;

/// The table for the files of [`TestAuthority::install`].
pub const TLS_TABLE: &str =
    "[tls]\ncert = \"server.crt\"\nkey = \"server.key\"\nclient_ca = \"access-ca.crt\"\n";

/// An authority that writes `STEM.crt` and `STEM.key` into one folder.
#[derive(Debug)]
pub struct TestAuthority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl TestAuthority {
    /// Writes `access-ca.crt`, and a certificate `server` for `localhost` and `127.0.0.1`.
    pub fn install(folder: &Path) -> Self {
        let authority = Self::new(folder, "access-ca", None);
        authority.issue_server("server", &["localhost", "127.0.0.1"]);
        authority
    }

    /// Writes the certificate of a new authority, which is a root unless it has a `parent`.
    pub fn new(folder: &Path, stem: &str, parent: Option<&Self>) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().expect("a key"));
        params.distinguished_name.push(DnType::CommonName, stem);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let signed = parent
            .map_or_else(|| params.self_signed(&key), |it| params.signed_by(&key, &it.issuer));
        write_private(&folder.join(format!("{stem}.crt")), &signed.expect("a certificate").pem());
        Self { folder: folder.to_owned(), issuer: Issuer::new(params, key) }
    }

    /// `names` are host names or IP addresses.
    pub fn issue_server(&self, stem: &str, names: &[&str]) {
        self.issue(stem, names, ExtendedKeyUsagePurpose::ServerAuth, 4000);
    }

    pub fn issue_caller(&self, stem: &str, name: &str) {
        self.issue(stem, &[name], ExtendedKeyUsagePurpose::ClientAuth, 4000);
    }

    pub fn issue_expired_caller(&self, stem: &str, name: &str) {
        self.issue(stem, &[name], ExtendedKeyUsagePurpose::ClientAuth, 2000);
    }

    fn issue(&self, stem: &str, names: &[&str], purpose: ExtendedKeyUsagePurpose, last_year: i32) {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        params.not_after = date_time_ymd(last_year, 1, 1);
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![purpose];
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        write_private(&self.folder.join(format!("{stem}.key")), &key.serialize_pem());
        write_private(&self.folder.join(format!("{stem}.crt")), &certificate.pem());
    }
}

/// Writes `STEM.crt` and `STEM.key` as `openssl req -x509` does: the certificate is its own authority.
pub fn write_self_signed(folder: &Path, stem: &str, name: &str) {
    let mut params = CertificateParams::new([name.to_owned()]).expect("a valid name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.self_signed(&key).expect("a certificate");
    write_private(&folder.join(format!("{stem}.key")), &key.serialize_pem());
    write_private(&folder.join(format!("{stem}.crt")), &certificate.pem());
}

/// Replaces a token or key atomically, with the mode 0600.
pub fn write_private(file: &Path, text: &str) {
    let mut new =
        tempfile::NamedTempFile::new_in(file.parent().expect("a folder")).expect("a file");
    new.write_all(text.as_bytes())
        .and_then(|()| fs::rename(new.path(), file))
        .expect("it is written");
}

/// Connects to `address`, trusting `access-ca.crt` in `folder` and showing the certificate `stem`.
/// Returns the plain end of the connection, and the thread that reports how it has ended.
pub fn tunnel(
    address: SocketAddr,
    folder: &Path,
    stem: Option<&str>,
) -> (UnixStream, JoinHandle<io::Result<()>>) {
    let chain =
        |stem| read_certificates(&folder.join(format!("{stem}.crt"))).expect("a certificate");
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain("access-ca"));
    let builder = ClientConfig::builder().with_root_certificates(roots);
    let config = match stem {
        Some(stem) => {
            let key = read_key(&folder.join(format!("{stem}.key"))).expect("a key");
            builder.with_client_auth_cert(chain(stem), key).expect("they match")
        }
        None => builder.with_no_client_auth(),
    };
    let (near, far) = UnixStream::pair().expect("a pair");
    near.set_read_timeout(Some(PATIENCE)).and(far.set_nonblocking(true)).expect("options");
    let copy = async move {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut secured =
            TlsConnector::from(Arc::new(config)).connect(address.ip().into(), stream).await?;
        tokio::io::copy_bidirectional(&mut secured, &mut tokio::net::UnixStream::from_std(far)?)
            .await
            .map(drop)
    };
    let run = || tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(copy);
    (near, std::thread::spawn(run))
}
