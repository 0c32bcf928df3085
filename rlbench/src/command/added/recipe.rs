//! Reads the configurations of gateways from the manual and from `contrib`, so that the bench measures
//! what operators run.

use std::net::SocketAddr;

use load_test::error::BenchError;
use load_test::process::free_tcp_port;
use markers::block;

const NGINX_HTTP: &str = include_str!("../../../../contrib/nginx/auth-http.conf");
const NGINX_SERVER: &str = include_str!("../../../../contrib/nginx/auth-server.conf");
const NGINX_FRONT: &str = include_str!("../../../../contrib/nginx/auth-front.conf");
const NGINX_PAGE: &str = include_str!("../../../../docs/connect/recipes/nginx.md");
/// nginx takes the key from the header that the bench sends.
const NGINX_KEY: &str =
    "set $rlnode_key $http_x_api_key;\nif ($http_x_api_key ~ [,[:cntrl:]]) { return 400; }";

/// The lines for the `http` block and for the server, with which nginx uses `auth_request` at `node`.
fn auth_request(node: &str) -> Result<(String, String), BenchError> {
    let http = replaced(NGINX_HTTP, "127.0.0.1:7480 max_fails", &format!("{node} max_fails"))?;
    Ok((http, format!("{NGINX_KEY}\n{NGINX_SERVER}")))
}

/// The lines for the `http` block and for the site, with which a server at `front` checks each request
/// at `node`, and passes it on to the site.
pub(super) fn front_server(
    node: SocketAddr,
    front: SocketAddr,
) -> Result<(String, String), BenchError> {
    let inner_port = format!(":{}", free_tcp_port()?);
    let lines = |name| block(NGINX_PAGE, "nginx", name).replace(":8001", &inner_port);
    let (http, server) = auth_request(&node.to_string())?;
    let mut text = lines("http") + &lines("front");
    for (name, file) in [("http", &*http), ("server", &server), ("front", NGINX_FRONT)] {
        let include = format!("include /usr/share/rlnode/nginx/auth-{name}.conf;");
        text = replaced(&text, &include, file)?;
    }
    let text = replaced(&text, "listen 8000;", &format!("listen {front};"))?;
    Ok((text, lines("site")))
}

/// Replaces `old`, which must occur exactly once in `text`.
pub(super) fn replaced(text: &str, old: &str, new: &str) -> Result<String, BenchError> {
    match text.matches(old).count() {
        1 => Ok(text.replace(old, new)),
        count => {
            Err(BenchError::new(format!("the recipe has `{old}` {count} times instead of once")))
        }
    }
}
