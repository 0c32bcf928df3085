//! Turns a URL and the options of curl into the request that a gateway would forward.

use std::net::IpAddr;
use std::path::PathBuf;
use std::{fmt, fs, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgAction, ArgGroup, Args};
use compact::SortedMap;
use hyper::header::HeaderName;
use server::report::why_request::RequestJson;

const HEADING: &str = "With a URL";
const CALLER_HEADING: &str = "With a URL, or alone to list only past denials";
/// The caller of a URL without `--ip`.
const EXAMPLE_ADDRESS: &str = "192.0.2.1";

/// The options that describe a forwarded request.
#[derive(Debug, Args)]
#[group(multiple = true, conflicts_with = "key")]
#[command(group(ArgGroup::new("of_url").multiple(true).requires("endpoint")
    .args(["method", "head", "header", "cookie", "user_agent", "referer", "user", "data"])))]
pub(super) struct CurlArgs {
    /// Method [default: GET, or POST with --data]
    #[arg(short = 'X', long = "request", help_heading = HEADING)]
    method: Option<String>,
    /// Use the method HEAD
    #[arg(short = 'I', long, help_heading = HEADING)]
    head: bool,
    /// Header as `NAME: VALUE`, or `@FILE` with one per line; may be repeated
    #[arg(short = 'H', long, help_heading = HEADING)]
    header: Vec<String>,
    /// Cookies as `NAME=VALUE; NAME=VALUE`; may be repeated
    #[arg(short = 'b', long, help_heading = HEADING)]
    cookie: Vec<String>,
    /// Value of User-Agent [default: none]
    #[arg(short = 'A', long, value_name = "NAME", help_heading = HEADING)]
    user_agent: Option<String>,
    /// Value of Referer
    #[arg(short = 'e', long, value_name = "URL", help_heading = HEADING)]
    referer: Option<String>,
    /// The caller's credentials for Basic authentication
    #[arg(short, long, value_name = "USER:PASSWORD", help_heading = HEADING)]
    user: Option<String>,
    /// Use the method POST; no gateway forwards the data
    #[arg(short, long, aliases = ["data-raw", "data-binary", "data-urlencode"])]
    #[arg(allow_hyphen_values = true, help_heading = HEADING)]
    data: Vec<String>,
    /// The caller's address [default with a URL: 192.0.2.1]
    #[arg(long, value_name = "ADDRESS", help_heading = CALLER_HEADING)]
    pub(super) ip: Option<IpAddr>,
    /// The caller's key; with a URL, one that the gateway adds
    #[arg(long = "key", value_name = "KEY", help_heading = CALLER_HEADING)]
    pub(super) added_key: Option<String>,
    /// The endpoint; with a URL, one that the gateway adds
    #[arg(long = "endpoint", value_name = "ENDPOINT", help_heading = CALLER_HEADING)]
    pub(super) added_endpoint: Option<String>,
    /// Has no effect, so that a line can be copied from a browser or a script
    #[arg(short, long, hide = true, action = ArgAction::Count)]
    #[arg(short_aliases = ['S', 'i', 'v', 'k', 'L', 'f'])]
    #[arg(aliases = ["compressed", "insecure", "location", "path-as-is"])]
    silent: u8,
}

impl CurlArgs {
    /// The arguments that can have a key.
    pub(super) fn with_keys(&mut self) -> impl Iterator<Item = &mut String> {
        self.header.iter_mut().chain(&mut self.cookie).chain(&mut self.added_key)
    }

    /// Builds the request for `url`. The path stays as it is, as with curl's `--path-as-is`.
    ///
    /// # Errors
    /// See [`CurlError`].
    pub(super) fn to_request(&self, url: &str) -> Result<RequestJson, CurlError> {
        let (authority, target) = split_url(url)?;
        let headers = self.headers(authority)?;
        let host = headers.iter().find(|(name, _)| name == "host").map(|(_, it)| it.clone());
        let method = match &self.method {
            Some(method) => method,
            None if self.head => "HEAD",
            None if self.data.is_empty() => "GET",
            None => "POST",
        };
        let mut added = SortedMap::new();
        added.extend(self.added_key.clone().map(|it| ("key".into(), it)));
        added.extend(self.added_endpoint.clone().map(|it| ("endpoint".into(), it)));
        Ok(RequestJson {
            method: method.into(),
            target: target.into(),
            address: self.ip.map_or_else(|| EXAMPLE_ADDRESS.into(), |it| it.to_string()),
            host: host.unwrap_or_default(),
            headers,
            added,
        })
    }

