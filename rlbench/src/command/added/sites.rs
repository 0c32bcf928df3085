//! Starts the gateways whose CPU time is compared. Each has one thread, and keeps its connections to
//! the same application.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use clap::ValueEnum;
use load_test::error::BenchError;
use load_test::local::NodeListeners;
use load_test::pin::CpuList;
use load_test::process::{Folder, Process, free_tcp_port};
use markers::block;
use serde::Serialize;

use super::AddedOptions;
use super::backends::Backends;
use super::envoy::{self, EnvoyFilter};
use super::gateway::{GatewayKind, GatewayProcess, PAGE_BODY};
use super::nginx;
use super::recipe::{front_server, replaced};

const LUA_CODEC: &str = include_str!("../../../../contrib/lua/rlnode.lua");
const LUA_CLIENT: &str = include_str!("../../../../contrib/lua/rlnode_nginx.lua");
const LUA_FORWARDER: &str = include_str!("../../../../contrib/lua/rlnode_forward.lua");
const LUA_CONF: &str = include_str!("../../../../contrib/nginx/lua-http.conf");
const HAPROXY_PAGE: &str = include_str!("../../../../docs/connect/recipes/haproxy.md");
const HAPROXY_BACKEND: &str = include_str!("../../../../contrib/haproxy/backend.cfg");
const HAPROXY_SPOE: &str = include_str!("../../../../contrib/haproxy/forward.conf");
const CADDY_PAGE: &str = include_str!("../../../../docs/connect/recipes/caddy.md");
const CADDY_HEADERS: &str = include_str!("../../../../contrib/caddy/headers.caddyfile");

/// Like the recipes, it writes no line to the error log for a denial.
const LIMIT_REQ: &str = "
    limit_req_zone $http_x_api_key zone=keys:32m rate=PER_MINUTEr/m;
    limit_req zone=keys burst=PER_MINUTE nodelay;
    limit_req_status 429;
    limit_req_log_level info;
";
const STICK_TABLE: &str = "
    stick-table type string len 32 size 1m expire 1m store http_req_rate(1m)
    http-request track-sc0 req.hdr(x-api-key)
    http-request deny deny_status 429 if { sc_http_req_rate(0) gt PER_MINUTE }
";

/// A gateway with one of its limiters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Site {
    Nginx,
    NginxLimitReq,
    NginxModule,
    /// The module, with a whole policy in place of one limit.
    NginxPolicy,
    NginxLua,
    NginxAuthRequest,
    NginxRedis,
    Haproxy,
    HaproxyStickTable,
    HaproxySpoe,
    Caddy,
    CaddyRecipe,
    Envoy,
    EnvoyDescriptors,
    EnvoyProcessor,
    /// Its node has `headers = "none"`, and so needs no response.
    EnvoyProcessorBare,
}

impl Site {
    /// Envoy is no system package, and so has a run of its own.
    pub(super) fn is_chosen(self, options: &AddedOptions) -> bool {
        if !options.site.is_empty() {
            return options.site.contains(&self);
        }
        (self.unlimited() == Self::Envoy) == (options.front == GatewayKind::Envoy)
    }

