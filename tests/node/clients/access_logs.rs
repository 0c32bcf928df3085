//! `rlnode compare` reads the logs that real servers write in their default formats.
//!
//! In each configuration, `PORT` is the server's port and `LOG` is its log file.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use testkit::{run_in, wait_until};

use super::proxy::{Proxy, installed};
use super::{envoy, free_port, traefik};

const LIMITS: &str = "[[limit]]\nname = \"cart\"\nendpoint = \"DELETE /cart\"\nkey = \"{ip}\"\n\
                      rate = \"1/h\"\n";

/// Starts a server with the `arguments` of a shell, sends requests, and replays its log.
#[track_caller]
fn assert_log_is_read(program: &Path, arguments: &str, configuration: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let (port, log) = (free_port(), folder.path().join("log"));
    let fill =
        |text: &str| text.replace("PORT", &port.to_string()).replace("LOG", &log.to_string_lossy());
    let server = Proxy::start(port, &[("conf", &fill(configuration))], |_| {
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("exec \"$0\" {}", fill(arguments))).arg(program);
        command
    });
    let text = || fs::read_to_string(&log).unwrap_or_default();
    let headers = [("User-Agent", "a [b] {c}"), ("X-Forwarded-For", "127.0.0.1")];
    // Traefik answers for a moment before it logs.
    wait_until("a logged request", Duration::from_secs(20), || {
        server.connection().request("GET", "/ready", &headers, b"");
        text().contains("/ready")
    });
    for method in ["DELETE", "GET", "DELETE", "DELETE"] {
        server.connection().request(method, "/cart?item=7", &headers, b"");
    }
    wait_until("four logged requests", Duration::from_secs(20), || {
        text().split_inclusive('\n').filter(|it| it.contains("/cart") && it.ends_with('\n')).count()
            == 4
    });
    let text = text();
    fs::write(folder.path().join("trace"), &text).expect("a file");
    fs::write(folder.path().join("limits"), LIMITS).expect("a file");
    let line = ["compare", "--config", "limits", "--trace", "trace", "--format", "json"];
    let ended = run_in(folder.path(), &line);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    let report: Value = serde_json::from_str(&ended.stdout).expect("JSON");
    let counts = [&report["allowed"], &report["denied"], &report["trace"]["unreadable"]];
    let probes = text.lines().filter(|line| line.contains("/ready")).count();
    assert_eq!(counts, [2 + probes, 2, 0], "{text}");
    assert_eq!(report["limits"][0]["most_denied"][0]["key"], "127.0.0.1");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn reads_the_log_of_nginx() {
    let Some(program) = installed("nginx") else { return };
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders.map(|name| format!("{name}_temp_path {name};")).concat();
    let configuration = format!(
        "daemon off; master_process off; pid pid; events {{}}
         http {{ {folders} access_log LOG; server {{ listen 127.0.0.1:PORT; return 200; }} }}"
    );
    assert_log_is_read(&program, "-p . -c conf -e stderr", &configuration);
}

/// The second format is Debian's default for virtual hosts.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn reads_the_logs_of_apache() {
    let Some(program) = installed("apache2") else { return };
    let virtual_hosts =
        r#"CustomLog LOG '%v:%p %h %l %u %t "%r" %>s %O "%{Referer}i" "%{User-Agent}i"'"#;
    for log in ["TransferLog LOG", virtual_hosts] {
        let configuration = format!(
            "LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so
             ServerName store.test\nListen 127.0.0.1:PORT\nUser #65534\nGroup #65534
             PidFile pid\nErrorLog errors\n{log}\n"
        );
        assert_log_is_read(&program, "-X -d . -f conf", &configuration);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn reads_the_logs_of_caddy() {
    let Some(program) = installed("caddy") else { return };
    for format in ["json", "console"] {
        let log = format!("log {{\noutput file LOG\nformat {format}\n}}");
        let configuration = format!("{{\nadmin off\n}}\n:PORT {{\nbind 127.0.0.1\n{log}\n}}\n");
        assert_log_is_read(&program, "run --config conf --adapter caddyfile", &configuration);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn reads_the_logs_of_traefik() {
    let Some(program) = traefik::program() else { return };
    for format in ["common", "json"] {
        let arguments = format!(
            "--entrypoints.web.address=127.0.0.1:PORT --global.checknewversion=false \
             --accesslog.filepath=LOG --accesslog.format={format}"
        );
        assert_log_is_read(&program, &arguments, "");
    }
}

/// HAProxy also writes the prefixes of both syslog standards. With several threads, it may drop a
/// line.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn reads_the_logs_of_haproxy() {
    let Some(program) = installed("haproxy") else { return };
    for prefix in ["raw", "short", "rfc3164", "rfc5424"] {
        for option in ["httplog", "httpslog", "httplog clf"] {
            let configuration = format!(
                "global\nmaxconn 9\nnbthread 1\nfrontend web\nmode http\nbind 127.0.0.1:PORT
                 option dontlognull\nlog stdout format {prefix} local0\noption {option}\n"
            );
            assert_log_is_read(&program, "-db -f conf >LOG", &configuration);
        }
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn reads_the_logs_of_envoy() {
    const CONFIGURATION: &str = "
static_resources:
  listeners:
  - address: { socket_address: { address: 127.0.0.1, port_value: PORT } }
    filter_chains:
    - filters:
      - name: http
        typed_config:
          '@type': TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: web
          route_config: {}
          http_filters: [{ name: router, typed_config: { '@type': TYPE.filters.http.router.v3.Router } }]
          access_log:
          - typed_config: { '@type': TYPE.access_loggers.file.v3.FileAccessLog, path: LOG, FORMAT }";
    const JSON: &str = "log_format: { json_format: { start_time: '%START_TIME%', \
                        method: '%REQ(:METHOD)%', path: '%REQ(:PATH)%', \
                        downstream_remote_address: '%DOWNSTREAM_REMOTE_ADDRESS%' } }";
    let Some(program) = envoy::program() else { return };
    let arguments = "--config-yaml \"$(cat conf)\" --concurrency 1 --disable-hot-restart \
                     --file-flush-interval-msec 20";
    let configuration = CONFIGURATION.replace("TYPE", "type.googleapis.com/envoy.extensions");
    for format in ["", JSON] {
        assert_log_is_read(&program, arguments, &configuration.replace("FORMAT", format));
    }
}
