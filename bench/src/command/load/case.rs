//! Plans the cases of `rlbench load`: every combination of listener and batch size.

use bench::convert::to_usize;
use bench::error::BenchError;
use bench::pin::{CpuList, Pins};
use serde::Serialize;

use super::options::LoadOptions;
use crate::server::LoadListener;

/// The batch sizes of `--matrix`.
const MATRIX_BATCHES: [u64; 3] = [1, 16, 64];
/// The listeners that the echo server has too.
const FRAMES: [LoadListener; 3] = [LoadListener::Udp, LoadListener::Unix, LoadListener::Seqpacket];

/// One case to measure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LoadCase {
    /// Always `figure`. The JSON report keeps this key for its readers.
    pub(crate) role: &'static str,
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
/// Fails if there are fewer connections than threads, or a server to compare with would get no case.
/// Also fails if a listener cannot serve the TLS that `options` ask for.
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
        None if options.matrix || options.listener.is_empty() => LoadListener::DEFAULT.to_vec(),
        None => options.listener.clone(),
    };
    if let Some(plain) = listeners.iter().find(|it| options.tls && !it.is_tcp()) {
        return Err(BenchError::new(format!(
            "`{plain}` cannot serve TLS; remove it from --listener"
        )));
    }
    for (flag, is_given, served) in [
        ("--echo", options.echo, FRAMES.as_slice()),
        ("--nginx", options.nginx.is_some(), &[LoadListener::Auth]),
        ("--incr", options.incr, &[LoadListener::Redis]),
    ] {
        if is_given && !listeners.iter().any(|it| served.contains(it)) {
            return Err(BenchError::new(format!(
                "`{flag}` compares with none of these listeners; add `{}` to --listener",
                served[0]
            )));
        }
    }
    let batches = if options.matrix { MATRIX_BATCHES.as_slice() } else { options.batch.as_slice() };
    let client_cpus = pins.map(|pins| pins.client.clone());
    let mut cases = Vec::new();
    for &listener in &listeners {
        cases.extend(batches.iter().map(|&batch| LoadCase {
            role: "figure",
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
    fn a_matrix_combines_every_listener_with_every_batch() {
        let cases = planned("--matrix").unwrap();
        assert_eq!(cases.len(), LoadListener::DEFAULT.len() * MATRIX_BATCHES.len());
        assert!(cases.iter().all(|case| case.role == "figure"));
        assert_eq!((cases[0].listener, cases[0].batch), (LoadListener::Udp, 1));
    }

    #[test]
    fn a_given_node_is_measured_at_its_own_listener() {
        let cases = planned("--addr seqpacket:///x.seq --batch 4,8").unwrap();
        assert!(cases.iter().all(|case| case.listener == LoadListener::Seqpacket));
        assert_eq!(cases.iter().map(|case| case.batch).collect::<Vec<_>>(), [4, 8]);
    }

    #[test]
    fn a_server_to_compare_with_needs_one_of_its_listeners() {
        let all = "--three-limits --echo --nginx --incr --listener";
        assert_eq!(planned(&format!("{all} udp,auth,redis")).unwrap().len(), 3);
        for (listeners, flag) in
            [("auth,redis", "--echo"), ("udp,redis", "--nginx"), ("udp,auth", "--incr")]
        {
            let error = planned(&format!("{all} {listeners}")).unwrap_err().to_string();
            assert!(error.contains(flag), "{error}");
        }
    }

    #[test]
    fn tls_needs_listeners_on_tcp() {
        assert!(planned("--tls --listener tcp,http,auth,redis").is_ok());
        let error = planned("--tls --listener tcp,udp").unwrap_err().to_string();
        assert!(error.contains("`udp`"), "{error}");
    }

    #[test]
    fn each_thread_needs_a_connection() {
        let error = planned("--threads 2 --connections 1").unwrap_err().to_string();
        assert!(error.contains("`--connections 1`"), "{error}");
        assert!(planned("--threads 2 --connections 2").is_ok());
    }
}
