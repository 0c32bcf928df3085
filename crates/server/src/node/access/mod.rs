//! Who may do what: the credentials of operators and callers, and their rights.
//!
//! A listener only collects what its client has shown, and names the right that a request needs.

mod grant;
mod refusals;
mod tls;
mod tokens;

use std::collections::HashMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::Guard;
use config::{AccessConfig, Config, Rights};
use tokio::sync::watch;

use self::grant::Proof;
pub(crate) use self::grant::{AccessRefusal, ClientOrigin, Grant};
pub(super) use self::refusals::RecentRefusals;
pub(crate) use self::tls::ListenerTls;
pub(crate) use self::tokens::TokenDigest;
pub use self::tokens::trim_token;
use self::tokens::{TokenOwner, read_tokens};
use super::Node;
use super::labels::{ListenerAddress, ListenerFault, ListenerKind};
use crate::host::certificate::expiry_state;
use crate::host::clock::unix_s;
use crate::host::log::Throttle;

const LOG_TARGET: &str = "rlnode::access";

/// The settings from which an [`Access`] is read.
#[derive(Clone, Debug)]
pub struct AccessSource {
    config: AccessConfig,
    admin: Option<PathBuf>,
    cluster_ca: Option<PathBuf>,
}

impl AccessSource {
    /// Copies the settings.
    pub fn of(config: &Config) -> Self {
        let cluster_ca = config.cluster.as_ref().map(|it| it.member.tls.ca.clone());
        Self { config: config.access.clone(), admin: config.admin.clone(), cluster_ca }
    }

    /// The files that [`Access::renewed`] reads.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let tokens = self.config.callers.iter().flat_map(|it| &it.token_file).chain(&self.admin);
        tokens.chain(self.config.tls.iter().flat_map(|tls| {
            let authorities =
                [&tls.client_ca, &self.cluster_ca].into_iter().map_while(Option::as_ref);
            [&tls.cert, &tls.key].into_iter().chain(authorities)
        }))
    }

    /// Reads the files of `[tls]` and the callers, and returns warnings about them.
    ///
    /// # Errors
    /// No node could start with them. That is only a warning if one cannot be opened, because the
    /// configuration may be meant for another host.
    pub fn validate(mut self) -> Result<Vec<String>, String> {
        self.admin = None;
        let (access, mut errors) = Access::default().renewed(&self, &[]);
        if !errors.is_empty() && self.files().all(|file| File::open(file).is_ok()) {
            return Err(errors.join("\n"));
        }
        let state = access.certificate_ends_s().and_then(|it| expiry_state(it, unix_s()));
        let flaw = access.tls.and_then(|it| it.flaw.clone());
        errors.extend(flaw.or(state.map(|state| format!("`cert` in [tls] {state}; replace it"))));
        Ok(errors)
    }
}

/// The credentials that a node accepts. A renewal replaces them as a whole.
#[derive(Debug)]
pub struct Access {
    anonymous: Rights,
    admin: Vec<TokenDigest>,
    /// The tokens of each caller, for a renewal that cannot read its file.
    of_callers: HashMap<String, Vec<TokenDigest>>,
    by_token: HashMap<TokenDigest, Rights>,
    by_certificate: HashMap<String, Rights>,
    tls: Option<Arc<ListenerTls>>,
    notices: Vec<String>,
}

impl Default for Access {
    fn default() -> Self {
        Self {
            anonymous: Rights::OPEN,
            admin: Vec::new(),
            of_callers: HashMap::new(),
            by_token: HashMap::new(),
            by_certificate: HashMap::new(),
            tls: None,
            notices: Vec::new(),
        }
    }
}

impl Access {
    /// Reads the files of `source`, for a node with these `listeners`. For an unusable file it keeps
    /// what it had, and returns an error.
    pub(crate) fn renewed(
        &self,
        source: &AccessSource,
        listeners: &[ListenerAddress],
    ) -> (Self, Vec<String>) {
        let (mut new, mut errors, mut config) =
            (Self::default(), Vec::new(), source.config.clone());
        let mut read = |file: &PathBuf, owner| {
            read_tokens(file, owner).map_err(|error| errors.push(error)).ok()
        };
        if let Some(file) = &source.admin {
            new.admin = read(file, TokenOwner::Admin).unwrap_or_else(|| self.admin.clone());
            new.by_token.extend(new.admin.iter().map(|token| (*token, Rights::ALL)));
        }
        for caller in &source.config.callers {
            let grant = |rights: &mut Rights| *rights = *rights | caller.rights;
            if let Some(name) = &caller.certificate {
                grant(new.by_certificate.entry(tls::comparable(name)).or_insert(Rights::NONE));
            }
            let Some(file) = &caller.token_file else { continue };
            match read(file, TokenOwner::Caller)
                .or_else(|| self.of_callers.get(&caller.name).cloned())
            {
                Some(tokens) => {
                    tokens
                        .iter()
                        .for_each(|it| grant(new.by_token.entry(*it).or_insert(Rights::NONE)));
                    new.of_callers.insert(caller.name.clone(), tokens);
                }
                // Closing the listeners now would lock this caller out.
                None => config.anonymous = config.anonymous | self.anonymous,
            }
        }
        new.anonymous = config.anonymous;
        // The listeners serve TLS until a restart, even if the file no longer says so.
        let tls = self.renewed_tls(source).map_err(|error| errors.push(error));
        new.tls = tls.ok().flatten().map(Arc::new).or_else(|| self.tls.clone());
        let notice =
            |it: &ListenerAddress| config.notice(it.listener.as_str(), it.address.parse().ok()?);
        new.notices = listeners.iter().filter_map(notice).collect();
        (new, errors)
    }

