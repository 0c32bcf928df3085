//! Keeps a process from taking over if it could not store its usage, or join the cluster of the
//! previous one.
//!
//! It cannot try to join, because the previous process still has the peer port. So it compares what the
//! peers will.

use member::Settings;
use member::internals::TlsTrust;
use member::tls::Credentials;
use serde::{Deserialize, Serialize};
use serving::disk::storage::{StorageStart, check_secret};
use serving::host::credentials;
use serving::node::Node;

use super::Inheritance;

const REMEDY: &str = "if you mean that, stop and start the node";

/// What the peers of the previous process have accepted.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AcceptedMember {
    cluster: String,
    authorities: Vec<Vec<u8>>,
    chain: Vec<Vec<u8>>,
}

impl AcceptedMember {
    /// Returns `None` if `node` reaches no peer. A restart may then be what repairs it.
    pub(super) fn of(node: &Node, status: &cluster::Status) -> Option<Self> {
        let TlsTrust { authorities, chain } = node.member()?.trust();
        (status.reached > 1).then(|| Self { cluster: status.cluster.clone(), authorities, chain })
    }
}

/// Fails if `node`, with these settings and this `storage`, is worse than `previous`.
pub(crate) fn check_fitness(
    previous: &Inheritance,
    node: &Node,
    (member, exact): (Option<&Settings>, &exact::Settings),
    storage: Option<&StorageStart>,
) -> Result<(), String> {
    if let Some(storage) = storage.filter(|_| !previous.has_storage_fault) {
        storage.check_access()?;
    }
    if exact.has_voter(node.name()) && !previous.has_voter_fault {
        serving::disk::exact::check_access(&exact.dir)?;
    }
    if let (Some(settings), Some(storage), Some(_)) = (member, storage, previous.secret) {
        check_secret(storage.path(), &settings.tls)?;
    }
    match member {
        Some(settings) => check_member(previous, node, settings),
        None if previous.accepted.is_some() => {
            Err(format!("it would leave its cluster, because the file lacks [cluster]; {REMEDY}"))
        }
        None => Ok(()),
    }
}

/// Fails if the peers of the `previous` process would refuse `node`.
fn check_member(previous: &Inheritance, node: &Node, settings: &Settings) -> Result<(), String> {
    let credentials = Credentials::load(&settings.tls).map_err(|error| error.to_string())?;
    if previous.members.is_some_and(|members| members > 1) {
        credentials::check(&settings.tls, &credentials)?;
    }
    let has_same_secret = previous.fingerprint == node.limiter().fingerprint();
    if previous.is_ready && previous.members == Some(1) && !has_same_secret {
        return Err(format!("it has another cluster secret, so all usage would be lost; {REMEDY}"));
    }
    let Some(AcceptedMember { cluster, authorities, chain }) = &previous.accepted else {
        return Ok(());
    };
    let accepted = TlsTrust { authorities: authorities.clone(), chain: chain.clone() };
    let why = if *cluster != settings.cluster {
        format!("its cluster is `{}`, and theirs is `{cluster}`", settings.cluster)
    } else if !accepted.is_mutual(credentials.trust()) {
        format!("`{}` has another authority than theirs", settings.tls.ca.display())
    } else if !has_same_secret {
        "it has another cluster secret".to_owned()
    } else {
        return Ok(());
    };
    Err(format!("the peers would refuse it, because {why}; {REMEDY}"))
}
