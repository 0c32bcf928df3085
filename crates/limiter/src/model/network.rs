//! Networks as text: `192.0.2.7`, `10.0.0.0/8`, `2001:db8::/32`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use super::ip;

/// An IP network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Network {
    /// The address; its bits beyond `prefix` are 0. IPv4-mapped addresses are IPv4.
    pub address: IpAddr,
    /// The prefix length: up to 32 bits for IPv4 and 128 for IPv6.
    pub prefix: u8,
}

impl Network {
    /// Creates the network of the first `prefix` bits of `address`. An IPv4-mapped address becomes
    /// IPv4. Returns `None` if `prefix` is out of range.
    pub fn new(address: IpAddr, prefix: u8) -> Option<Self> {
        let canonical = address.to_canonical();
        let mapped = if canonical == address { 0 } else { 96 };
        let prefix = prefix.checked_sub(mapped)?;
        let address = match canonical {
            IpAddr::V4(v4) if prefix <= 32 => ip::network_v4(v4, prefix).into(),
            IpAddr::V6(v6) if prefix <= 128 => ip::network_v6(v6, prefix).into(),
            IpAddr::V4(_) | IpAddr::V6(_) => return None,
        };
        Some(Self { address, prefix })
    }

    /// Whether `address` belongs to this network. An IPv4-mapped address counts as IPv4.
    pub fn contains(self, address: IpAddr) -> bool {
        Self::new(address.to_canonical(), self.prefix) == Some(self)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = if self.address.is_ipv4() { 32 } else { 128 };
        write!(f, "{}", self.address)?;
        if self.prefix < bits { write!(f, "/{}", self.prefix) } else { Ok(()) }
    }
}

/// Parses an address with an optional prefix length. Host bits must be 0, because `10.1.2.3/8`
/// could mean the host or the network.
impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let (address_text, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };
        let refuse = |why: &str| {
            let shown = text.chars().take(64).collect::<String>();
            InvalidNetwork { shown: shown.escape_debug().to_string(), why: why.into() }
        };
        let address: IpAddr = address_text.parse().map_err(|_| {
            match ip::parse(text.as_bytes()).filter(|_| !text.contains(',')) {
                Some(address) => refuse(&format!("is more than an address; write `{address}`")),
                None => refuse(
                    "is not an address or a network; write `192.0.2.7`, `10.0.0.0/8` or \
                     `2001:db8::/32`",
                ),
            }
        })?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = match prefix {
            None => bits,
            Some(digits) => {
                let is_plain = digits.bytes().all(|it| it.is_ascii_digit());
                let number = digits.parse::<u8>().ok().filter(|it| is_plain && *it <= bits);
                number
                    .ok_or_else(|| refuse(&format!("must have 0 to {bits} bits after the `/`")))?
            }
        };
        let network = Self::new(address, prefix)
            .ok_or_else(|| refuse("is wider than the IPv4 addresses that it maps"))?;
        if network.address != address.to_canonical() {
            return Err(refuse(&format!("has host bits set; write `{network}`")));
        }
        Ok(network)
    }
}

/// A text is no [`Network`]. The message says what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{shown}` {why}")]
pub struct InvalidNetwork {
    shown: String,
    why: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_prints_networks() {
        for (text, shown) in [
            ("192.0.2.7", "192.0.2.7"),
            ("192.0.2.7/32", "192.0.2.7"),
            ("10.0.0.0/8", "10.0.0.0/8"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("2001:DB8::/32", "2001:db8::/32"),
            ("::1", "::1"),
            ("::/0", "::/0"),
            ("::ffff:192.0.2.7", "192.0.2.7"),
            ("::ffff:10.0.0.0/104", "10.0.0.0/8"),
        ] {
            let network: Network = text.parse().expect(text);
            assert_eq!(network.to_string(), shown, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_networks_with_a_hint() {
        for (text, why) in [
            ("", "is not an address"),
            ("10.0.0", "is not an address"),
            ("example.org", "is not an address"),
            ("192.0.2.7, 192.0.2.8", "is not an address"),
            ("[2001:db8::1]:443", "write `2001:db8::1`"),
            ("10.0.0.0/33", "0 to 32 bits"),
            ("10.0.0.0/+8", "0 to 32 bits"),
            ("10.0.0.0/", "0 to 32 bits"),
            ("::/129", "0 to 128 bits"),
            ("10.1.2.3/8", "write `10.0.0.0/8`"),
            ("2001:db8::1/32", "write `2001:db8::/32`"),
            ("::ffff:10.0.0.0/8", "wider than the IPv4 addresses"),
        ] {
            let error = text.parse::<Network>().expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
