//! Plans the cases of `rlbench load`: every combination of listener and batch size.

use load_test::convert::to_usize;
use load_test::error::BenchError;
use load_test::pin::{CpuList, Pins};
use serde::Serialize;

use super::options::LoadOptions;
use crate::server::LoadListener;

/// The listeners that the echo server has too.
const FRAMES: [LoadListener; 3] = [LoadListener::Udp, LoadListener::Unix, LoadListener::Seqpacket];

/// One case to measure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LoadCase {
    /// The node's listener.
    #[serde(rename = "door")]
    pub(crate) listener: LoadListener,
    /// Checks per request.
    pub(crate) batch: usize,
    /// Connections of all threads.
    pub(crate) connections: usize,
    /// Requests in flight per connection.
    pub(crate) window: usize,
    /// The load generator's CPUs, if pinned.
    pub(crate) client_cpus: Option<CpuList>,
}

/// Returns the cases that `options` select.
///
/// # Errors
/// Fails if there are fewer connections than threads, or the echo server would get no case.
pub(super) fn plan(
    options: &LoadOptions,
    pins: Option<&Pins>,
) -> Result<Vec<LoadCase>, BenchError> {
    if options.connections < options.threads {
        return Err(BenchError::new(format!(
            "`--connections {}` is less than `--threads {}`; each thread needs one",
            options.connections, options.threads
        )));
    }
    let listeners = match &options.addr {
        Some(node) => vec![node.listener],
        None if options.echo && options.listener.is_empty() => FRAMES.to_vec(),
        None if options.listener.is_empty() => LoadListener::DEFAULT.to_vec(),
        None => options.listener.clone(),
    };
    if options.echo && !listeners.iter().any(|it| FRAMES.contains(it)) {
        let advice = "`--echo` compares with none of these listeners; add `udp` to --listener";
        return Err(BenchError::new(advice));
    }
    let client_cpus = pins.map(|pins| pins.client.clone());
    let mut cases = Vec::new();
    for &listener in &listeners {
        cases.extend(options.batch.iter().map(|&batch| LoadCase {
            listener,
            batch: to_usize(batch),
            connections: to_usize(options.connections),
            window: to_usize(options.window),
            client_cpus: client_cpus.clone(),
        }));
    }
    Ok(cases)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(arguments: &str) -> Result<Vec<LoadCase>, BenchError> {
        let options = crate::arguments::parse(arguments).unwrap();
        plan(&options, Some(&"0:1".parse().unwrap()))
    }

    #[test]
    fn a_given_node_is_measured_at_its_own_listener() {
        let cases = planned("--addr seqpacket:///x.seq --batch 4,8").unwrap();
        assert!(cases.iter().all(|case| case.listener == LoadListener::Seqpacket));
        assert_eq!(cases.iter().map(|case| case.batch).collect::<Vec<_>>(), [4, 8]);
    }

    #[test]
    fn the_echo_server_needs_one_of_its_listeners() {
        assert_eq!(planned("--echo --listener udp,auth").unwrap().len(), 2);
        let error = planned("--echo --listener auth,redis").unwrap_err().to_string();
        assert!(error.contains("--echo"), "{error}");
    }

    #[test]
    fn each_thread_needs_a_connection() {
        let error = planned("--threads 2 --connections 1").unwrap_err().to_string();
        assert!(error.contains("`--connections 1`"), "{error}");
        assert!(planned("--threads 2 --connections 2").is_ok());
    }
}
