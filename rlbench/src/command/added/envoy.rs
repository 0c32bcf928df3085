//! Runs Envoy on one thread with the configuration from `docs/connect/envoy*.md`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use load_test::error::BenchError;
use load_test::pin::CpuList;
use load_test::process::{Folder, Process};
use markers::block;

use super::recipe::replaced;

const PAGE: &str = include_str!("../../../../docs/connect/envoy.md");
const DESCRIPTORS_PAGE: &str = include_str!("../../../../docs/connect/envoy-descriptors.md");
/// The documented addresses of Envoy, the application and the node.
const PAGE_FRONT: &str = "{ address: 127.0.0.1, port_value: 10000 }";
const PAGE_APPLICATION: &str = "{ address: 127.0.0.1, port_value: 8080 }";
const PAGE_NODE: &str = "{ address: 127.0.0.1, port_value: 7481 }";
/// The documented action for the key.
const PAGE_ACTION: &str = "                    - remote_address: {}\n";
const PAGE_PROCESSOR: &str = "          - name: envoy.filters.http.ext_proc\n";
const PAGE_CLUSTERS: &str = "  clusters:\n";
/// Without an address, the node takes the last entry of a descriptor as the key.
const KEY_ACTION: &str =
    "                    - request_headers: { header_name: x-api-key, descriptor_key: user }\n";

/// How Envoy asks the node.
#[derive(Clone, Copy)]
pub(super) enum EnvoyFilter {
    None,
    Descriptors,
    Processor,
}

impl EnvoyFilter {
    /// The documented configuration with these addresses. Descriptors take the key from a header.
    pub(super) fn conf(
        self,
        front: SocketAddr,
        application: SocketAddr,
        node: SocketAddr,
    ) -> Result<String, BenchError> {
        let recipe = block(PAGE, "yaml", "envoy.yaml");
        let text = match self {
            Self::Processor => recipe.to_owned(),
            Self::None => {
                let disabled = format!("{PAGE_PROCESSOR}            disabled: true\n");
                replaced(recipe, PAGE_PROCESSOR, &disabled)?
            }
            Self::Descriptors => {
                let clusters = recipe.find(PAGE_CLUSTERS).expect("the page has clusters");
                let listeners =
                    replaced(block(DESCRIPTORS_PAGE, "yaml", "descriptors"), PAGE_ACTION, "")?;
                [&listeners, KEY_ACTION, &recipe[clusters..]].concat()
            }
        };
        let text = replaced(&text, PAGE_FRONT, &socket(front))?;
        let text = replaced(&text, PAGE_APPLICATION, &socket(application))?;
        replaced(&text, PAGE_NODE, &socket(node))
    }
}

/// Starts `program`, or the Envoy in `PATH`, with `conf`. Returns the process and its version.
///
/// # Errors
/// Fails if Envoy is missing.
pub(super) fn spawn(
    program: Option<&Path>,
    folder: &Folder,
    cpus: Option<&CpuList>,
    conf: &str,
) -> Result<(Process, String), BenchError> {
    let (program, version) = find(program)?;
    let file = folder.write("envoy.yaml", conf)?;
    let mut command = Command::new(program);
    command.arg("-c").arg(file);
    command.args(["--concurrency", "1", "--disable-hot-restart", "--log-level", "warning"]);
    Ok((Process::start("envoy", &mut command, folder, cpus)?, version))
}

fn socket(at: SocketAddr) -> String {
    format!("{{ address: {}, port_value: {} }}", at.ip(), at.port())
}

/// Returns the path and version of Envoy.
fn find(named: Option<&Path>) -> Result<(PathBuf, String), BenchError> {
    // The path must be absolute, because the child has another working directory.
    let program = named.map_or_else(
        || PathBuf::from("envoy"),
        |path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()),
    );
    let output = Command::new(&program).arg("--version").stdin(Stdio::null()).output();
    let version = output.ok().and_then(|output| {
        let words = String::from_utf8_lossy(&output.stdout).into_owned();
        let (_, build) = words.split_once("version: ")?;
        Some(format!("envoy/{}", build.split('/').nth(1)?))
    });
    let fail = || {
        let name = program.display();
        BenchError::new(format!("cannot run `{name}`; install Envoy, or name it with --envoy"))
    };
    version.map(|version| (program.clone(), version)).ok_or_else(fail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adapts_the_documented_configuration() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let text = EnvoyFilter::Descriptors.conf(at(1), at(2), at(3)).unwrap();
        for (line, count) in [
            ("      socket_address: { address: 127.0.0.1, port_value: 1 }", 1),
            ("              socket_address: { address: 127.0.0.1, port_value: 2 }", 1),
            ("              socket_address: { address: 127.0.0.1, port_value: 3 }", 1),
        ] {
            assert_eq!(
                text.lines().filter(|it| *it == line).count(),
                count,
                "`{line}` in:\n{text}"
            );
        }
        assert!(text.contains(" timeout: 5s") && !text.contains("remote_address: {}"), "{text}");
    }

    #[test]
    fn rejects_a_program_that_is_not_envoy() {
        let failure = find(Some(Path::new("/nonexistent/envoy"))).unwrap_err().to_string();
        assert!(
            failure.contains("`/nonexistent/envoy`") && failure.contains("--envoy"),
            "{failure}"
        );
        assert!(find(Some(Path::new("/bin/true"))).is_err());
    }
}
