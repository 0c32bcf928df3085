//! Looks callers up in the bans and lists, which take precedence over all limits.

use hashbrown::HashMap;

use super::long::Digester;
use super::matching::NetworkMap;
use super::secrets::is_mask;
use crate::model::{Lists, Reason, Request, Subject, Verdict, Wait, ip};

/// A map from keys and networks to values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subjects<T> {
    keys: HashMap<Vec<u8>, T>,
    networks: NetworkMap<T>,
    /// Whether a key is a mask. Only then does a check pay for the mask of its own key.
    has_masks: bool,
}

impl<T> Subjects<T> {
    /// Returns the previous value of `subject`, if any.
    pub(crate) fn insert(&mut self, subject: Subject, value: T) -> Option<T> {
        match subject {
            Subject::Key(key) => {
                self.has_masks |= is_mask(&key);
                self.keys.insert(key, value)
            }
            Subject::Network(network) => self.networks.insert(network, value),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.has_networks()
    }

    pub(crate) fn has_masks(&self) -> bool {
        self.has_masks
    }

    fn has_networks(&self) -> bool {
        !self.networks.entries().is_empty()
    }
}

/// The effect of a ban or list entry on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    /// The request passes and uses no bucket.
    Allowed,
    /// The request is denied for this long.
    Banned(Wait),
}

/// The entry that gives a request its [`Listing`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListedBy {
    /// Whether it is an operator's ban, and not in the plan's lists.
    pub(crate) is_operator: bool,
    /// The prefix length of its network. `None` means that it is the key.
    pub(crate) prefix: Option<u8>,
}

/// The request's attribute `ip` is not an address, so it matches no network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpaqueAddress;

/// The allow and ban lists of a plan. The value `true` means banned.
pub(crate) type CompiledLists = Subjects<bool>;

impl CompiledLists {
    pub(super) fn new(lists: Lists) -> Result<Self, String> {
        let mut subjects = Self::default();
        for subject in lists.allow {
            subjects.insert(subject, false);
        }
        for subject in lists.ban {
            let shown = subject.to_string();
            if subjects.insert(subject, true) == Some(false) {
                return Err(format!(
                    "{shown} is both allowed and banned; take it out of one of the lists"
                ));
            }
        }
        Ok(subjects)
    }

    /// All subjects in sorted order, each with whether it is banned.
    pub(crate) fn sorted(&self) -> Vec<(Subject, bool)> {
        let Self { keys, networks, .. } = self;
        let keys = keys.iter().map(|(key, is_banned)| (Subject::Key(key.clone()), *is_banned));
        let networks =
            networks.entries().iter().map(|(network, is)| (Subject::Network(*network), *is));
        let mut all: Vec<_> = keys.chain(networks).collect();
        all.sort_unstable();
        all
    }
}

/// The subjects that operators have banned, each with the end of its ban, if it has one.
pub(crate) type Bans = Subjects<Option<u64>>;

impl Listing {
    /// Looks `request` up in the bans and lists. `None` means that the limits decide. Of two
    /// equally narrow entries, an operator's ban wins over a list.
    ///
    /// # Errors
    /// There are entries for networks, and the request's address cannot be read.
    pub(crate) fn find(
        now_ns: u64,
        request: &Request<'_>,
        bans: &Bans,
        lists: Option<&CompiledLists>,
        digester: &Digester,
    ) -> Result<Option<Self>, OpaqueAddress> {
        let found = Self::find_entry(now_ns, request, bans, lists, digester)?;
        Ok(found.map(|(listing, _)| listing))
    }

    /// Like [`Self::find`], with the entry that decides. Inlined, so that a check does not build it.
    #[inline(always)]
    pub(crate) fn find_entry(
        now_ns: u64,
        request: &Request<'_>,
        bans: &Bans,
        lists: Option<&CompiledLists>,
        digester: &Digester,
    ) -> Result<Option<(Self, ListedBy)>, OpaqueAddress> {
        let by_ban = |until: &Option<u64>| match until {
            None => Some(Self::Banned(Wait::NEVER)),
            Some(until) if *until > now_ns => Some(Self::Banned(Wait::from_ns(until - now_ns))),
            Some(_) => None,
        };
        let by_list = |is_banned: &bool| match is_banned {
            true => Self::Banned(Wait::NEVER),
            false => Self::Allowed,
        };
        let mut banned = bans.keys.get(&*digester.name(request.key)).and_then(by_ban);
        if bans.has_masks && banned.is_none() {
            banned = bans.keys.get(&*digester.mask(request.key)).and_then(by_ban);
        }
        if let Some(listing) = banned.or_else(|| lists?.keys.get(request.key).map(by_list)) {
            return Ok(Some((listing, ListedBy { is_operator: banned.is_some(), prefix: None })));
        }
        let has_networks = bans.has_networks() || lists.is_some_and(Subjects::has_networks);
        let Some(text) = request.attribute(ip::ATTRIBUTE).filter(|_| has_networks) else {
            return Ok(None);
        };
        let address = ip::parse(text).ok_or(OpaqueAddress)?;
        let banned = bans.networks.containing(address).next();
        let banned = banned.and_then(|(prefix, until)| Some((prefix, by_ban(until)?)));
        let lists = lists.and_then(|lists| lists.networks.containing(address).next());
        let lists = lists.map(|(prefix, is_banned)| (prefix, by_list(is_banned)));
        let (is_operator, (prefix, listing)) = match (banned, lists) {
            (Some(ban), Some(list)) if list.0 > ban.0 => (false, list),
            (Some(ban), _) => (true, ban),
            (None, Some(list)) => (false, list),
            (None, None) => return Ok(None),
        };
        Ok(Some((listing, ListedBy { is_operator, prefix: Some(prefix) })))
    }

    pub(crate) fn verdict(self) -> Verdict<'static> {
        match self {
            Self::Allowed => Verdict::uncounted("", Reason::Ok),
            Self::Banned(retry_after) => {
                Verdict { retry_after, ..Verdict::uncounted("", Reason::Banned) }
            }
        }
    }
}
