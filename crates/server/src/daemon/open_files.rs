//! Raises the process's limit of open files for its listeners.

use serving::listener::CONNECTIONS_MAX;
use serving::node::labels::{ListenerAddress, ListenerKind};

use super::LOG_TARGET;

/// File descriptors other than client connections: listeners, peers, the audit, and some spare.
const OPEN_FILES_RESERVED: u64 = 1_024;

/// Raises the soft limit of open files to the hard limit, and logs if that does not cover all the
/// connections that the listeners allow. Connections beyond the limit wait to be accepted.
pub(super) fn raise_open_files(listeners: &[ListenerAddress]) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let open_files_max = match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            let wanted = limit.maximum;
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                ?wanted,
                "the limit of open files could not be raised"
            );
            limit.current
        }
    };
    let needed = open_files_needed(listeners);
    if let Some(open_files_max) = open_files_max.filter(|&max| max < needed) {
        // This is not a warning: few hosts have that many clients, and the excess waits and is
        // counted.
        tracing::info!(target: LOG_TARGET, open_files_max,
            needed,
            "the limit of open files is lower than the listeners may need: connections beyond it \
             wait"
        );
    }
}

/// The file descriptors that the node needs when every listener is at its connection limit.
fn open_files_needed(listeners: &[ListenerAddress]) -> u64 {
    let listeners = listeners.iter().filter(|it| it.listener != ListenerKind::Udp).count();
    (listeners * CONNECTIONS_MAX) as u64 + OPEN_FILES_RESERVED
}
