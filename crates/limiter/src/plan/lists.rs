//! Looks callers up in the bans and lists, which take precedence over all limits.

use std::net::IpAddr;

use hashbrown::HashMap;

use super::long::{DigestKey, Digester};
use super::secrets::{FormerMask, number_in_mask};
use crate::model::{
    BEARER, Lists, NetworkMap, OPERATION_KEY_BYTES_MAX, Reason, Request, Subject, Verdict, Wait,
    also_reached_key, ip,
};

/// A map from keys and networks to values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subjects<T> {
    keys: HashMap<Vec<u8>, T>,
    networks: NetworkMap<T>,
}

impl<T> Subjects<T> {
    /// Returns the previous value of `subject`, if any.
    pub(crate) fn insert(&mut self, subject: Subject, value: T) -> Option<T> {
        match subject {
            Subject::Key(key) => self.keys.insert(key, value),
            Subject::Network(network) => self.networks.insert(network, value),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.has_networks()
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

/// A key or network is on both lists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is both allowed and banned; take it out of one of the lists")]
pub struct ListConflict(Subject);

/// The allow and ban lists of a plan. The value `true` means banned.
pub(crate) type CompiledLists = Subjects<bool>;

impl CompiledLists {
    pub(super) fn new(lists: Lists) -> Result<Self, ListConflict> {
        let mut subjects = Self::default();
        for subject in lists.allow {
            subjects.insert(subject, false);
        }
        for subject in lists.ban {
            if subjects.insert(subject.clone(), true) == Some(false) {
                return Err(ListConflict(subject));
            }
        }
        Ok(subjects)
    }

    /// Returns the smallest listed network around `address`.
    #[inline(always)]
    fn find_network(&self, address: IpAddr) -> Option<ListedNetwork> {
        let (prefix, is_banned) = self.networks.containing(address).next()?;
        Some(ListedNetwork { listing: Listing::from_list(*is_banned), prefix, is_operator: false })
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
#[derive(Debug, Default)]
pub(crate) struct Bans {
    /// The networks, and the keys that are no masks.
    subjects: Subjects<Option<u64>>,
    /// One for each secret under which a ban has a mask. Only a change of the secret adds another.
    masked: Vec<MaskedBans>,
    /// Whether a key is a mask, or may be an abbreviation that begins with [`BEARER`]. Only then
    /// does a check pay for digests of its own key.
    has_hidden_keys: bool,
}

#[derive(Debug)]
struct MaskedBans {
    digester: Digester,
    by_number: HashMap<u64, Option<u64>>,
}

impl Bans {
    pub(crate) fn new(all: impl Iterator<Item = (Subject, Option<u64>)>, own: &Digester) -> Self {
        let mut bans = Self::default();
        for (subject, until_ns) in all {
            bans.insert(subject, until_ns, own);
        }
        // A stored ban of `Bearer KEY` must stop `KEY`, and nobody can be asked to rewrite it.
        let keys = &mut bans.subjects.keys;
        let bare = keys.iter().filter_map(|(key, until)| Some((also_reached_key(key)?, *until)));
        for (key, until_ns) in Vec::from_iter(bare) {
            let longest = keys.entry(key).or_insert(until_ns);
            *longest = longest.zip(until_ns).map(|(one, other)| one.max(other));
        }
        bans
    }

    fn insert(&mut self, subject: Subject, until_ns: Option<u64>, own: &Digester) {
        if let Subject::Key(key) = &subject {
            if let Some(number) = number_in_mask(key) {
                return self.insert_mask(number, own.key(), until_ns);
            }
            if let Some(former) = FormerMask::from_stored(key) {
                return self.insert_mask(former.number, former.digest_key, until_ns);
            }
            self.has_hidden_keys |= key.starts_with(BEARER);
        }
        self.subjects.insert(subject, until_ns);
    }

    fn insert_mask(&mut self, number: u64, digest_key: DigestKey, until_ns: Option<u64>) {
        self.has_hidden_keys = true;
        if let Some(known) = self.masked.iter_mut().find(|it| it.digester.key() == digest_key) {
            known.by_number.insert(number, until_ns);
            return;
        }
        let digester = Digester::with_key(&digest_key);
        self.masked.push(MaskedBans { digester, by_number: [(number, until_ns)].into() });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.subjects.is_empty() && self.masked.is_empty()
    }

    /// Returns the effect of the ban of the key of `request`, if one applies at `now_ns`.
    #[inline(always)]
    fn find_key(&self, now_ns: u64, request: &Request<'_>, digester: &Digester) -> Option<Listing> {
        // A ban has a long key in its abbreviated form.
        if let Some(until_ns) = self.subjects.keys.get(&*digester.name(request.key))
            && let Some(listing) = Listing::from_ban(now_ns, *until_ns)
        {
            return Some(listing);
        }
        if !self.has_hidden_keys {
            return None;
        }
        self.find_hidden_key(now_ns, request.key, digester)
    }

    /// Like [`Self::find_key`], among the bans that have only a digest of their key. A digest does not
    /// reveal the key behind its scheme, so this also looks for `Bearer KEY`.
    #[inline(never)]
    fn find_hidden_key(&self, now_ns: u64, key: &[u8], digester: &Digester) -> Option<Listing> {
        let is_long = BEARER.len() + key.len() > OPERATION_KEY_BYTES_MAX;
        let long = is_long.then(|| [BEARER, key].concat());
        for MaskedBans { digester, by_number } in &self.masked {
            let with_scheme = match &long {
                Some(whole) => digester.mask_number(whole),
                None => digester.mask_number_of_parts(BEARER, key),
            };
            for number in [digester.mask_number(key), with_scheme] {
                if let Some(until_ns) = by_number.get(&number)
                    && let Some(listing) = Listing::from_ban(now_ns, *until_ns)
                {
                    return Some(listing);
                }
            }
        }
        Listing::from_ban(now_ns, *self.subjects.keys.get(&*digester.name(&long?))?)
    }

    /// Returns the smallest banned network around `address`, of those whose bans apply at `now_ns`.
    #[inline(always)]
    fn find_network(&self, now_ns: u64, address: IpAddr) -> Option<ListedNetwork> {
        self.subjects.networks.containing(address).find_map(|(prefix, until_ns)| {
            let listing = Listing::from_ban(now_ns, *until_ns)?;
            Some(ListedNetwork { listing, prefix, is_operator: true })
        })
    }
}

/// A network of a ban or list that contains the request's address.
#[derive(Clone, Copy, Debug)]
struct ListedNetwork {
    listing: Listing,
    prefix: u8,
    is_operator: bool,
}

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
    ///
    /// The narrowest entry decides, and a key is narrower than any network. The order is therefore an
    /// operator's ban of the key, the key in the lists, and the smallest network in either.
    #[inline(always)]
    pub(crate) fn find_entry(
        now_ns: u64,
        request: &Request<'_>,
        bans: &Bans,
        lists: Option<&CompiledLists>,
        digester: &Digester,
    ) -> Result<Option<(Self, ListedBy)>, OpaqueAddress> {
        if let Some(listing) = bans.find_key(now_ns, request, digester) {
            return Ok(Some((listing, ListedBy { is_operator: true, prefix: None })));
        }
        if let Some(lists) = lists
            && let Some(is_banned) = lists.keys.get(request.key)
        {
            let listing = Self::from_list(*is_banned);
            return Ok(Some((listing, ListedBy { is_operator: false, prefix: None })));
        }

        // Without networks, a check need not parse its address, and one that cannot be read is no error.
        let has_networks =
            bans.subjects.has_networks() || lists.is_some_and(Subjects::has_networks);
        if !has_networks {
            return Ok(None);
        }
        let Some(text) = request.attribute(ip::ATTRIBUTE) else { return Ok(None) };
        let (address, may_exempt) = match ip::parse(text) {
            Some(address) => (address, true),
            None => (ip::parse_unix_peer(text).ok_or(OpaqueAddress)?, false),
        };
        let in_bans = bans.find_network(now_ns, address);
        let in_lists = lists.and_then(|lists| lists.find_network(address));
        let smallest = match (in_bans, in_lists) {
            // The longer prefix is the smaller network. An operator's ban wins a tie.
            (Some(banned), Some(listed)) if listed.prefix > banned.prefix => listed,
            (Some(network), _) | (None, Some(network)) => network,
            (None, None) => return Ok(None),
        };
        let ListedNetwork { listing, prefix, is_operator } = smallest;
        let applies = may_exempt || listing != Self::Allowed;
        Ok(applies.then_some((listing, ListedBy { is_operator, prefix: Some(prefix) })))
    }

    /// Returns `None` if the ban has ended. It stays among the bans until a sweep removes it.
    #[inline(always)]
    fn from_ban(now_ns: u64, until_ns: Option<u64>) -> Option<Self> {
        let Some(until_ns) = until_ns else { return Some(Self::Banned(Wait::NEVER)) };
        if until_ns <= now_ns {
            return None;
        }
        Some(Self::Banned(Wait::from_ns(until_ns - now_ns)))
    }

    #[inline(always)]
    fn from_list(is_banned: bool) -> Self {
        if is_banned { Self::Banned(Wait::NEVER) } else { Self::Allowed }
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
