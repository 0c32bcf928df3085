//! A minimal client for commands that send one request to the node's HTTP listener.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use client::Address;
use hyper::client::conn::http1::handshake;
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use server::config::DEFAULT_HTTP;
use server::environment;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

/// Timeout for connecting, sending the request and reading the response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum response size: a few hundred bytes for each of 65,535 limits.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The HTTP socket has the path of the stream socket, with this extension.
const HTTP_EXTENSION: &str = "http";

/// The address of an HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HttpTarget {
    /// `HOST:PORT`.
    Tcp(String),
    /// Path of a socket.
    Unix(PathBuf),
}

impl fmt::Display for HttpTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "http://{address}"),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

impl HttpTarget {
    /// Parses `explicit`: `HOST:PORT`, `http://HOST:PORT`, or the path of any of the node's
    /// sockets. Falls back to `RLNODE_ADDR`, then to the first default socket that exists, then to
    /// the default port.
    ///
    /// # Errors
    /// The text is not an address, or it names a UDP port, which does not reveal the HTTP address.
    pub(super) fn choose(
        explicit: Option<&str>,
        environment: &client::Environment,
    ) -> Result<Self, String> {
        if let Some(text) = explicit {
            let is_path = text.contains("/") && !text.starts_with("http://");
            return if is_path {
                Self::from_socket(&text.parse::<Address>().map_err(|error| error.to_string())?)
            } else {
                Ok(Self::Tcp(text.strip_prefix("http://").unwrap_or(text).to_owned()))
            };
        }
        if let Some(text) = &environment.address {
            return Self::from_socket(&text.parse::<Address>().map_err(|error| error.to_string())?);
        }
        let sockets = Address::defaults(environment);
        let found = sockets
            .iter()
            .filter_map(|address| Self::from_socket(address).ok())
            .find(|target| matches!(target, Self::Unix(path) if path.exists()));
        Ok(found.unwrap_or_else(|| Self::Tcp(DEFAULT_HTTP.to_owned())))
    }

    /// Returns the HTTP socket of the node that listens at `address`.
    fn from_socket(address: &Address) -> Result<Self, String> {
        match address {
            Address::Stream(path) | Address::Seqpacket(path) => {
                Ok(Self::Unix(path.with_extension(HTTP_EXTENSION)))
            }
            Address::Udp { .. } => Err(format!(
                "`{address}` answers checks only; give --addr with HOST:PORT of the node's HTTP \
                 listener, or the path of its socket"
            )),
        }
    }
}

/// The target and the credentials of an operator's requests.
pub(super) struct Operator {
    target: HttpTarget,
    /// The admin token. The node's own user needs none on the unix socket.
    token: Option<String>,
}

impl Operator {
    /// Reads the token for `target` from `token_file`, if any.
    ///
    /// # Errors
    /// The token file cannot be read.
    pub(super) fn new(target: HttpTarget, token_file: Option<&Path>) -> Result<Self, String> {
        let read = |file: &Path| {
            let shown = file.display();
            std::fs::read_to_string(file)
                .map(|token| token.trim().to_owned())
                .map_err(|error| format!("the token file `{shown}` cannot be read: {error}"))
        };
        Ok(Self { target, token: token_file.map(read).transpose()? })
    }
}

/// Gets JSON from `path` on the node at `address`. `None` means the default node.
///
/// # Errors
/// The node is unreachable, or its response cannot be parsed.
pub(super) fn fetch_json<T: DeserializeOwned>(
    address: Option<&str>,
    path: &str,
) -> Result<T, String> {
    let target = HttpTarget::choose(address, &environment::of_process())?;
    fetch_as(&Operator { target, token: None }, path)
}

/// Gets JSON from `path` with the credentials of `operator`.
///
/// # Errors
/// As [`fetch_json`]. If the node refuses the request, the error contains its reason.
pub(super) fn fetch_as<T: DeserializeOwned>(operator: &Operator, path: &str) -> Result<T, String> {
    parse_json(operator, &send(operator, Method::GET, path, Bytes::new())?)
}

/// Posts `body` to `path` with the credentials of `operator`, and parses the JSON response.
///
/// # Errors
/// As [`fetch_as`].
pub(super) fn send_as<T: DeserializeOwned>(
    operator: &Operator,
    path: &str,
    body: &serde_json::Value,
) -> Result<T, String> {
    parse_json(operator, &send(operator, Method::POST, path, Bytes::from(body.to_string()))?)
}

