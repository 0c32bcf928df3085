//! A list of nodes in order of preference, and the variable that configures it.

use std::fmt;
use std::str::FromStr;

use crate::address::{Address, AddressError, ListEntry};
use crate::{Credentials, environment, tcp};

/// The maximum length of a list. A call may have to test each address within one time-out.
pub const ADDRESSES_MAX: usize = 16;
/// The environment variable that names the node.
pub const ADDRESS_VARIABLE: &str = "RLNODE_ADDR";

/// One to [`ADDRESSES_MAX`] addresses of the members of one cluster, in order of preference.
/// Besides each form of an [`Address`], a parsed list may have `tcp://HOST:PORT` and
/// `tls://HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    entries: Vec<ListEntry>,
    /// The entries that are an [`Address`].
    direct: Vec<Address>,
}

impl Addresses {
    /// Parses `RLNODE_ADDR`. If that is unset or empty, returns the default UDP port on loopback.
    ///
    /// # Errors
    /// Fails if the variable is not a valid list, or if it has a TCP address and
    /// [`Credentials::from_environment`] are unusable.
    pub fn from_environment() -> Result<Self, AddressesError> {
        let Some(text) = environment::text(ADDRESS_VARIABLE) else {
            return Ok(Address::default_udp().into());
        };
        let addresses: Self = text.parse()?;
        match addresses.verify(&Credentials::from_environment()) {
            Ok(()) => Ok(addresses),
            Err(why) => Err(AddressesError::Address(AddressError::of_credentials(text, why))),
        }
    }

    /// Returns the addresses, the preferred one first. It leaves out `tcp://` and `tls://`, which an
    /// [`Address`] cannot hold. `Display` shows the whole list.
    pub fn as_slice(&self) -> &[Address] {
        &self.direct
    }

    pub(crate) fn entries(&self) -> &[ListEntry] {
        &self.entries
    }

    /// Says what makes `credentials` unusable for an address of the list, if anything.
    pub(crate) fn verify(&self, credentials: &Credentials) -> Result<(), String> {
        self.entries.iter().try_for_each(|entry| match entry {
            ListEntry::Direct(_) => Ok(()),
            ListEntry::Tcp(address) => tcp::verify_credentials(credentials, address),
        })
    }

    fn from_entries(entries: Vec<ListEntry>) -> Result<Self, AddressesError> {
        if !(1..=ADDRESSES_MAX).contains(&entries.len()) {
            return Err(AddressesError::Count(entries.len()));
        }
        let direct = entries.iter().filter_map(|entry| match entry {
            ListEntry::Direct(address) => Some(address.clone()),
            ListEntry::Tcp(_) => None,
        });
        Ok(Self { direct: direct.collect(), entries })
    }
}

impl From<Address> for Addresses {
    fn from(address: Address) -> Self {
        Self { entries: vec![ListEntry::Direct(address.clone())], direct: vec![address] }
    }
}

impl TryFrom<Vec<Address>> for Addresses {
    type Error = AddressesError;

    fn try_from(addresses: Vec<Address>) -> Result<Self, AddressesError> {
        Self::from_entries(addresses.into_iter().map(ListEntry::Direct).collect())
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.entries.iter().map(ListEntry::to_string).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Addresses {
    type Err = AddressesError;

    /// Parses addresses that commas separate, such as `/run/rlnode/rlnode.sock, edge-2:7400`.
    fn from_str(text: &str) -> Result<Self, AddressesError> {
        let parsed: Result<Vec<_>, _> = text.split(',').map(|it| it.trim().parse()).collect();
        Self::from_entries(parsed.map_err(AddressesError::Address)?)
    }
}

/// Why the caller's list of addresses is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddressesError {
    /// An entry is not an address, or the environment has unusable credentials for it.
    #[error(transparent)]
    Address(AddressError),
    /// The list has this many entries: none, or more than [`ADDRESSES_MAX`].
    #[error("the list has {0} addresses; give 1 to {ADDRESSES_MAX}")]
    Count(usize),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_its_order_and_ignores_spaces() {
        let list: Addresses = "/run/n.sock , [::1]:7400,edge-2:7400".parse().unwrap();
        let shown: Vec<_> = list.as_slice().iter().map(Address::to_string).collect();
        assert_eq!(shown, ["unix:///run/n.sock", "udp://[::1]:7400", "udp://edge-2:7400"]);
    }

    #[test]
    fn a_list_may_have_tcp_addresses() {
        let list: Addresses = "tcp://[::1]:7400, a:1, tcp://limiter:7400".parse().unwrap();
        assert_eq!(list.to_string(), "tcp://[::1]:7400,udp://a:1,tcp://limiter:7400");
        assert_eq!(list.as_slice(), ["a:1".parse().unwrap()]);
        assert!("tcp://limiter".parse::<Addresses>().is_err());
    }

    #[test]
    fn tls_needs_its_feature() {
        let list = "tls://limiter:7400".parse::<Addresses>();
        if cfg!(feature = "tls") {
            assert_eq!(list.unwrap().to_string(), "tls://limiter:7400");
        } else {
            assert!(list.unwrap_err().to_string().contains("turn on the feature `tls`"));
        }
    }

    #[test]
    fn a_list_is_neither_empty_nor_too_long() {
        let list = |count| vec!["a:1"; count].join(",").parse::<Addresses>();
        assert!(list(ADDRESSES_MAX).is_ok());
        assert_eq!(list(ADDRESSES_MAX + 1), Err(AddressesError::Count(17)));
        assert_eq!(Addresses::try_from(Vec::new()), Err(AddressesError::Count(0)));
    }

    #[test]
    fn an_error_names_the_invalid_entry() {
        let error = "a:1,edge-2".parse::<Addresses>().unwrap_err().to_string();
        assert!(error.starts_with("`edge-2` is not a valid node address"), "{error}");
    }
}
