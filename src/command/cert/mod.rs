//! `rlnode cert init`, `issue` and `renew`: the certificates of a cluster and its secret.

mod access;

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use compact::CompactSort;
use config::{NODE_NAME_BYTES_MAX, is_node_name};
use serving::disk::storage::{StoragePlace, standalone_usage};
use serving::host::certificate::{
    self, ANY_NODE, Authority, CertificateFiles, DEFAULT_NODE_DAYS, SECRET_BYTES,
};
use serving::host::clock;

use super::{Console, config_file, load_config};
use crate::exit::Exit;

/// File stem of the certificate authority.
const AUTHORITY: &str = "ca";
/// File stem of the wildcard certificate, which any node may use.
const FLEET: &str = "fleet";
/// Maximum bytes read from a file. A certificate has a few thousand.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Permissions of a private key file.
const PRIVATE_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;
/// Permissions of a new folder, which will contain the authority's key.
const FOLDER_MODE: u32 = 0o700;

/// Create and renew the certificates of nodes and their callers
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if the files are written, 1 if not.")]
pub(crate) struct CertArgs {
    #[command(subcommand)]
    command: CertCommand,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    Init(Init),
    Issue(Issue),
    Renew(Renew),
    Server(access::Server),
    Caller(access::Caller),
}

/// Create a certificate authority and the cluster's secret: `ca.pem` for every node, `ca.key` for
/// issuing certificates
#[derive(Debug, Args)]
struct Init {
    /// File of the standalone node on this host. If that has stored usage, the cluster takes over its
    /// secret [default: ./cluster.toml, else /etc/rlnode/cluster.toml]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Name of that node [default: the host name]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    place: CertDestination,
}

/// Create `NAME.pem` and `NAME.key` for a node, signed by the authority
#[derive(Debug, Args)]
struct Issue {
    /// Name of the node; may be repeated. `*` creates `fleet.pem` and `fleet.key`, which are valid
    /// for any node name
    #[arg(long = "node", value_name = "NAME", required = true)]
    nodes: Vec<String>,
    /// Days until the certificate expires
    #[arg(long, value_name = "DAYS", default_value_t = DEFAULT_NODE_DAYS,
          value_parser = clap::value_parser!(u32).range(1..=3_650))]
    days: u32,
    #[command(flatten)]
    place: CertDestination,
}

/// Replace `NAME.pem` by a new certificate for the same key; a running node notices the new file
#[derive(Debug, Args)]
struct Renew {
    /// Name of the node, or `*` for `fleet.pem`; may be repeated [default: every node with a key in
    /// the folder]
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Days until the certificate expires
    #[arg(long, value_name = "DAYS", default_value_t = DEFAULT_NODE_DAYS,
          value_parser = clap::value_parser!(u32).range(1..=3_650))]
    days: u32,
    /// Folder with the authority and the keys
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

#[derive(Debug, Args)]
struct CertDestination {
    /// Folder for the certificates and keys
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
}

impl CertArgs {
    /// Creates the files and lists them. Without `--force`, writes nothing if any of them exists.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let created = match self.command {
            CertCommand::Init(init) => init.run(),
            CertCommand::Issue(issue) => issue.run(),
            CertCommand::Renew(renew) => renew.run(),
            CertCommand::Server(server) => server.run(),
            CertCommand::Caller(caller) => caller.run(),
        };
        match created {
            Ok(lines) => {
                lines.iter().for_each(|line| output.print_line(line));
                Exit::Success
            }
            Err(error) => {
                output.print_error(&error);
                Exit::Refused
            }
        }
    }
}

impl Init {
    fn run(self) -> Result<Vec<String>, String> {
        let standalone = standalone_secret(self.config, self.node)?;
        let CertDestination { dir, force } = self.place;
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(FOLDER_MODE);
        builder.create(&dir).map_err(|error| cannot("created", &dir, &error))?;
        let paths = CertPaths::of(&dir, AUTHORITY);
        paths.check_free(force)?;
        let mut secret = [0; SECRET_BYTES];
        rustix::rand::getrandom(&mut secret, rustix::rand::GetRandomFlags::empty())
            .map_err(|error| format!("cannot get random bytes from the system: {error}"))?;
        let secret = standalone.as_ref().map_or(secret, |(_, stored)| *stored);
        let files = certificate::new_authority(clock::unix_s(), secret);
        paths.write(&files.map_err(|error| error.to_string())?, force)?;
        let mut lines = vec![
            format!("{}: the authority; every node needs it", paths.certificate.display()),
            format!(
                "{}: its key and the cluster's secret; no node needs it, keep it safe",
                paths.key.display()
            ),
        ];
        lines.extend(standalone.map(|(folder, _)| {
            format!("the cluster has the secret of `{}`, and so keeps its usage", folder.display())
        }));
        Ok(lines)
    }
}