fn parse_json<T: DeserializeOwned>(operator: &Operator, body: &[u8]) -> Result<T, String> {
    let target = &operator.target;
    serde_json::from_slice(body)
        .map_err(|error| format!("the answer of `{target}` cannot be read: {error}"))
}

/// Sends a request and returns the response body. Requires status 200 within [`TIMEOUT`].
fn send(operator: &Operator, method: Method, path: &str, body: Bytes) -> Result<Bytes, String> {
    let Operator { target, token } = operator;
    let mut request = Request::builder().method(method).uri(path).header(header::HOST, "rlnode");
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    let request = request.body(Body::from(body)).map_err(|error| error.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("the runtime cannot start: {error}"))?;
    let (status, body) = runtime.block_on(async {
        let exchange = async {
            match target {
                HttpTarget::Tcp(address) => {
                    let stream = TcpStream::connect(address).await;
                    exchange(stream.map_err(|error| error.to_string())?, request).await
                }
                HttpTarget::Unix(socket) => {
                    let stream = UnixStream::connect(socket).await;
                    exchange(stream.map_err(|error| error.to_string())?, request).await
                }
            }
        };
        match tokio::time::timeout(TIMEOUT, exchange).await {
            Ok(answered) => answered,
            Err(_) => Err(format!("it did not answer in {TIMEOUT:?}")),
        }
        .map_err(|error| format!("no answer from `{target}`: {error}"))
    })?;
    if status == StatusCode::OK {
        return Ok(body);
    }
    let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    match problem.get("detail").and_then(serde_json::Value::as_str) {
        Some(detail) => Err(format!("refused by `{target}`: {detail}")),
        None => Err(format!("no answer from `{target}`: it answered {status}")),
    }
}

async fn exchange(
    io: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Body>,
) -> Result<(StatusCode, Bytes), String> {
    let describe = |error: hyper::Error| error.to_string();
    let (mut sender, connection) = handshake(TokioIo::new(io)).await.map_err(describe)?;
    let answer = async {
        let response = sender.send_request(request).await.map_err(describe)?;
        let status = response.status();
        let body = to_bytes(Body::new(response.into_body()), RESPONSE_BYTES_MAX).await;
        body.map(|body| (status, body)).map_err(|error| error.to_string())
    };
    let mut answer = std::pin::pin!(answer);
    // The response arrives only while the connection is polled, and the connection may end first.
    tokio::select! {
        answered = answer.as_mut() => answered,
        driven = connection => match driven {
            Ok(()) => answer.await,
            Err(error) => Err(describe(error)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(address: Option<&str>) -> client::Environment {
        client::Environment {
            address: address.map(ToOwned::to_owned),
            temporary_directory: "/nonexistent".into(),
            ..client::Environment::default()
        }
    }

    #[test]
    fn any_socket_of_a_node_leads_to_its_http_socket() {
        for text in ["/run/n.sock", "unix:///run/n.sock", "/run/n.seq", "/run/n.http"] {
            assert_eq!(
                HttpTarget::choose(Some(text), &environment(None)),
                Ok(HttpTarget::Unix("/run/n.http".into())),
                "{text}"
            );
        }
    }

    #[test]
    fn a_host_and_port_name_the_http_listener() {
        for text in ["localhost:7480", "http://localhost:7480"] {
            assert_eq!(
                HttpTarget::choose(Some(text), &environment(Some("/run/n.sock"))),
                Ok(HttpTarget::Tcp("localhost:7480".to_owned()))
            );
        }
    }

    #[test]
    fn the_environment_comes_before_the_defaults() {
        assert_eq!(
            HttpTarget::choose(None, &environment(Some("/run/n.sock"))),
            Ok(HttpTarget::Unix("/run/n.http".into()))
        );
        assert_eq!(
            HttpTarget::choose(None, &environment(None)),
            Ok(HttpTarget::Tcp(DEFAULT_HTTP.to_owned()))
        );
    }

    #[test]
    fn a_udp_address_is_refused_with_advice() {
        let error = HttpTarget::choose(None, &environment(Some("127.0.0.1:7400")));
        assert!(error.expect_err("no HTTP there").contains("answers checks only"));
    }
}
