//! The unix sockets of `[listen]`: their paths and permissions.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::internals::{Environment, SOCKET_PATH_BYTES_MAX, default_socket_path, service_folder};
use toml::Spanned;

use crate::syntax::error::{Problems, quoted};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::{check_mode, parse_mode};

/// The default permissions of the unix sockets, unless a port serves all local users anyway.
pub const DEFAULT_UNIX_MODE: u32 = 0o600;
/// The permissions that admit all local users.
pub(super) const OPEN_UNIX_MODE: u32 = 0o666;

const SEQPACKET_EXTENSION: &str = "seq";
const HTTP_EXTENSION: &str = "http";
const REDIS_EXTENSION: &str = "redis";
const ENVOY_EXTENSION: &str = "envoy";
const SPOE_EXTENSION: &str = "spoe";
/// The extensions that the stream socket leaves to its siblings. It may end in [`SPOE_EXTENSION`]
/// while that listener is off, because earlier releases accept such a path.
const EXTENSIONS: [&str; 4] =
    [SEQPACKET_EXTENSION, HTTP_EXTENSION, REDIS_EXTENSION, ENVOY_EXTENSION];
/// Permissions that let a socket's group use it.
pub(super) const GROUP_READ_WRITE: u32 = 0o060;

/// The unix sockets, whose paths differ only in their extension: stream, seqpacket, HTTP, and Redis,
/// Envoy and SPOE if enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixSocket {
    /// Path of the stream socket.
    pub path: PathBuf,
    /// A folder that the node creates with mode 0700, and rejects if another user owns it. `None`
    /// means that the socket's folder must exist already.
    pub private_folder: Option<PathBuf>,
    /// Permissions of the sockets, at most 0o777.
    pub mode: u32,
    /// Whether the file has `unix_mode`.
    pub is_mode_written: bool,
    /// The group that owns the sockets, if one is set.
    pub group: Option<String>,
}

impl UnixSocket {
    /// The stream socket's path with the extension `seq`.
    pub fn seqpacket_path(&self) -> PathBuf {
        self.path.with_extension(SEQPACKET_EXTENSION)
    }

    /// The stream socket's path with the extension `http`.
    pub fn http_path(&self) -> PathBuf {
        self.path.with_extension(HTTP_EXTENSION)
    }

    /// The stream socket's path with the extension `redis`.
    pub fn redis_path(&self) -> PathBuf {
        self.path.with_extension(REDIS_EXTENSION)
    }

    /// The stream socket's path with the extension `envoy`.
    pub fn envoy_path(&self) -> PathBuf {
        self.path.with_extension(ENVOY_EXTENSION)
    }

    /// The stream socket's path with the extension `spoe`.
    pub fn spoe_path(&self) -> PathBuf {
        self.path.with_extension(SPOE_EXTENSION)
    }
}

/// Reads `unix_mode` as an octal number or a string of octal digits. Decimal numbers are rejected:
/// 660 is 0o1224, which is never intended.
pub(super) fn read_mode(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<u32> {
    const NAME: &str = "unix_mode";
    let value = section.take(NAME)?;
    let mode = match (value.get_ref().as_integer(), value.get_ref().as_str()) {
        (_, Some(text)) => parse_mode(text),
        (Some(number), _) if number.radix() == 8 => {
            // Saturate, so that `check_mode` rejects a number beyond 32 bits as too large.
            check_mode(u32::from_str_radix(number.as_str(), 8).unwrap_or(u32::MAX))
        }
        (Some(number), _) => {
            let mode = parse_mode(number.as_str()).unwrap_or(DEFAULT_UNIX_MODE | GROUP_READ_WRITE);
            let shown = quoted(&number.to_string());
            Err(format!("the mode {shown} is not octal; write it as `0o{mode:o}`"))
        }
        (None, None) => return section.wrong_type(NAME, value, "an octal number", problems),
    };
    mode.map_err(|message| problems.add(&value.span(), message)).ok()
}

pub(super) fn read_group(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<String> {
    let parse = |text: &str| match text {
        "" => Err("`unix_group` is empty; write a group's name".into()),
        name => Ok(name.to_owned()),
    };
    section.take_parsed("unix_group", parse, problems).map(Spanned::into_inner)
}

/// Returns the default path of the stream socket, and its folder if the node must create it. Only
/// the service manager's runtime directory exists already.
pub(super) fn default_unix_path(environment: &Environment) -> (PathBuf, Option<PathBuf>) {
    let path = default_socket_path(environment);
    let folder = path.parent().map(Path::to_owned);
    let is_made = service_folder(environment).is_some();
    (path, folder.filter(|_| !is_made))
}

/// Checks that the stream socket and all its siblings can be bound at `path`.
pub(super) fn check_unix_path(path: &Path) -> Result<(), String> {
    let shown = quoted(&path.display().to_string());
    if path.file_name().is_none() || path.as_os_str().as_bytes().contains(&0) {
        return Err(format!("{shown} names no file"));
    }
    if let Some(taken) = path.extension().filter(|own| EXTENSIONS.iter().any(|it| own == it)) {
        let taken = taken.display();
        return Err(format!("{shown} ends in `.{taken}`, the name of another socket of the node"));
    }
    let siblings = EXTENSIONS.iter().map(|it| path.with_extension(it).as_os_str().len());
    let longest = siblings.fold(path.as_os_str().len(), usize::max);
    if longest > SOCKET_PATH_BYTES_MAX {
        return Err(format!(
            "{shown} with the longest socket extension has {longest} bytes, and the system allows \
             {SOCKET_PATH_BYTES_MAX}"
        ));
    }
    Ok(())
}