/// The folder and the secret of the standalone node that runs the file `explicit` or the default one, if it has
/// stored usage.
fn standalone_secret(
    explicit: Option<PathBuf>,
    node: Option<String>,
) -> Result<Option<(PathBuf, [u8; SECRET_BYTES])>, String> {
    let is_explicit = explicit.is_some();
    let found = config_file::find(explicit).and_then(|file| Ok((load_config(&file, node)?, file)));
    let (config, file) = match found {
        Ok(found) => found,
        // Certificates are often made before the file, or on a host without a node.
        Err(_) if !is_explicit => return Ok(None),
        Err(error) => return Err(error),
    };
    let Some(place) = StoragePlace::of_command(&config, &file) else { return Ok(None) };
    let stored = standalone_usage(&place.path);
    Ok(stored.secret.filter(|_| stored.depends_on_secret).map(|secret| (place.path, secret)))
}

impl Issue {
    fn run(self) -> Result<Vec<String>, String> {
        let CertDestination { dir, force } = self.place;
        let mut targets: Vec<(&str, CertPaths)> = Vec::with_capacity(self.nodes.len());
        for name in &self.nodes {
            if targets.iter().any(|(known, _)| known == name) {
                return Err(format!("`--node {name}` is given twice; remove one"));
            }
            targets.push((name, CertPaths::of(&dir, stem_of(name)?)));
        }
        let authority = read_authority(&dir)?;
        for (_, paths) in &targets {
            paths.check_free(force)?;
        }
        let mut lines = Vec::new();
        for (name, paths) in &targets {
            let files = authority.issue(name, clock::unix_s(), self.days);
            paths.write(&files.map_err(|error| error.to_string())?, force)?;
            let subject = match *name {
                ANY_NODE => "any node name".into(),
                name => format!("the node `{name}`"),
            };
            lines.push(format!(
                "{}, {}: for {subject}, for {} days",
                paths.certificate.display(),
                paths.key.display(),
                self.days
            ));
        }
        Ok(lines)
    }
}

impl Renew {
    /// Writes nothing unless it can renew every certificate.
    fn run(self) -> Result<Vec<String>, String> {
        let Self { nodes, days, dir } = self;
        let authority = read_authority(&dir)?;
        let nodes = if nodes.is_empty() { nodes_in(&dir)? } else { nodes };
        let mut renewed = Vec::new();
        for name in &nodes {
            let CertPaths { certificate, key } = CertPaths::of(&dir, stem_of(name)?);
            let text = read_bounded(&key).map_err(|error| {
                format!("{}; `rlnode cert issue` makes a new key", cannot("read", &key, &error))
            })?;
            let text = authority.renew(name, &text, clock::unix_s(), days);
            let unusable = |error| format!("`{}` cannot be used: {error}", key.display());
            renewed.push((certificate, text.map_err(unusable)?));
        }
        let write = |(path, text): (PathBuf, String)| {
            write_file(&path, &text, PUBLIC_MODE, true)
                .map_err(|it| cannot("written", &path, &it))?;
            Ok(format!("{}: renewed for {days} days", path.display()))
        };
        renewed.into_iter().map(write).collect()
    }
}

/// Returns the nodes that have a certificate and a key in `dir`.
fn nodes_in(dir: &Path) -> Result<Vec<String>, String> {
    let entries = fs::read_dir(dir).map_err(|error| cannot("read", dir, &error))?;
    let node_of = |entry: fs::DirEntry| {
        let file = entry.file_name().into_string().ok()?;
        let stem = file.strip_suffix(".key").filter(|stem| *stem != AUTHORITY)?;
        let name = if stem == FLEET { ANY_NODE } else { stem };
        CertPaths::of(dir, stem).certificate.exists().then(|| name.to_owned())
    };
    let mut nodes: Vec<_> = entries.flatten().filter_map(node_of).collect();
    nodes.compact_sort();
    if nodes.is_empty() {
        return Err(format!("`{}` has no files of a node; use `rlnode cert issue`", dir.display()));
    }
    Ok(nodes)
}

