//! `rlnode compare` reads the logs that real servers write in their default formats, and in
//! those that the manual offers for replays.
//!
//! In each configuration, `PORT` is the server's port and `LOG` is its log file.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use markers::block;
use serde_json::Value;
use testkit::{run_in, wait_until};

use super::proxy::{Proxy, installed, replaced};
use super::{envoy, free_port, traefik};

const LIMITS: &str = "[[limit]]\nname = \"cart\"\nendpoint = \"DELETE /cart\"\nkey = \"{ip}\"\n\
                      rate = \"1/h\"\n";

const MANUAL: &str = include_str!("../../../docs/tools/traces.md");
/// Each gateway must escape this value.
const KEY: &str = r#"k","status":"1 \x41\ %41 #é"#;
/// It has no quote, because Envoy's default format escapes nothing.
const AGENT: &str = r"a [b] {c} \e";
/// Shadows, so that each limit sees all requests. The servers answer with different statuses.
const POLICY: &str = "
    request = { key = 'header:X-Api-Key', attributes = { ua = 'header:User-Agent', item = 'query:item' } }
    [[limit]]\nname = 'a'\nshadow = true\nrate = '1/h'\nkey = '{key}:{ua}:{item}:{host}'
    [[limit]]\nname = 'b'\nshadow = true\nrate = '2/h'\ncount.status = [200, 404, 503]
    [[limit]]\nname = 'c'\nshadow = true\nrate = '9999/h'\ncount.bytes = true";

/// Starts a server with the `arguments` of a shell, sends requests, and replays its log by address.
/// Returns the log.
#[track_caller]
fn assert_log_is_read(program: &Path, arguments: &str, configuration: &str) -> String {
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
    let headers = [("User-Agent", AGENT), ("X-Forwarded-For", "127.0.0.1"), ("X-Api-Key", KEY)];
    // Traefik answers for a moment before it logs.
    wait_until("a logged request", Duration::from_secs(20), || {
        server.connection().request("GET", "/ready", &headers[..2], b"");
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
    let report = replay(LIMITS, &text);
    let counts = [&report["allowed"], &report["denied"], &report["trace"]["unreadable"]];
    let probes = text.lines().filter(|line| line.contains("/ready")).count();
    assert_eq!(counts, [2 + probes, 2, 0], "{text}");
    assert_eq!(report["limits"][0]["most_denied"][0]["key"], "127.0.0.1");
    text
}

/// Asserts that a `log` of [`assert_log_is_read`] has all values. Its probes have no key.
#[track_caller]
fn assert_values_are_read(log: &str) {
    // The report masks so long a key. Only its exact bytes match this further limit.
    let of_key = format!("[[limit]]\nname = 'd'\nshadow = true\nrate = '1/h'\nkeys = ['{KEY}']");
    let report = replay(&format!("{POLICY}\n{of_key}"), log);
    let limits = &report["limits"];
    assert_eq!(limits[3]["shadow_denied"], 3, "{log}");
    assert_eq!([&limits[0]["shadow_denied"], &limits[1]["shadow_denied"]], [3, 2], "{log}");
    let values = limits[0]["most_denied"][0]["key"].as_str().expect("a key");
    assert!(values.ends_with(&format!(" {AGENT} 7 localhost")), "{values}");
    let absent = report["trace"]["absent"].as_array().expect("a list");
    let names: Vec<_> = absent.iter().map(|it| &it["name"]).collect();
    assert_eq!(names, ["item", "key"], "{log}");
}

#[track_caller]
pub(super) fn replay(limits: &str, log: &str) -> Value {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("trace"), log).expect("a file");
    fs::write(folder.path().join("limits"), limits).expect("a file");
    let ended =
        run_in(folder.path(), &["compare", "--config", "limits", "--trace", "trace", "--json"]);
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    serde_json::from_str(&ended.stdout).expect("JSON")
}

/// The manual's lines for nginx, with another `file`.
pub(super) fn nginx_format(file: &str) -> String {
    replaced(block(MANUAL, "nginx", "nginx"), &[("/var/log/nginx/replay.log", file)])
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn reads_the_log_of_nginx() {
    let Some(program) = installed("nginx") else { return };
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders.map(|name| format!("{name}_temp_path {name};")).concat();
    let log_with = |lines: &str| {
        let configuration = format!(
            "daemon off; master_process off; pid pid; events {{}}
             http {{ {folders} {lines} server {{ listen 127.0.0.1:PORT; return 200; }} }}"
        );
        assert_log_is_read(&program, "-p . -c conf -e stderr", &configuration)
    };
    log_with("access_log LOG;");
    let variables = include_str!("../../../contrib/nginx/auth-http.conf");
    assert_values_are_read(&log_with(&format!("{variables}{}", nginx_format("LOG"))));
    assert_values_are_read(&log_with(
        r#"log_format pairs '$remote_addr - - [$time_local] "$request" $status $body_bytes_sent '
               '"-" "$http_user_agent" host=$host x_api_key="$http_x_api_key"';
           access_log LOG pairs;"#,
    ));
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
        let configuration =
            format!("{{\nadmin off\n}}\n:PORT {{\nbind 127.0.0.1\nrespond 200\n{log}\n}}\n");
        let arguments = "run --config conf --adapter caddyfile";
        assert_values_are_read(&assert_log_is_read(&program, arguments, &configuration));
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
    let configuration = format!(
        "entryPoints: {{ web: {{ address: '127.0.0.1:PORT' }} }}\n\
         global: {{ checkNewVersion: false }}\n{}  filePath: LOG\n",
        block(MANUAL, "yaml", "Traefik")
    );
    // Traefik knows a file's format by its name.
    let arguments = "--configfile=$(cp conf conf.yml && echo conf.yml)";
    assert_values_are_read(&assert_log_is_read(&program, arguments, &configuration));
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
    let configuration = format!(
        "global\nmaxconn 9\nnbthread 1\nfrontend web\nmode http\nbind 127.0.0.1:PORT
         option dontlognull\noption httplog\nlog stdout len 8192 local0\n{}",
        block(MANUAL, "haproxy", "HAProxy")
    );
    assert_values_are_read(&assert_log_is_read(&program, "-db -f conf >LOG", &configuration));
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
    let format = block(MANUAL, "yaml", "Envoy").replace('\n', " ");
    let configuration = configuration.replace("FORMAT", &format);
    assert_values_are_read(&assert_log_is_read(&program, arguments, &configuration));
}
