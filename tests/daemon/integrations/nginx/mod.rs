//! Runs the files of `contrib/nginx` in real nginx, on top of Debian's stock configuration.

mod auth_request;
mod codec;
mod lua;
mod module;
mod module_faults;
mod module_floods;
mod module_sites;
mod recipe;
mod replay;
mod reports;
mod shared;
mod slots;
mod tier;
pub(super) mod visited;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use markers::block;
use testkit::process::skip;
use testkit::time::PATIENCE;
use testkit::{Config, Node};

use super::proxy::{LUA, Proxy, gateway_root, installed, replaced};
use super::site::{NO_HEADER, RIGHT_PASSWORD, Visit, WRONG_PASSWORD, assert_site_is_unchanged};
use super::{Application, free_port};

const STOCK_FILE: &str = "etc/nginx/nginx.conf";
const STOCK_SITE: &str = "etc/nginx/sites-available/default";
const MODULES: [&str; 2] =
    ["usr/lib/nginx/modules/ndk_http_module.so", "usr/lib/nginx/modules/ngx_http_lua_module.so"];
const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/nginx");
/// The server of most tests, after its `listen`.
const PROXYING: &str = "location / { proxy_pass http://application; }";
const ONE_WORKER: (&str, &str) = ("worker_processes 2;", "worker_processes 1;");
const LOG_PAGE: &str = include_str!("../../../../docs/connect/recipes/nginx-lua.md");

/// nginx with its Lua module, as Debian packages it.
#[track_caller]
fn program() -> Option<PathBuf> {
    let program = installed("nginx")?;
    let is_complete = gateway_root().join(MODULES[1]).exists()
        && fs::read_to_string(gateway_root().join(STOCK_FILE))
            .is_ok_and(|it| it.contains("worker_connections 768;"));
    if !is_complete {
        skip("Debian's stock nginx.conf or the Lua module is not installed");
    }
    is_complete.then_some(program)
}

/// Debian's file with `http` in place of its sites, and with the shipped files in place of their
/// `include` lines. `edits` then apply. The word `PORT` remains for [`start`].
fn conf(http: &str, edits: &[(&str, &str)]) -> String {
    conf_loading(&lua_modules(), http, edits)
}

fn lua_modules() -> [PathBuf; 2] {
    MODULES.map(|it| gateway_root().join(it))
}

fn conf_loading(modules: &[PathBuf], http: &str, edits: &[(&str, &str)]) -> String {
    let mut http = http.to_owned();
    for file in fs::read_dir(SHIPPED).expect("the folder").map(|it| it.expect("a file")) {
        let include = format!("include /usr/share/rlnode/nginx/{};", file.file_name().display());
        http = http.replace(&include, &fs::read_to_string(file.path()).expect("text"));
    }
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = folders.map(|it| format!("{it}_temp_path {it};\n")).concat();
    let modules: Vec<_> =
        modules.iter().map(|it| format!("load_module {};", it.display())).collect();
    let stock = replaced(
        &fs::read_to_string(gateway_root().join(STOCK_FILE)).expect("Debian's file"),
        &[
            ("include /etc/nginx/modules-enabled/*.conf;", &modules.join("\n")),
            // The workers must enter the private folders of the test.
            ("user www-data;", "user root; daemon off;"),
            ("worker_processes auto;", "worker_processes 2; worker_rlimit_nofile 16384;"),
            ("worker_connections 768;", "worker_connections 16384;"),
            ("/run/nginx.pid", "nginx.pid"),
            ("/var/log/nginx/error.log", "stderr"),
            ("access_log /var/log/nginx/access.log;", "access_log off;"),
            ("include /etc/nginx/conf.d/*.conf;", &folders),
            ("include /etc/nginx/sites-enabled/*;", &http.replace("/usr/share/rlnode/lua", LUA)),
        ],
    );
    replaced(&stock, edits)
}

fn command(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("-p").arg(folder).args(["-e", "stderr", "-c", "nginx.conf"]);
    command
}

#[track_caller]
fn start(program: &Path, conf: &str) -> Proxy {
    let port = free_port();
    let conf = conf.replace("PORT", &format!("127.0.0.1:{port} backlog=4096"));
    let files = [
        ("nginx.conf", conf.as_str()),
        ("passwords", "ann:{PLAIN}secret\n"),
        ("index.html", "the start page"),
    ];
    Proxy::start(port, &files, |folder| command(program, folder))
}

