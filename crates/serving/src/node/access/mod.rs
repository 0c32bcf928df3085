//! Who may do what: the credentials of operators and callers, and their rights.
//!
//! A listener only collects what its client has shown, and names the right that a request needs.
//!
//! All credential files follow one rule. The node reads each by itself, and if it cannot use one, it
//! reports a fault and keeps what that file gave it before.

mod audience;
mod callers;
mod flaw;
mod grant;
mod source;
mod start;
mod tls;
mod tokens;

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::Guard;
use compact::{SortedMap, SortedSet};
use config::{Right, Rights};
use member::tls::Expiry;
use tokio::sync::watch;

pub(super) use self::callers::CallerActivity;
pub(crate) use self::grant::{AccessRefusal, CallerId, ClientOrigin, Grant};
pub use self::source::AccessSource;
use self::source::FileFault;
pub use self::start::Protection;
pub(crate) use self::tls::ListenerTls;
pub(crate) use self::tokens::TokenDigest;
use self::tokens::TokenFile;
pub use self::tokens::trim_token;
use super::Node;
use super::labels::ListenerAddress;
use crate::host::certificate::expiry_state;
use crate::host::clock::unix_s;
pub use audience::Audience;

/// Why a protected node does not follow a file that [is open by default](AccessSource::is_open_by_default).
pub const WOULD_OPEN: &str = "the configuration has neither a [[caller]] nor `anonymous` any \
    more, so it may be cut off; to let everybody in, write \
    `anonymous = [\"check\", \"read\"]` in [access]";

/// The credentials that a node accepts. A renewal replaces them as a whole.
#[derive(Debug)]
pub struct Access {
    anonymous: Rights,
    admin: Option<TokenFile>,
    /// The token files by the names of their callers. A file that never was usable has no entry.
    token_files: HashMap<String, TokenFile>,
    ids: SortedMap<String, CallerId>,
    by_token: HashMap<TokenDigest, Grant>,
    by_certificate: HashMap<String, Grant>,
    tls: Option<Arc<ListenerTls>>,
    notices: Vec<String>,
}

impl Default for Access {
    fn default() -> Self {
        Self::without_credentials(Rights::OPEN)
    }
}

impl Access {
    fn without_credentials(anonymous: Rights) -> Self {
        Self {
            anonymous,
            admin: None,
            token_files: HashMap::new(),
            ids: SortedMap::new(),
            by_token: HashMap::new(),
            by_certificate: HashMap::new(),
            tls: None,
            notices: Vec::new(),
        }
    }

    /// Reads the files of `source`, for a node that starts with these `listeners`.
    fn read(source: &AccessSource, listeners: &[ListenerAddress]) -> (Self, Vec<FileFault>) {
        let mut closed = Self::without_credentials(Rights::NONE);
        let names = source.config.callers.iter().map(|it| it.name.clone());
        closed.token_files = names.map(|name| (name, TokenFile::default())).collect();
        closed.renewed(source, listeners, 0)
    }

    /// Reads the files of `[tls]` and the callers, and returns warnings about them.
    ///
    /// # Errors
    /// A file could not work on any host.
    pub fn validate(source: &AccessSource) -> Result<Vec<String>, String> {
        let (access, faults) = Self::read(&AccessSource { admin: None, ..source.clone() }, &[]);
        let is_invalid = faults.iter().any(|it| it.is_invalid);
        let mut texts: Vec<_> = faults.into_iter().map(|it| it.text).collect();
        if is_invalid {
            return Err(texts.join("\n"));
        }
        if texts.is_empty() {
            let files = access.ids.keys().filter_map(|name| access.token_files.get_key_value(name));
            let idle = files.filter(|(_, file)| file.tokens().is_empty());
            texts.extend(
                idle.map(|(name, _)| format!("the token file of `{name}` has only comments")),
            );
        }
        let expiry = access.certificate_expiry().filter(|it| it.unix_s >= unix_s());
        let state = expiry.and_then(|it| expiry_state(it, unix_s()));
        texts.extend(state.map(|state| format!("`cert` in [tls] {state}; replace it")));
        Ok(texts)
    }

    /// Reads the files of `source` again, at `now_ns`.
    pub fn renewed(
        &self,
        source: &AccessSource,
        listeners: &[ListenerAddress],
        now_ns: u64,
    ) -> (Self, Vec<FileFault>) {
        let mut new = Self::without_credentials(source.config.anonymous);
        let mut faults = Vec::new();
        if let Some(path) = &source.admin {
            let mut file = self.admin.clone().unwrap_or_default();
            faults.extend(file.renew(path, None, now_ns).err());
            new.by_token.extend(file.tokens().iter().map(|token| (*token, Grant::OPERATOR)));
            new.admin = Some(file);
        }
        new.ids = self.ids_of(&source.config.callers);
        for caller in &source.config.callers {
            faults.extend(new.add_caller(caller, self, now_ns));
        }
        // The listeners serve TLS until a restart, even if the file no longer says so.
        let tls = ListenerTls::renewed(self.tls.as_deref(), source, &mut faults);
        new.tls = tls.map(Arc::new).or_else(|| self.tls.clone());

        let config = config::AccessConfig { anonymous: new.anonymous, ..source.config.clone() };
        let notice =
            |it: &ListenerAddress| config.notice(it.listener.as_str(), it.address.parse().ok()?);
        new.notices = listeners.iter().filter_map(notice).collect();
        (new, faults)
    }