    pub(super) fn limiter(self) -> &'static str {
        match self {
            Self::Nginx | Self::Haproxy | Self::Caddy | Self::Envoy => "none",
            Self::NginxLimitReq => "limit_req",
            Self::NginxModule => "module",
            Self::NginxPolicy => "module, whole policy",
            Self::NginxLua => "Lua",
            Self::NginxAuthRequest => "auth_request",
            Self::NginxRedis => "Redis script",
            Self::HaproxyStickTable => "stick table",
            Self::HaproxySpoe => "SPOE",
            Self::CaddyRecipe => "forward_auth",
            Self::EnvoyDescriptors => "descriptors",
            Self::EnvoyProcessor => "ext_proc",
            Self::EnvoyProcessorBare => "ext_proc, no headers",
        }
    }

    /// The same gateway without a limit.
    fn unlimited(self) -> Self {
        match self {
            Self::Nginx
            | Self::NginxLimitReq
            | Self::NginxModule
            | Self::NginxPolicy
            | Self::NginxLua
            | Self::NginxAuthRequest
            | Self::NginxRedis => Self::Nginx,
            Self::Haproxy | Self::HaproxyStickTable | Self::HaproxySpoe => Self::Haproxy,
            Self::Caddy | Self::CaddyRecipe => Self::Caddy,
            Self::Envoy
            | Self::EnvoyDescriptors
            | Self::EnvoyProcessor
            | Self::EnvoyProcessorBare => Self::Envoy,
        }
    }

    /// What this recipe is compared with: the gateway's own limiter, if it has one, or descriptors.
    pub(super) fn base(self) -> Option<Self> {
        match self {
            Self::NginxModule
            | Self::NginxPolicy
            | Self::NginxLua
            | Self::NginxAuthRequest
            | Self::NginxRedis => Some(Self::NginxLimitReq),
            Self::HaproxySpoe => Some(Self::HaproxyStickTable),
            Self::CaddyRecipe => Some(Self::Caddy),
            Self::EnvoyProcessor | Self::EnvoyProcessorBare => Some(Self::EnvoyDescriptors),
            _ => None,
        }
    }

    /// Whether it asks a node or Redis.
    pub(super) fn has_backend(self) -> bool {
        self.base().is_some() || self == Self::EnvoyDescriptors
    }

    /// Whether it is one of several limiters of its gateway.
    pub(super) fn has_rival(self) -> bool {
        self != self.unlimited() && self != Self::CaddyRecipe
    }

    /// Starts the gateway on the server's CPUs.
    ///
    /// # Errors
    /// Fails if it is missing or does not start.
    pub(super) fn start(
        self,
        options: &AddedOptions,
        backends: &Backends,
        application: &GatewayProcess,
    ) -> Result<GatewayProcess, BenchError> {
        let folder = Folder::new()?;
        let cpus = options.pin.as_ref().map(|pins| &pins.server);
        let [front, application] = [free_address()?, application.address];
        let (process, version) = match self.unlimited() {
            Self::Nginx => {
                let http = self.nginx_conf(&folder, backends, front, application)?;
                nginx::spawn(options.nginx.as_deref(), &folder, cpus, &http)?
            }
            Self::Haproxy => {
                folder.write("forward.conf", HAPROXY_SPOE)?;
                folder.write("haproxy.cfg", &self.haproxy_conf(backends, front, application)?)?;
                spawn("haproxy", "-v", &["-db", "-f", "haproxy.cfg"], &folder, cpus)?
            }
            Self::Envoy => {
                let filter = match self {
                    Self::Envoy => EnvoyFilter::None,
                    Self::EnvoyDescriptors => EnvoyFilter::Descriptors,
                    _ => EnvoyFilter::Processor,
                };
                let conf =
                    filter.conf(front, application, backends.node_of(self).listeners.envoy)?;
                envoy::spawn(options.envoy.as_deref(), &folder, cpus, &conf)?
            }
            _ => {
                folder.write(
                    "Caddyfile",
                    &self.caddy_conf(&backends.node().listeners, front, application)?,
                )?;
                spawn("caddy", "version", &["run"], &folder, cpus)?
            }
        };
        GatewayProcess::ready(process, front, version, folder)
    }

    fn nginx_conf(
        self,
        folder: &Folder,
        backends: &Backends,
        front: SocketAddr,
        application: SocketAddr,
    ) -> Result<String, BenchError> {
        let node = &backends.node_of(self).listeners;
        let per_minute = backends.per_minute.to_string();
        let listen = format!("listen {front};");
        let (http, server) = match self {
            Self::NginxLimitReq => (LIMIT_REQ.replace("PER_MINUTE", &per_minute), listen),
            Self::NginxModule | Self::NginxPolicy => {
                (format!("rlnode on; rlnode_socket {};", node.unix.display()), listen)
            }
            Self::NginxRedis => (backends.redis_conf()?, listen),
            Self::NginxAuthRequest => front_server(node.http, front)?,
            Self::NginxLua => {
                folder.write("rlnode.lua", LUA_CODEC)?;
                folder.write("rlnode_nginx.lua", LUA_CLIENT)?;
                folder.write("rlnode_forward.lua", LUA_FORWARDER)?;
                let http = replaced(LUA_CONF, "/usr/share/rlnode/lua", ".")?;
                // The client's own refusals are chunked, which the generator cannot read.
                let http = replaced(&http, ".new({", ".new({ error_pages = true,")?;
                let http =
                    replaced(&http, "/run/rlnode/rlnode.sock", &node.unix.to_string_lossy())?;
                (http, listen)
            }
            _ => (String::new(), listen),
        };
        Ok(format!(
            "upstream application {{ server {application}; keepalive 256; \
             keepalive_requests 1000000000; }}\n{http}\nserver {{ {server}\n\
             location / {{ proxy_http_version 1.1; proxy_set_header Connection ''; \
             proxy_pass http://application; }} }}\n"
        ))
    }

    fn haproxy_conf(
        self,
        backends: &Backends,
        front: SocketAddr,
        application: SocketAddr,
    ) -> Result<String, BenchError> {
        let node = &backends.node().listeners;
        let rules = match self {
            Self::HaproxyStickTable => {
                STICK_TABLE.replace("PER_MINUTE", &backends.per_minute.to_string())
            }
            Self::HaproxySpoe => {
                let names = ["frontend", "statuses", "headers"];
                let rules = names.map(|name| block(HAPROXY_PAGE, "haproxy", name)).concat();
                let backend = replaced(HAPROXY_BACKEND, "127.0.0.1:7482", &node.spoe.to_string())?;
                replaced(&rules, "/usr/share/rlnode/haproxy/", "")? + &backend
            }
            _ => String::new(),
        };
        Ok(format!(
            "global\n nbthread 1\n maxconn 1000\ndefaults\n mode http\n timeout connect 1s\n \
             timeout client 1m\n timeout server 1m\nbackend application\n http-reuse always\n \
             server one {application}\nfrontend web\n bind {front}\n default_backend application\n{rules}"
        ))
    }

    fn caddy_conf(
        self,
        node: &NodeListeners,
        front: SocketAddr,
        application: SocketAddr,
    ) -> Result<String, BenchError> {
        let mut site = ":8000 {\n reverse_proxy 127.0.0.1:8080\n}\n".to_owned();
        if self == Self::CaddyRecipe {
            site = ["open", "site"].map(|name| block(CADDY_PAGE, "caddyfile", name)).concat();
            site = replaced(&site, "import rlnode\n", &format!("import rlnode\n{CADDY_HEADERS}"))?;
            site = site.replace(":7479", &format!(":{}", free_tcp_port()?));
            site = replaced(&site, "127.0.0.1:7480", &node.http.to_string())?;
        }
        let site =
            replaced(&site, ":8000 {", &format!(":{} {{\n bind {}", front.port(), front.ip()))?;
        Ok("{\n admin off\n}\n".to_owned()
            + &replaced(&site, "127.0.0.1:8080", &application.to_string())?)
    }
}