    fn renewed_tls(&self, source: &AccessSource) -> Result<Option<ListenerTls>, String> {
        let Some(files) = &source.config.tls else { return Ok(None) };
        let tls = ListenerTls::load(files, source.cluster_ca.as_deref())?;
        // A flaw stops no start, because the other listeners still work.
        match (&tls.flaw, &self.tls) {
            (Some(flaw), Some(active)) if active.flaw.is_none() => Err(flaw.clone()),
            _ => Ok(Some(tls)),
        }
    }

    /// The rights of a client that has sent `tokens`: all that any of its credentials has.
    #[inline]
    pub(crate) fn grant(
        &self,
        origin: &ClientOrigin,
        tokens: impl IntoIterator<Item = TokenDigest>,
    ) -> Grant {
        let anonymous = Grant { rights: self.anonymous, proof: Proof::Missing };
        let grant = match origin {
            ClientOrigin::Owner => return Grant::OPERATOR,
            ClientOrigin::Local => anonymous.with(Some(Rights::OPEN)),
            ClientOrigin::Network { names: None, .. } => anonymous,
            ClientOrigin::Network { names: Some(names), .. } => {
                let known = names.iter().filter_map(|name| self.by_certificate.get(name).copied());
                anonymous.with(known.reduce(|all, rights| all | rights))
            }
        };
        tokens.into_iter().fold(grant, |grant, token| grant.with(self.rights_of(token)))
    }

    /// Returns `None` for a wrong token.
    pub(crate) fn rights_of(&self, token: TokenDigest) -> Option<Rights> {
        self.by_token.get(&token).copied()
    }

    /// What a client may do without a credential.
    pub(crate) fn anonymous(&self) -> Rights {
        self.anonymous
    }

    pub(crate) fn has_tokens(&self) -> bool {
        !self.admin.is_empty() || !self.of_callers.is_empty()
    }

    pub(crate) fn tls(&self) -> Option<&Arc<ListenerTls>> {
        self.tls.as_ref()
    }

    /// When the certificate of the listeners expires, in seconds of Unix time.
    pub fn certificate_ends_s(&self) -> Option<i64> {
        self.tls.as_ref().map(|it| it.ends_s)
    }

    /// What each listener allows to other hosts without a credential.
    pub fn notices(&self) -> &[String] {
        &self.notices
    }
}

impl Node {
    /// The active credentials. Do not keep the result across an `.await`.
    pub fn access(&self) -> Guard<Arc<Access>> {
        self.access.load()
    }

    pub(crate) fn set_access(&self, access: Access) {
        self.access.store(Arc::new(access));
        self.access_changes.send_replace(());
    }

    /// Announces each later [`Self::set_access`].
    pub(crate) fn access_changes(&self) -> watch::Receiver<()> {
        self.access_changes.subscribe()
    }

    /// Whether an admin token is configured.
    pub fn has_admin_token(&self) -> bool {
        !self.access().admin.is_empty()
    }

    /// Counts a refusal, and logs at most one per minute and listener.
    #[cold]
    pub(crate) fn report_refusal(
        &self,
        listener: ListenerKind,
        origin: &ClientOrigin,
        refusal: AccessRefusal,
    ) {
        static THROTTLES: [Throttle; ListenerKind::ALL.len()] = [const { Throttle::new() }; _];
        self.counters().count_fault(listener, ListenerFault::Forbidden);
        self.record_refusal();
        if let ClientOrigin::Network { address, names } = origin
            && let Some(held_back) = THROTTLES[listener as usize].pass(self.clock().now_ns())
        {
            tracing::warn!(
                target: LOG_TARGET,
                door = listener.as_str(),
                client = address.map(tracing::field::display),
                certificate = names.as_ref().map(tracing::field::debug),
                held_back,
                "a client was refused: {refusal}"
            );
        }
    }

    /// Notes that a credential or a certificate has kept a client out.
    pub(crate) fn record_refusal(&self) {
        self.refusals.record(self.clock().now_ns());
    }

    /// Whether it has refused many clients in the last minute.
    pub(crate) fn is_refusing_clients(&self) -> bool {
        self.refusals.are_frequent(self.clock().now_ns())
    }
}