    fn headers(&self, authority: &str) -> Result<Vec<(String, String)>, CurlError> {
        if self.cookie.iter().any(|it| !it.contains('=')) {
            return Err(CurlError::Cookie);
        } else if self.user.as_ref().is_some_and(|it| !it.contains(':')) {
            return Err(CurlError::User);
        }
        let mut headers = Vec::new();
        for argument in &self.header {
            let lines = match argument.strip_prefix('@') {
                Some(file) => fs::read_to_string(if file == "-" { "/dev/stdin" } else { file })
                    .map_err(|error| CurlError::File(file.into(), error))?,
                None => argument.clone(),
            };
            for line in lines.lines().filter(|it| !it.trim().is_empty()) {
                headers.push(parse_header(line).ok_or(CurlError::Header(headers.len() + 1))?);
            }
        }
        let implied = [
            ("host", Some(authority.to_owned())),
            ("user-agent", self.user_agent.clone()),
            ("referer", self.referer.clone()),
            ("cookie", (!self.cookie.is_empty()).then(|| self.cookie.join("; "))),
            (
                "authorization",
                self.user.as_ref().map(|it| format!("Basic {}", STANDARD.encode(it))),
            ),
            ("content-type", self.data.first().map(|_| "application/x-www-form-urlencoded".into())),
        ];
        for (name, value) in implied {
            if headers.iter().all(|(given, _)| given != name) {
                headers.push((name.into(), value));
            }
        }
        Ok(headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
    }
}

/// Returns the authority and the target. No client sends the fragment.
fn split_url(url: &str) -> Result<(&str, &str), CurlError> {
    let url = url.split_once('#').map_or(url, |(before, _)| before);
    if url.starts_with('/') {
        return Ok(("", url));
    }
    let is_http = |scheme: &str| ["http", "https"].iter().any(|it| scheme.eq_ignore_ascii_case(it));
    let (_, rest) = url.split_once("://").filter(|it| is_http(it.0)).ok_or(CurlError::Url)?;
    let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    if authority.contains('@') { Err(CurlError::User) } else { Ok((authority, target)) }
}

/// As in curl, `NAME:` removes a header, and `NAME;` sends an empty one.
fn parse_header(line: &str) -> Option<(String, Option<String>)> {
    let (name, value) = match line.split_once(':') {
        Some((name, value)) => (name, Some(value.trim_ascii()).filter(|it| !it.is_empty())),
        None => (line.strip_suffix(';')?, Some("")),
    };
    Some((name.parse::<HeaderName>().ok()?.to_string(), value.map(str::to_owned)))
}

/// Why the command line describes no request. It quotes no value, which may be a credential.
#[derive(Debug)]
pub(super) enum CurlError {
    Url,
    /// The header with this number, from 1, is malformed.
    Header(usize),
    File(PathBuf, io::Error),
    Cookie,
    User,
}

impl fmt::Display for CurlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url => f.write_str(
                "to see why a key is denied, type `rlnode why --key KEY`; for one request, give an \
                 endpoint and a key, or a URL that begins with `http://`, `https://` or `/`",
            ),
            Self::Header(number) => {
                write!(f, "header {number} is malformed; write it as `NAME: VALUE`")
            }
            Self::File(path, error) => write!(f, "{}: it cannot be read: {error}", path.display()),
            Self::Cookie => f.write_str("--cookie reads no file; write it as `NAME=VALUE`"),
            Self::User => f.write_str("give the caller's credentials as `--user USER:PASSWORD`"),
        }
    }
}
