//! Runs nginx as a single process: as a limiter with its own `limit_req`, or for another command.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bench::error::BenchError;
use bench::generator::{REPLY_TIMEOUT, ServerAddress};
use bench::pin::CpuList;
use bench::process::{Folder, Process, free_tcp_port};

use super::{LoadListener, Server, ServerKind, SingleServer};
use crate::traffic::LoadTarget;
use crate::traffic::codec::{Codec, PageCodec};

/// Packages install nginx in directories that may be missing from `PATH`.
const PROGRAMS: [&str; 3] = ["nginx", "/usr/sbin/nginx", "/usr/local/sbin/nginx"];
const LUA_MODULES: [&str; 2] =
    ["usr/lib/nginx/modules/ndk_http_module.so", "usr/lib/nginx/modules/ngx_http_lua_module.so"];
const THREE_LIMITS: &str = include_str!("three_limits/nginx.conf");
/// Twice what a key takes in a zone, so nginx never drops a key for lack of room.
const ZONE_BYTES_PER_KEY: u64 = 256;
const ZONE_BYTES_MIN: u64 = 1 << 20;

impl Server {
    /// Starts `program`, or an installed nginx, with three `limit_req` for `keys` keys.
    ///
    /// # Errors
    /// Fails if nginx is missing or does not start.
    pub(crate) fn start_nginx(
        program: Option<&Path>,
        cpus: Option<&CpuList>,
        keys: u64,
    ) -> Result<Self, BenchError> {
        start_limiter(program, cpus, keys, THREE_LIMITS)
    }
}

fn start_limiter(
    program: Option<&Path>,
    cpus: Option<&CpuList>,
    keys: u64,
    limits: &str,
) -> Result<Server, BenchError> {
    let folder = Folder::new()?;
    let tcp = SocketAddr::from(([127, 0, 0, 1], free_tcp_port()?));
    let zone_bytes = ZONE_BYTES_MIN.max(keys * ZONE_BYTES_PER_KEY);
    let http =
        limits.replace("ZONE_BYTES", &zone_bytes.to_string()).replace("ADDRESS", &tcp.to_string());
    let (process, version) = spawn(program, &folder, cpus, &http)?;
    let address = ServerAddress::Tcp(tcp);
    process.wait_until(|| address.connect(REPLY_TIMEOUT).is_ok())?;
    let target = LoadTarget { address, codec: Codec::Get(PageCodec::auth(false, None)) };
    let server = SingleServer { process, listener: LoadListener::Auth, target, _folder: folder };
    let version = version.trim_start_matches("nginx/").into();
    Ok(Server { name: "nginx", version, kind: ServerKind::Single(server) })
}

/// Starts nginx in `folder`, with the directives `http` in its block of that name. Returns the
/// process and its version, and does not wait until it listens.
///
/// # Errors
/// Fails if nginx is missing.
pub(crate) fn spawn(
    program: Option<&Path>,
    folder: &Folder,
    cpus: Option<&CpuList>,
    http: &str,
) -> Result<(Process, String), BenchError> {
    let (program, version) = find(program)?;
    let modules = modules_for(http)?.into_iter();
    let modules = modules.map(|it| format!("load_module {};\n", it.display())).collect::<String>();
    let conf = format!(
        "{modules}daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr;\n\
         events {{ worker_connections 2048; }}\n\
         http {{\naccess_log off;\nclient_body_temp_path body;\nproxy_temp_path proxy;\n\
         fastcgi_temp_path fastcgi;\nuwsgi_temp_path uwsgi;\nscgi_temp_path scgi;\n\
         keepalive_requests 1000000000;\nkeepalive_timeout 1h;\n{http}}}\n"
    );
    folder.write("nginx.conf", &conf)?;
    let mut command = Command::new(program);
    command.arg("-p").arg(folder.path()).args(["-e", "stderr", "-c", "nginx.conf"]);
    Ok((Process::start("nginx", &mut command, folder, cpus)?, version))
}

/// The dynamic modules that the directives `http` need.
#[expect(clippy::disallowed_methods, reason = "the scripts that provide the modules name them")]
fn modules_for(http: &str) -> Result<Vec<PathBuf>, BenchError> {
    if http.contains("rlnode_socket") {
        let module = std::env::var_os("RLNODE_NGINX_MODULE").ok_or_else(|| {
            BenchError::new("the nginx module is missing; run this under `scripts/nginx-module`")
        })?;
        return Ok(vec![module.into()]);
    }
    let root = std::env::var_os("RLNODE_GATEWAYS").map_or("/".into(), PathBuf::from);
    let modules = LUA_MODULES.into_iter().map(|it| root.join(it));
    // OpenResty has Lua built in, and lacks these files.
    Ok(modules.filter(|it| http.contains("_by_lua") && it.exists()).collect())
}

/// Returns the path and version of the first candidate that runs.
fn find(named: Option<&Path>) -> Result<(PathBuf, String), BenchError> {
    let candidates = match named {
        // The path must be absolute, because the child has another working directory.
        Some(path) => vec![std::path::absolute(path).unwrap_or_else(|_| path.to_owned())],
        None => PROGRAMS.map(PathBuf::from).to_vec(),
    };
    let found = candidates.into_iter().find_map(|program| {
        let output = Command::new(&program).arg("-v").stdin(Stdio::null()).output().ok()?;
        // nginx prints its version to stderr.
        let words = String::from_utf8_lossy(&output.stderr);
        let version = words.trim().strip_prefix("nginx version: ")?.to_owned();
        Some((program, version))
    });
    found.ok_or_else(|| {
        let name = named.map_or_else(|| PROGRAMS[0].into(), |path| path.display().to_string());
        BenchError::new(format!("cannot run `{name}`; install nginx, or name it with --nginx"))
    })
}

/// Whether a test must do without nginx, which this also reports.
#[cfg(test)]
pub(crate) fn is_left_out() -> bool {
    find(None).inspect_err(|_| testkit::left_out::skip("nginx is not installed")).is_err()
}

#[cfg(test)]
mod tests {
    use bench::keys::Keys;

    use super::*;
    use crate::traffic::{Shape, SteadyClient, Until};

    #[test]
    fn rejects_a_program_that_is_not_nginx() {
        let failure = find(Some(Path::new("/nonexistent/nginx"))).unwrap_err().to_string();
        assert!(
            failure.contains("`/nonexistent/nginx`") && failure.contains("--nginx"),
            "{failure}"
        );
        assert!(find(Some(Path::new("/bin/true"))).is_err());
    }

    #[test]
    fn nginx_applies_each_of_the_three_limits() {
        if is_left_out() {
            return;
        }
        for (rate, burst) in
            [(1_000_000, 1_000_000), (2_000_000, 2_000_000), (23_000, 1_000_000_000)]
        {
            let limits = THREE_LIMITS
                .replace(&format!("rate={rate}r/m"), "rate=1r/m")
                .replace(&format!("burst={burst} "), "burst=2 ");
            let nginx = start_limiter(None, None, 2, &limits).unwrap();
            let target = nginx.target(LoadListener::Auth).unwrap();
            let shape = Shape { connections: 1, window: 1, checks: 10, checks_per_s: None };
            let keys = Keys::sequence(0, 2).with_addresses(true);
            let mut client = SteadyClient::open(&target, shape, keys).unwrap();
            let tally = client.run(Until::Sent(1)).unwrap();
            // nginx admits one request and then the burst, for each of the two callers.
            assert_eq!((tally.allowed, tally.denied), (6, 4), "{limits}");
        }
    }
}
