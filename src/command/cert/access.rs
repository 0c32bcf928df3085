//! `rlnode cert server` and `caller`: the certificates of the listeners and their clients.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use clap::Args;
use serving::host::certificate::{
    AccessAuthority, CertificateFiles, CertificateUse, DEFAULT_NODE_DAYS,
};
use serving::host::clock;

use super::{CertDestination, CertPaths, FOLDER_MODE, cannot, read_bounded};

/// Create `server.crt` and `server.key` for the listeners, and the authority `access-ca.crt` if it
/// is missing
#[derive(Debug, Args)]
pub(super) struct Server {
    /// Host name or IP address by which callers reach the nodes; may be repeated
    #[arg(long = "name", value_name = "HOST", required = true, num_args = 1..)]
    names: Vec<String>,
    #[command(flatten)]
    order: CertOrder,
}

/// Create `caller-NAME.crt` and `caller-NAME.key` for a client, and the authority `access-ca.crt`
/// if it is missing
#[derive(Debug, Args)]
pub(super) struct Caller {
    /// The value of `certificate` in the caller's table
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    order: CertOrder,
}

#[derive(Debug, Args)]
struct CertOrder {
    /// Days until the certificate expires
    #[arg(long, value_name = "DAYS", default_value_t = DEFAULT_NODE_DAYS,
          value_parser = clap::value_parser!(u32).range(1..=3_650))]
    days: u32,
    #[command(flatten)]
    place: CertDestination,
}

impl Server {
    pub(super) fn run(self) -> Result<Vec<String>, String> {
        self.order.issue(CertificateUse::Server, "server", &self.names)
    }
}

impl Caller {
    pub(super) fn run(self) -> Result<Vec<String>, String> {
        self.order.issue(CertificateUse::Caller, &format!("caller-{}", self.name), &[self.name])
    }
}

impl CertOrder {
    fn issue(
        self,
        purpose: CertificateUse,
        stem: &str,
        names: &[String],
    ) -> Result<Vec<String>, String> {
        let Self { days, place: CertDestination { dir, force } } = self;
        if let Some(name) = names.iter().find(|name| !purpose.permits(name)) {
            return Err(format!(
                "`{}` is no host name; use letters, digits, `-` and `.`, and no port",
                name.escape_debug()
            ));
        }
        if CertPaths::of(&dir, stem).certificate.exists() {
            return Err(format!(
                "`{stem}.key` belongs to `{stem}.pem`; choose another folder with --dir"
            ));
        }
        let (paths, mut lines) = (paths_of(&dir, stem), Vec::new());
        paths.check_free(force)?;
        let files = open_authority(&dir, &mut lines)?.issue(purpose, names, clock::unix_s(), days);
        paths.write(&files.map_err(|error| error.to_string())?, force)?;
        let (certificate, key) = (paths.certificate.display(), paths.key.display());
        lines.push(format!("{certificate}, {key}: for `{}`, for {days} days", names.join("`, `")));
        Ok(lines)
    }
}

/// Reads the authority. If both of its files are missing, it creates them and adds them to `lines`.
fn open_authority(dir: &Path, lines: &mut Vec<String>) -> Result<AccessAuthority, String> {
    let paths = paths_of(dir, "access-ca");
    let (certificate, key) = (paths.certificate.display(), paths.key.display());
    if paths.check_free(false).is_ok() {
        let created = DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(dir);
        created.map_err(|error| cannot("created", dir, &error))?;
        paths.write(
            &AccessAuthority::create(clock::unix_s()).map_err(|it| it.to_string())?,
            false,
        )?;
        lines.push(format!(
            "{certificate}: the authority; callers need it, and so does `client_ca`"
        ));
        lines.push(format!("{key}: its key; no node needs it, keep it safe"));
    }
    let read = |path: &Path| read_bounded(path).map_err(|error| cannot("read", path, &error));
    let files = CertificateFiles { certificate: read(&paths.certificate)?, key: read(&paths.key)? };
    AccessAuthority::read(&files).ok_or_else(|| {
        format!(
            "`{certificate}` and `{key}` are not a pair that this command has made; restore them"
        )
    })
}

/// `rlnode cert renew` signs the key beside any `.pem` file for a member, so these have another
/// extension.
fn paths_of(dir: &Path, stem: &str) -> CertPaths {
    let paths = CertPaths::of(dir, stem);
    CertPaths { certificate: paths.certificate.with_extension("crt"), ..paths }
}