/// Returns the file stem for the node `name`.
fn stem_of(name: &str) -> Result<&str, String> {
    match name {
        ANY_NODE => Ok(FLEET),
        AUTHORITY => Err(format!(
            "a node `{AUTHORITY}` would overwrite the files of the authority; choose another name"
        )),
        FLEET => Err(format!(
            "a node `{FLEET}` would overwrite the files of `--node '{ANY_NODE}'`; choose another \
             name"
        )),
        name if is_node_name(name) => Ok(name),
        name => Err(format!(
            "`{}` is not a valid node name; use 1 to {NODE_NAME_BYTES_MAX} letters, digits, `.`, \
             `_` and `-`, beginning with a letter or digit",
            name.escape_debug()
        )),
    }
}

fn read_authority(dir: &Path) -> Result<Authority, String> {
    let CertPaths { certificate, key } = CertPaths::of(dir, AUTHORITY);
    let read = |path: &Path| match read_bounded(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(format!(
            "there is no `{}`; make the authority with `rlnode cert init`, or name its folder with \
             --dir",
            path.display()
        )),
        read => read.map_err(|error| cannot("read", path, &error)),
    };
    let (certificate_text, key_text) = (read(&certificate)?, read(&key)?);
    Authority::read(&certificate_text, &key_text).map_err(|error| {
        let faulty = match error {
            certificate::CertificateError::Certificate => &certificate,
            _ => &key,
        };
        format!("`{}` cannot be used: {error}", faulty.display())
    })
}

fn read_bounded(path: &Path) -> io::Result<String> {
    use io::Read;
    let mut text = String::new();
    fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// The paths of a certificate and its key.
struct CertPaths {
    certificate: PathBuf,
    key: PathBuf,
}

impl CertPaths {
    fn of(dir: &Path, stem: &str) -> Self {
        // `with_extension` would truncate a node name that contains dots.
        let named = |end: &str| match dir == Path::new(".") {
            true => PathBuf::from(format!("{stem}.{end}")),
            false => dir.join(format!("{stem}.{end}")),
        };
        Self { certificate: named("pem"), key: named("key") }
    }

    /// Fails if either file exists, unless `force` is set.
    fn check_free(&self, force: bool) -> Result<(), String> {
        // `symlink_metadata` also finds a dangling link.
        let taken =
            [&self.certificate, &self.key].into_iter().find(|path| path.symlink_metadata().is_ok());
        match taken {
            Some(path) if !force => Err(already_exists(path)),
            _ => Ok(()),
        }
    }

    /// Writes both files, the key first: a certificate without its key is of no use.
    fn write(&self, files: &CertificateFiles, force: bool) -> Result<(), String> {
        let both = [
            (&self.key, files.key.as_str(), PRIVATE_MODE),
            (&self.certificate, &files.certificate, PUBLIC_MODE),
        ];
        for (path, text, mode) in both {
            write_file(path, text, mode, force).map_err(|error| match error.kind() {
                ErrorKind::AlreadyExists => already_exists(path),
                _ => cannot("written", path, &error),
            })?;
        }
        Ok(())
    }
}

/// Creates a file with its final permissions. With `force`, replaces an existing file atomically.
fn write_file(path: &Path, text: &str, mode: u32, force: bool) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(mode);
    if !force {
        let mut file = options.open(path)?;
        file.write_all(text.as_bytes())?;
        return file.sync_all();
    }
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}", std::process::id()));
    let written = options.open(&temporary).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    });
    if written.is_err() {
        // The cleanup is best effort: the caller needs the original error.
        let _ = fs::remove_file(&temporary);
    }
    written
}

fn already_exists(path: &Path) -> String {
    format!("`{}` already exists; move it away, or give --force to replace it", path.display())
}

fn cannot(verb: &str, path: &Path, error: &io::Error) -> String {
    format!("`{}` cannot be {verb}: {error}", path.display())
}