    /// A caller keeps its id, and with it its counts.
    fn ids_of(&self, callers: &[config::Caller]) -> SortedMap<String, CallerId> {
        let kept: SortedSet<_> = callers.iter().filter_map(|it| self.ids.get(&it.name)).collect();
        let mut free = CallerId::of_callers().filter(|id| !kept.contains(id));
        let with_id = |caller: &config::Caller| {
            let id = self.ids.get(&caller.name).copied().or_else(|| free.next());
            (caller.name.clone(), id.expect("there are as many ids as a file may have callers"))
        };
        callers.iter().map(with_id).collect()
    }

    fn add_caller(
        &mut self,
        caller: &config::Caller,
        previous: &Self,
        now_ns: u64,
    ) -> Option<FileFault> {
        let grant = Grant { rights: caller.rights, caller: self.ids[&caller.name] };
        let join = |shared: &mut Grant| shared.rights = shared.rights | grant.rights;
        if let Some(name) = &caller.certificate {
            self.by_certificate.entry(tls::comparable(name)).and_modify(join).or_insert(grant);
        }
        let known = previous.token_files.get(&caller.name);
        let mut file = known.cloned().unwrap_or_default();
        let fault = file.renew(caller.token_file.as_ref()?, Some(&caller.name), now_ns).err();
        for token in file.tokens() {
            self.by_token.entry(*token).and_modify(join).or_insert(grant);
        }
        if known.is_none() && fault.is_some() {
            // A new caller has used the anonymous rights so far, so those are what it keeps.
            self.anonymous = self.anonymous | previous.anonymous;
        } else {
            self.token_files.insert(caller.name.clone(), file);
        }
        fault
    }

    /// The rights of a client that has sent `tokens`: all that any of its credentials has.
    #[inline]
    pub(crate) fn grant(
        &self,
        origin: &ClientOrigin,
        tokens: impl IntoIterator<Item = TokenDigest>,
    ) -> Grant {
        let anonymous = Grant { rights: self.anonymous, caller: CallerId::ANONYMOUS };
        let grant = match origin {
            ClientOrigin::Owner => return Grant::OWNER,
            // The socket's mode has admitted it, and the nginx module can send no credential.
            ClientOrigin::Local => {
                Grant { rights: self.anonymous.with(Right::Check), caller: CallerId::LOCAL }
            }
            ClientOrigin::Network { names: None, .. } => anonymous,
            ClientOrigin::Network { names: Some(names), .. } => {
                let of_names = names.iter().map(|name| self.by_certificate.get(name));
                of_names.fold(anonymous.with(None), Grant::with)
            }
        };
        tokens.into_iter().map(|token| self.by_token.get(&token)).fold(grant, Grant::with)
    }

    pub(crate) fn accepts(&self, token: TokenDigest) -> bool {
        self.by_token.contains_key(&token)
    }

    /// What a client may do without a credential.
    pub(crate) fn anonymous(&self) -> Rights {
        self.anonymous
    }

    pub(crate) fn has_tokens(&self) -> bool {
        self.admin.is_some() || !self.token_files.is_empty()
    }

    /// The certificate and the authorities of the listeners with TLS.
    pub fn tls(&self) -> Option<&Arc<ListenerTls>> {
        self.tls.as_ref()
    }

    /// When the certificate of the listeners expires.
    pub fn certificate_expiry(&self) -> Option<Expiry> {
        self.tls.as_ref().map(|it| it.expiry())
    }

    /// What each listener allows to other hosts without a credential.
    pub fn notices(&self) -> &[String] {
        &self.notices
    }

    /// Whether a file that says nothing about access would give strangers a further right.
    pub fn is_closed(&self) -> bool {
        self.anonymous | Rights::DEFAULT != self.anonymous
    }

    fn grants_the_same_as(&self, other: &Self) -> bool {
        self.anonymous == other.anonymous
            && self.by_token == other.by_token
            && self.by_certificate == other.by_certificate
    }
}

impl Node {
    /// The active credentials. Do not keep the result across an `.await`.
    pub fn access(&self) -> Guard<Arc<Access>> {
        self.access.load()
    }

    /// Replaces the credentials and the rights.
    pub fn set_access(&self, access: Access) {
        let previous = self.access.load_full();
        for (_, id) in access.ids.iter().filter(|(name, _)| !previous.ids.contains_key(*name)) {
            self.callers.forget(*id);
        }
        if !access.grants_the_same_as(&previous) {
            self.callers.forget_refused_refund();
        }
        self.access.store(Arc::new(access));
        self.access_changes.send_replace(());
    }

    /// Announces each later [`Self::set_access`].
    pub(crate) fn access_changes(&self) -> watch::Receiver<()> {
        self.access_changes.subscribe()
    }

    /// Whether an admin token is configured.
    pub fn has_admin_token(&self) -> bool {
        self.access().admin.is_some()
    }
}
