//! A minimal client for commands that send one request to the node's HTTP listener.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use clap::Args;
use hyper::client::conn::http1::handshake;
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serving::host::environment;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use super::address::{ADDRESS_HELP, NodeAddress};
use super::credentials::{CommandToken, CredentialArgs};
use super::https::{HttpsConnector, refused_certificate};

/// How long a request that changes nothing waits for its response.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a request that the node passes on to its peers.
pub(super) const FLEET_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a command waits for its outcome. A reload of the largest file takes seconds, and may
/// queue behind another.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum response size: a few hundred bytes for each of 65,535 limits.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The HTTP socket has the path of the stream socket, with this extension.
pub(super) const HTTP_EXTENSION: &str = "http";
/// The message for an address at which no socket accepts requests.
pub(super) const NO_NODE: &str = "no node listens here";
/// The advice for a port that led to no HTTP listener.
pub(super) const OTHER_PORTS: &str = "give the node's HTTP port or the path of its socket (its \
                                      other ports work only on its host, for its user and root)";

/// The options that lead to a node.
#[derive(Debug, Default, Args)]
pub(super) struct TargetArgs {
    #[arg(long, value_name = "ADDRESS", help = ADDRESS_HELP)]
    pub(super) addr: Option<String>,
    #[command(flatten)]
    pub(super) credentials: CredentialArgs,
}

impl TargetArgs {
    /// See [`Operator::new`].
    pub(super) fn operator(&self) -> Result<Operator, String> {
        Operator::new(self.addr.as_deref(), &self.credentials)
    }
}

/// The address of an HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HttpTarget {
    /// `HOST:PORT`.
    Tcp(String),
    /// `HOST:PORT`, where a node may listen on UDP instead.
    TcpOrUdp(String),
    /// `HOST:PORT` with TLS.
    Tls(String),
    /// Path of a socket.
    Unix(PathBuf),
}

impl fmt::Display for HttpTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) | Self::TcpOrUdp(address) => f.write_str(address),
            Self::Tls(address) => write!(f, "https://{address}"),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// Why a request has no result.
#[derive(Debug)]
pub(super) struct RequestFailure {
    pub message: String,
    /// Whether the node may have applied the request anyway.
    pub may_have_applied: bool,
}

impl RequestFailure {
    /// The node certainly did not apply the request.
    fn unapplied(message: impl ToString) -> Self {
        Self { message: message.to_string(), may_have_applied: false }
    }

    fn uncertain(message: impl ToString) -> Self {
        Self { message: message.to_string(), may_have_applied: true }
    }
}

/// The target and the credentials of an operator's requests.
pub(super) struct Operator {
    target: HttpTarget,
    token: CommandToken,
    /// Only a target with TLS has one.
    https: Option<HttpsConnector>,
}

impl Operator {
    /// Finds the node at `address` and reads the credentials. `None` means the default node.
    ///
    /// # Errors
    /// The address is invalid or leads to no HTTP listener, or a credential is unusable.
    pub(super) fn new(address: Option<&str>, credentials: &CredentialArgs) -> Result<Self, String> {
        let environment = environment::of_process();
        let target = match NodeAddress::given(address, &environment)? {
            Some(given) => given.find_http(READ_TIMEOUT)?,
            None => NodeAddress::find_default_http(&environment),
        };
        Self::at(target, credentials)
    }

    /// A client of `target`.
    ///
    /// # Errors
    /// A credential is unusable.
    pub(super) fn at(target: HttpTarget, credentials: &CredentialArgs) -> Result<Self, String> {
        let https = match &target {
            HttpTarget::Tls(address) => Some(HttpsConnector::new(address, credentials.tls()?)?),
            HttpTarget::Tcp(_) | HttpTarget::TcpOrUdp(_) => {
                credentials.allow_plain(&target).map(|()| None)?
            }
            HttpTarget::Unix(_) => None,
        };
        Ok(Self { target, token: credentials.token()?, https })
    }

    /// A client without credentials, for a `target` without TLS.
    pub(super) fn anonymous(target: HttpTarget) -> Self {
        Self { target, token: CommandToken::Absent, https: None }
    }

    /// The node's HTTP listener.
    #[cfg(feature = "lab")]
    pub(super) fn target(&self) -> &HttpTarget {
        &self.target
    }

    /// Gets JSON from `path`.
    ///
    /// # Errors
    /// The node is unreachable or refuses the request, or its response cannot be parsed.
    pub(super) fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<T, String> {
        let answer = self.send(Method::GET, path, Body::empty(), timeout);
        answer.and_then(|it| self.parse(&it)).map_err(|failure| failure.message)
    }

