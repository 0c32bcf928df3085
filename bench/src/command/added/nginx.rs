//! Runs nginx as a single process that serves static files, with the files for `auth_request`
//! from `contrib/nginx`.

use std::net::SocketAddr;
use std::path::Path;

use bench::error::BenchError;
use bench::generator::ServerAddress;
use bench::process::{Folder, free_tcp_port};

use super::gateway::{GatewayProcess, PAGE_BODY, PLAIN};
use super::recipe::auth_request;
use crate::server::nginx;

/// Starts `program`, or an installed nginx, which checks requests for `pages` at `node`.
///
/// # Errors
/// Fails if nginx is missing or does not start.
pub(super) fn start(
    program: Option<&Path>,
    node: &ServerAddress,
    pages: &[&str],
) -> Result<GatewayProcess, BenchError> {
    let folder = Folder::new()?;
    for page in pages.iter().chain(&[PLAIN]) {
        folder.write(page, PAGE_BODY)?;
    }
    let address = SocketAddr::from(([127, 0, 0, 1], free_tcp_port()?));
    let http = conf(folder.path(), address, node)?;
    let (process, version) = nginx::spawn(program, &folder, None, &http)?;
    GatewayProcess::ready(process, address, version, folder)
}

/// Builds an `http` block in which the recipe protects every file except [`PLAIN`].
fn conf(folder: &Path, front: SocketAddr, node: &ServerAddress) -> Result<String, BenchError> {
    let node = match node {
        ServerAddress::Tcp(address) => address.to_string(),
        ServerAddress::Unix(path) => format!("unix:{}", path.display()),
        other => return Err(BenchError::new(format!("nginx cannot send HTTP to `{other}`"))),
    };
    let (http, server) = auth_request(&node)?;
    let root = folder.display();
    Ok(format!(
        "open_file_cache max=16 inactive=1h;\nopen_file_cache_valid 1h;\n{http}\
         server {{\nlisten {front};\nroot {root};\nlocation = /{PLAIN} {{ auth_request off; }}\n\
         {server}}}\n"
    ))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::thread;

    use bench::keys::{Keys, key_text};

    use super::*;
    use crate::traffic::{LoadTally, LoadTarget, Shape, SteadyClient, Until};

    #[test]
    fn adapts_the_recipe() {
        let front = SocketAddr::from(([127, 0, 0, 1], 80));
        let text =
            conf(Path::new("/tmp/x"), front, &ServerAddress::Unix("/tmp/y.http".into())).unwrap();
        for line in [
            "    server unix:/tmp/y.http max_fails=2 fail_timeout=2s;",
            "auth_request /_rlnode;",
            "set $rlnode_key $http_x_api_key;",
            "location = /plain { auth_request off; }",
            "root /tmp/x;",
            "listen 127.0.0.1:80;",
        ] {
            assert_eq!(text.lines().filter(|l| *l == line).count(), 1, "`{line}` in:\n{text}");
        }
        let udp = ServerAddress::Udp(front);
        assert!(conf(Path::new("/"), front, &udp).unwrap_err().to_string().contains("udp://"));
    }

    /// Plays the node on one connection. It admits the first key and denies all others.
    fn answer(stream: UnixStream) {
        let mut writer = stream.try_clone().unwrap();
        let key = String::from_utf8(key_text(0).to_vec()).unwrap();
        let mut is_first_key = false;
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            is_first_key |= line == format!("X-RateLimit-Key: {key}");
            if line.is_empty() {
                let status = if is_first_key { "200 OK" } else { "403 Forbidden" };
                let head = format!("HTTP/1.1 {status}\r\nX-RateLimit-Limit: 5\r\n");
                let sent = write!(writer, "{head}Content-Length: 0\r\n\r\n");
                if sent.is_err() {
                    return;
                }
                is_first_key = false;
            }
        }
    }

    #[test]
    fn nginx_checks_every_page_except_the_plain_one() {
        if nginx::is_left_out() {
            return;
        }
        let folder = Folder::new().unwrap();
        let path = folder.path().join("node.http");
        let listener = UnixListener::bind(&path).unwrap();
        // The thread ends with the test process.
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                thread::spawn(move || answer(stream));
            }
        });
        let nginx = start(None, &ServerAddress::Unix(path), &["page"]).unwrap();
        let send = |target: &LoadTarget| -> LoadTally {
            let shape = Shape { connections: 2, window: 1, checks: 1, checks_per_s: None };
            let mut client = SteadyClient::open(target, shape, Keys::sequence(0, 4)).unwrap();
            client.run(Until::Sent(40)).unwrap()
        };
        let plain = send(&nginx.plain());
        assert_eq!((plain.allowed, plain.denied, plain.failed), (40, 0, 0));
        let checked = send(&nginx.checked("page"));
        // On a busy machine, some checks may exceed the recipe's timeout.
        assert_eq!(checked.allowed + checked.denied + checked.failed, 40);
        assert!(checked.allowed > 0 && checked.allowed <= 10, "{checked:?}");
        assert!(checked.denied > 0 && checked.denied <= 30, "{checked:?}");
        assert!(nginx.cpu_ns().unwrap() > 0);
        nginx.stop().unwrap();
    }
}