fn upstream(application: &Application) -> String {
    format!("upstream application {{ server {}; }}\n", application.address)
}

/// The page's line for the access log.
fn access_log() -> String {
    replaced(block(LOG_PAGE, "nginx", "log"), &[("/var/log/nginx/rlnode.log", "access.log")])
}

#[track_caller]
fn assert_logs(proxy: &Proxy, end: &str) {
    testkit::wait_until(&format!("`{end}` in the access log"), PATIENCE, || {
        proxy.file("access.log").lines().any(|line| line.ends_with(end))
    });
}

/// Settings that every server inherits.
const SITE_DEFAULTS: &str = r#"
    proxy_cache_path cache keys_zone=pages:1m;
    proxy_buffer_size 128k; proxy_buffers 4 256k; proxy_busy_buffers_size 256k;
    proxy_cache pages;
    proxy_cache_key $scheme$host$request_uri;
    proxy_ignore_headers Cache-Control Expires;
    add_header Strict-Transport-Security "max-age=86400" always;
"#;

/// Rules that a careless recipe would undo. They join those of Debian's default site.
const SITE: &str = r#"
    error_page 502 /sorry;
    auth_request /sign-on;
    location = /sign-on { internal; client_max_body_size 0; if ($http_cookie = "") { return 401; } return 204; }
    location = /sorry { internal; auth_request off; return 502 "sorry"; }
    location /staff {
        auth_request off;
        satisfy any; allow 10.0.0.0/8; deny all;
        auth_basic staff; auth_basic_user_file passwords;
        proxy_pass http://application;
    }
    location /private { deny all; }
    location /orders { try_files $uri /index.html; }
    location /news { proxy_cache_valid 200 10m; proxy_pass http://application; }
    location /upload { client_max_body_size 100m; proxy_pass http://application; }
    location /address { proxy_set_header X-Real-Ip $remote_addr; proxy_pass http://application; }
    location /broken { proxy_pass http://127.0.0.1:1; }
"#;

/// Lines for a server, with which the test chooses its address.
const ANY_ADDRESS: &str = "set_real_ip_from 127.0.0.1; real_ip_header X-Forwarded-For;";

const SIGNED_IN: (&str, &str) = ("Cookie", "session=1");
const VISITS: [Visit<'_>; 14] = [
    ("/", NO_HEADER, 401),
    ("/", SIGNED_IN, 200),
    ("/staff", NO_HEADER, 401),
    ("/staff", WRONG_PASSWORD, 401),
    ("/staff", RIGHT_PASSWORD, 200),
    ("/private", SIGNED_IN, 403),
    ("/orders/7", SIGNED_IN, 200),
    ("/missing", SIGNED_IN, 404),
    ("/proxy", SIGNED_IN, 301),
    ("/news", SIGNED_IN, 200),
    ("/news", SIGNED_IN, 200),
    ("/upload", SIGNED_IN, 200),
    ("/address", SIGNED_IN, 200),
    ("/broken", SIGNED_IN, 502),
];

/// Compares Debian's default site, with the rules of [`SITE`], before and after a recipe. `protect`
/// gets the site, whose `listen` is `listen PORT;`, and returns the whole file.
#[track_caller]
fn assert_stock_site_is_unchanged(label: &str, protect: impl Fn(&Node, &str) -> String) {
    let Some(program) = program() else { return };
    assert_stock_site_is_unchanged_in(&program, label, protect);
}

#[track_caller]
fn assert_stock_site_is_unchanged_in(
    program: &Path,
    label: &str,
    protect: impl Fn(&Node, &str) -> String,
) {
    let (node, application) = (Node::start(&Config::of_rate("100/h")), Application::start());
    let site = replaced(
        &fs::read_to_string(gateway_root().join(STOCK_SITE)).expect("Debian's site"),
        &[
            ("listen 80 default_server;", "listen PORT;"),
            ("listen [::]:80 default_server;", SITE),
            ("root /var/www/html;", "root .;"),
        ],
    );
    let site = format!("{SITE_DEFAULTS}{}{site}", upstream(&application));
    let [plain, limited] = [conf(&site, &[]), protect(&node, &site)].map(|it| start(program, &it));
    assert_site_is_unchanged([&plain, &limited], &application, (node, label), &VISITS);
}

fn minor_version(program: &Path) -> u32 {
    let mut command = Command::new(program);
    command.arg("-v");
    let version = testkit::process::finish(command).stderr;
    version.split('.').nth(1).and_then(|it| it.parse().ok()).expect(&version)
}
