//! Programs of release 0.4.0 that ask a node over TLS, with a token or a certificate.

use std::error::Error;
use std::time::Duration;

use axum::{Router, routing::get, serve};
use client::{
    Addresses, Client, Credentials, OnSilence, Options, Refusal, Request, SetupError, Source,
    blocking,
};
use rlnode_tower::RateLimitLayer;
use testkit::tls::{TestAuthority, write_private};
use testkit::{HttpConnection, Node};

use crate::node::{folder_with, spawn};
use crate::promise::Promises;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";
const FILE: &str = r#"
{listen}
tcp = "tls://127.0.0.1:0"

[tls]
cert = "server.crt"
key = "server.key"
client_ca = "access-ca.crt"

[access]
open_udp = true

[[caller]]
name = "shop"
token_file = "shop.token"
certificate = "shop"

[[limit]]
name = "per-key"
rate = "100/h"
"#;

fn start() -> Result<(Node, Addresses, Credentials), Box<dyn Error>> {
    let folder = folder_with(FILE);
    TestAuthority::install(folder.path()).issue_caller("shop", "shop");
    write_private(&folder.path().join("shop.token"), TOKEN);
    let node = spawn(&folder, "n1").await_ready();
    let addresses = format!("tls://{}", node.tcp()).parse()?;
    Ok((node, addresses, Credentials::default().with_ca_file(folder.path().join("access-ca.crt"))))
}

fn options() -> Options {
    Options { timeout: Duration::from_secs(5), on_silence: OnSilence::Closed, ..Options::default() }
}

#[test]
fn a_client_shows_its_credentials() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new("programs that ask a node over TLS");
    let (node, addresses, trust) = start()?;
    let file = |name| node.fixture().folder().join(name);
    let open = |shown| blocking::Client::with_credentials(addresses.clone(), options(), shown);
    for (credentials, outcome) in [
        (trust.clone().with_token(TOKEN).with_server_name("localhost"), Ok(true)),
        (trust.clone().with_token_file(file("shop.token")), Ok(true)),
        (trust.clone().with_cert_file(file("shop.crt")).with_key_file(file("shop.key")), Ok(true)),
        (trust.clone(), Err(Some(Refusal::NoCredential))),
        (trust.clone().with_token("wrong"), Err(Some(Refusal::WrongCredential))),
        (trust.clone().with_server_name("other"), Err(Some(Refusal::ServerName))),
    ] {
        let answer = open(credentials)?.check(&Request::check(b"GET /", b"alice"));
        assert_eq!(answer.map(|it| it.allowed).map_err(|it| it.refusal()), outcome);
    }
    let mismatched = trust.with_cert_file(file("shop.crt")).with_key_file(file("server.key"));
    assert!(matches!(open(mismatched), Err(SetupError::Credentials(_))));
    assert_eq!(addresses.to_string(), format!("tls://{}", node.tcp()));

    let _: fn() -> Credentials = Credentials::from_environment;
    let _: fn(client::OptionsError) -> SetupError = SetupError::Options;
    let _ = [Refusal::NoRight, Refusal::CertificateExpired, Refusal::TlsAlert];
    let _ = [Refusal::ServerUntrusted, Refusal::ServerExpired, Refusal::Unusable];
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_layer_counts_a_refusal_and_applies_the_policy() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new("applications whose credential a node refuses");
    let (_node, addresses, trust) = start()?;
    let client = Client::with_credentials(addresses, options(), trust)?;
    let answer = client.answer_by_policy(&Request::check(b"GET /", b"alice"))?;
    assert!(!answer.allowed && matches!(answer.source, Source::Fallback(_)));

    let limit = RateLimitLayer::from_client(client).key_header("x-api-key");
    let app = Router::new().route("/", get(|| async { "hello" })).layer(limit.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let mut caller = HttpConnection::tcp(listener.local_addr()?)?;
    let app = app.into_make_service_with_connect_info::<std::net::SocketAddr>();
    let server = tokio::spawn(serve(listener, app).into_future());
    assert_eq!((caller.get("/").status, limit.credential_errors()), (503, 1));
    assert_eq!(limit.fallbacks(), 1);
    server.abort();
    Ok(())
}

#[test]
fn refusals_have_their_error_codes() {
    use client::ErrorCode;
    let codes = [ErrorCode::NO_CREDENTIAL, ErrorCode::WRONG_CREDENTIAL, ErrorCode::NO_RIGHT];
    assert_eq!(codes, [8, 9, 10].map(ErrorCode::from_u16));
}