    /// Posts `body` to `path` once, and parses the JSON response.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub(super) fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
        timeout: Duration,
    ) -> Result<T, RequestFailure> {
        self.parse(&self.post_unparsed(path, body, timeout)?)
    }

    /// Like [`Self::post`], and leaves the response to [`Self::parse`].
    ///
    /// # Errors
    /// The node is unreachable or refuses the request.
    pub(super) fn post_unparsed(
        &self,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<Bytes, RequestFailure> {
        let body = serde_json::to_vec(body).map_err(RequestFailure::unapplied)?;
        self.send(Method::POST, path, Body::from(body), timeout)
    }

    /// Parses the JSON of a response.
    ///
    /// # Errors
    /// It is no `T`.
    pub(super) fn parse<T: DeserializeOwned>(&self, answer: &[u8]) -> Result<T, RequestFailure> {
        let target = &self.target;
        serde_json::from_slice(answer).map_err(|error| {
            RequestFailure::uncertain(format!("the answer of `{target}` cannot be read: {error}"))
        })
    }

    /// Posts a command that changes the node, and waits for its outcome.
    ///
    /// # Errors
    /// As [`Self::get`]. The message says whether the command may have taken effect.
    pub(super) fn command(&self, path: &str, body: &Value) -> Result<Value, String> {
        self.post(path, body, COMMAND_TIMEOUT).map_err(|failure| {
            let outcome = if failure.may_have_applied {
                "the outcome is unknown, so read the node's log before you repeat the command"
            } else {
                "nothing was changed"
            };
            // The errors of a configuration file take several lines.
            let separator = if failure.message.contains('\n') { "\n" } else { "; " };
            format!("{}{separator}{outcome}", failure.message)
        })
    }

    fn send(
        &self,
        method: Method,
        path: &str,
        body: Body,
        timeout: Duration,
    ) -> Result<Bytes, RequestFailure> {
        let Self { target, token, https } = self;
        // A proxy that ends TLS routes by this header.
        let host = if let HttpTarget::Tls(address) = target { address } else { "rlnode" };
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, host);
        if let CommandToken::Given(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(body).map_err(RequestFailure::unapplied)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| {
            RequestFailure::unapplied(format!("the runtime cannot start: {error}"))
        })?;
        let answered = runtime.block_on(async {
            match target {
                HttpTarget::Tcp(address) | HttpTarget::TcpOrUdp(address) => {
                    round_trip(target, TcpStream::connect(address), request, timeout).await
                }
                HttpTarget::Tls(address) => {
                    let https = https.as_ref().expect("a target with TLS has a connector");
                    round_trip(target, https.connect(address), request, timeout).await
                }
                HttpTarget::Unix(path) => {
                    round_trip(target, UnixStream::connect(path), request, timeout).await
                }
            }
        });
        let (status, body) = answered.map_err(|failure| RequestFailure {
            message: format!("no answer from `{target}`: {}", failure.message),
            ..failure
        })?;
        if status == StatusCode::OK { Ok(body) } else { Err(refusal(target, token, status, &body)) }
    }
}

fn refusal(
    target: &HttpTarget,
    token: &CommandToken,
    status: StatusCode,
    body: &[u8],
) -> RequestFailure {
    let problem: Value = serde_json::from_slice(body).unwrap_or_default();
    let detail = problem.get("detail").and_then(Value::as_str);
    let message = match detail {
        Some(detail) if status == StatusCode::UNAUTHORIZED => {
            // The node's own remedy names a header.
            let (why, _) = detail.split_once("; ").unwrap_or((detail, ""));
            format!("refused by `{target}`: {why}; {}", token.remedy())
        }
        // The node lists its routes, which do not help the user of a command.
        Some(detail) if status == StatusCode::NOT_FOUND && detail.starts_with("unknown path") => {
            format!("refused by `{target}`: its release is too old for this; upgrade the node")
        }
        Some(detail) => format!("refused by `{target}`: {detail}"),
        None => format!("no answer from `{target}`: it answered {status}"),
    };
    // Any other server error comes from a proxy, which may have forwarded the request.
    let is_starting = status == StatusCode::SERVICE_UNAVAILABLE && detail.is_some();
    RequestFailure { message, may_have_applied: status.is_server_error() && !is_starting }
}