/// Starts an nginx on the client's CPUs, which answers every request itself.
///
/// # Errors
/// Fails if nginx is missing or does not start.
pub(super) fn start_application(options: &AddedOptions) -> Result<GatewayProcess, BenchError> {
    let folder = Folder::new()?;
    let address = free_address()?;
    let http = format!("server {{ listen {address}; return 200 {PAGE_BODY:?}; }}\n");
    let cpus = options.pin.as_ref().map(|pins| &pins.client);
    let (process, version) = nginx::spawn(options.nginx.as_deref(), &folder, cpus, &http)?;
    GatewayProcess::ready(process, address, version, folder)
}

fn free_address() -> Result<SocketAddr, BenchError> {
    Ok(([127, 0, 0, 1], free_tcp_port()?).into())
}

/// Starts the installed program `name` in `folder`. Returns the process, and the version that
/// `version_flag` makes it print.
fn spawn(
    name: &str,
    version_flag: &str,
    arguments: &[&str],
    folder: &Folder,
    cpus: Option<&CpuList>,
) -> Result<(Process, String), BenchError> {
    let found = [name.into(), Path::new("/usr/sbin").join(name)].into_iter().find_map(|program| {
        let output = Command::new(&program).arg(version_flag).stdin(Stdio::null()).output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut numbers = text.split(|it: char| !it.is_ascii_digit() && it != '.');
        Some((program, format!("{name}/{}", numbers.find(|it| !it.is_empty())?)))
    });
    let (program, version) =
        found.ok_or_else(|| BenchError::new(format!("cannot run `{name}`; install it")))?;
    let mut command = Command::new(program);
    // Caddy keeps files in its home.
    command.args(arguments).env("HOME", folder.path());
    Ok((Process::start(name, &mut command, folder, cpus)?, version))
}
