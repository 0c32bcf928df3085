//! Runs nginx as a single process.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use load_test::error::BenchError;
use load_test::pin::CpuList;
use load_test::process::{Folder, Process};

/// Packages install nginx in directories that may be missing from `PATH`.
const PROGRAMS: [&str; 3] = ["nginx", "/usr/sbin/nginx", "/usr/local/sbin/nginx"];
const LUA_MODULES: [&str; 2] =
    ["usr/lib/nginx/modules/ndk_http_module.so", "usr/lib/nginx/modules/ngx_http_lua_module.so"];

/// Starts nginx in `folder`, with the directives `http` in its block of that name. Returns the
/// process and its version, and does not wait until it listens.
///
/// # Errors
/// Fails if nginx is missing.
pub(super) fn spawn(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_program_that_is_not_nginx() {
        let failure = find(Some(Path::new("/nonexistent/nginx"))).unwrap_err().to_string();
        assert!(
            failure.contains("`/nonexistent/nginx`") && failure.contains("--nginx"),
            "{failure}"
        );
        assert!(find(Some(Path::new("/bin/true"))).is_err());
    }
}