/// Connects and sends the request. Each step has its own timeout, because only the second can
/// change the node.
async fn round_trip(
    target: &HttpTarget,
    connect: impl Future<Output = io::Result<impl AsyncRead + AsyncWrite + Unpin>>,
    request: Request<Body>,
    timeout: Duration,
) -> Result<(StatusCode, Bytes), RequestFailure> {
    let connected = tokio::time::timeout(timeout.min(READ_TIMEOUT), connect).await;
    let io = connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        if let Some(why) = refused_certificate(&error) {
            return RequestFailure::unapplied(why);
        }
        RequestFailure::unapplied(match (error.kind(), target) {
            (ErrorKind::InvalidData | ErrorKind::UnexpectedEof, HttpTarget::Tls(_)) => {
                format!("the TLS handshake failed: {error}; is that a port with TLS?")
            }
            (ErrorKind::ConnectionRefused, HttpTarget::TcpOrUdp(_)) => {
                format!("the TCP port is closed; {OTHER_PORTS}")
            }
            (ErrorKind::ConnectionRefused | ErrorKind::NotFound, _) => NO_NODE.to_owned(),
            _ => format!("the node cannot be reached: {error}"),
        })
    })?;
    let answered = tokio::time::timeout(timeout, exchange(io, request)).await;
    answered.map_err(|_| RequestFailure::uncertain(format!("it did not answer in {timeout:?}")))?
}

async fn exchange(
    io: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Body>,
) -> Result<(StatusCode, Bytes), RequestFailure> {
    let describe = |error: hyper::Error| {
        if let Some(why) = refused_certificate(&error) {
            return RequestFailure::unapplied(why);
        }
        // Hyper cancels an unsent request if the server speaks first, as in HTTP/2.
        if error.is_parse() || error.is_canceled() {
            RequestFailure::unapplied(format!(
                "it does not speak HTTP/1.1; {OTHER_PORTS}; a port with TLS needs `https://`"
            ))
        } else {
            RequestFailure::uncertain(error)
        }
    };
    let (mut sender, connection) = handshake(TokioIo::new(io)).await.map_err(describe)?;
    let answer = async {
        let response = sender.send_request(request).await.map_err(describe)?;
        let status = response.status();
        let body = to_bytes(Body::new(response.into_body()), RESPONSE_BYTES_MAX).await;
        body.map(|body| (status, body)).map_err(RequestFailure::uncertain)
    };
    let mut answer = std::pin::pin!(answer);
    // The response arrives only while the connection is polled, and the connection may end first.
    // The request must be queued before that, or hyper cannot report it as unsent.
    tokio::select! {
        biased;
        answered = answer.as_mut() => answered,
        driven = connection => match driven {
            Ok(()) => answer.await,
            Err(error) => Err(describe(error)),
        },
    }
}

/// Encodes every byte except letters, digits and `-._~` as `%XX`.
pub(super) fn percent_encoded(text: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::{DuplexStream, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_timeout_leaves_the_outcome_unknown_only_after_the_connection_opened() {
        let target = HttpTarget::Tcp("a:1".into());
        let never = pending::<io::Result<DuplexStream>>();
        let unsent = round_trip(&target, never, Request::default(), COMMAND_TIMEOUT).await;
        assert!(!unsent.unwrap_err().may_have_applied);
        let (io, _silent) = duplex(1024);
        let sent = round_trip(&target, ready(Ok(io)), Request::default(), COMMAND_TIMEOUT).await;
        let failure = sent.unwrap_err();
        assert!(failure.may_have_applied && failure.message.ends_with("in 60s"), "{failure:?}");
    }

    #[test]
    fn only_an_unknown_path_means_an_old_release() {
        let (target, status) = (HttpTarget::Tcp("a:1".into()), StatusCode::NOT_FOUND);
        for (body, end) in [
            (r#"{"detail":"unknown path; use POST /v1/check"}"#, "upgrade the node"),
            (r#"{"detail":"no such limit"}"#, "no such limit"),
        ] {
            let failure = refusal(&target, &CommandToken::Absent, status, body.as_bytes());
            assert!(failure.message.ends_with(end), "{failure:?}");
        }
    }

    #[test]
    fn the_error_of_a_proxy_leaves_the_outcome_unknown() {
        let (target, problem) = (HttpTarget::Tcp("a:1".into()), r#"{"detail":"no"}"#);
        for (status, body, may_have_applied) in
            [(409, problem, false), (503, problem, false), (503, "", true), (504, problem, true)]
        {
            let status = StatusCode::from_u16(status).unwrap();
            let failure = refusal(&target, &CommandToken::Absent, status, body.as_bytes());
            assert_eq!(failure.may_have_applied, may_have_applied, "{status} {body}");
        }
    }
}
