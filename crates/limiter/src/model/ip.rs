//! Address keys: one form for every spelling of an address, and one key per counted network.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use smallvec::SmallVec;

/// The attribute that contains the caller's address.
pub(crate) const ATTRIBUTE: &str = "ip";

/// Middleware writes this before an address that a local proxy has forwarded. Nobody has
/// named that proxy as trusted, so the address selects a bucket and meets bans, but matches no rule.
pub const UNIX_PEER_PREFIX: &str = "unix:";

/// The form in which an address is hashed and compared: a tag, then its octets or the unparsable
/// text. Typical host names fit without an allocation.
pub(crate) type Normalised = SmallVec<[u8; 64]>;

const TAG_OPAQUE: u8 = 0;
const TAG_V4: u8 = 4;
const TAG_V6: u8 = 6;

/// The leading bits of an address that form its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Prefixes {
    pub(crate) v4: u8,
    pub(crate) v6: u8,
}

/// Maps an address to the network that it counts in. Other text stays unchanged. The tag separates the three cases.
///
/// Only the last element of a list counts, even if it is not an address, because a client can forge
/// the others.
pub(crate) fn normalise(text: &[u8], prefixes: Prefixes) -> Normalised {
    let mut out = Normalised::new();
    match parse(text).map(|address| caller_network(address, prefixes.v6).0) {
        Some(IpAddr::V4(v4)) if prefixes.v4 < 32 => {
            // Without the length, a reload would give a /16 the usage and blocks of its first /24.
            let [a, b, c, d] = network_v4(v4, prefixes.v4).octets();
            out.extend_from_slice(&[TAG_V4, a, b, c, d, prefixes.v4]);
        }
        Some(IpAddr::V4(v4)) => {
            out.push(TAG_V4);
            out.extend_from_slice(&v4.octets());
        }
        Some(IpAddr::V6(v6)) => {
            out.push(TAG_V6);
            out.extend_from_slice(&v6.octets());
        }
        None => {
            out.push(TAG_OPAQUE);
            out.extend_from_slice(opaque(text));
        }
    }
    out
}

/// Like [`normalise`] for a bare IPv4 address, which most callers have, and several times faster.
#[inline]
pub(crate) fn normalise_dotted(mut text: &[u8]) -> Option<[u8; 5]> {
    let mut out = [TAG_V4; 5];
    for (index, octet) in out[1..].iter_mut().enumerate() {
        if index > 0 {
            text = text.strip_prefix(b".")?;
        }
        let digit = |byte: &u8| u16::from(byte - b'0');
        let (value, rest) = match text {
            [a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', rest @ ..] => {
                (100 * digit(a) + 10 * digit(b) + digit(c), rest)
            }
            [a @ b'1'..=b'9', b @ b'0'..=b'9', rest @ ..] => (10 * digit(a) + digit(b), rest),
            [a @ b'0'..=b'9', rest @ ..] => (digit(a), rest),
            _ => return None,
        };
        *octet = u8::try_from(value).ok()?;
        text = rest;
    }
    text.is_empty().then_some(out)
}

/// Like [`normalise`], but readable: `192.0.2.7` or `2001:db8::/64`.
pub(crate) fn to_text(text: &[u8], prefixes: Prefixes) -> Cow<'_, [u8]> {
    match parse(text).map(|address| caller_network(address, prefixes.v6)) {
        Some((IpAddr::V4(v4), _)) if prefixes.v4 < 32 => {
            format!("{}/{}", network_v4(v4, prefixes.v4), prefixes.v4).into_bytes().into()
        }
        Some((address @ IpAddr::V4(_), _) | (address, 128)) => {
            address.to_string().into_bytes().into()
        }
        Some((network, prefix)) => format!("{network}/{prefix}").into_bytes().into(),
        None => opaque(text).into(),
    }
}

fn opaque(text: &[u8]) -> &[u8] {
    if text.contains(&b',') { last_element(text) } else { text }
}

/// Returns the addresses of the caller that has `address`, as a network and its prefix length.
///
/// That is an IPv6 network of `ipv6_prefix` bits, unless the address stands for an IPv4 one. A
/// translator gives all its callers addresses of one network (RFC 6052, RFC 8215).
pub fn caller_network(address: IpAddr, ipv6_prefix: u8) -> (IpAddr, u8) {
    let IpAddr::V6(v6) = address.to_canonical() else { return (address.to_canonical(), 32) };
    match (v6.segments(), v6.octets()) {
        ([0x64, 0xff9b, 0, 0, 0, 0, ..], [.., a, b, c, d]) => ([a, b, c, d].into(), 32),
        // Each network chooses where these have the IPv4 address.
        ([0x64, 0xff9b, 1, ..], _) => (address, 128),
        _ => (network_v6(v6, ipv6_prefix).into(), ipv6_prefix),
    }
}

/// Whether [`normalise`] found no address in the text.
pub(crate) fn is_opaque(value: &Normalised) -> bool {
    matches!(value.as_slice(), [TAG_OPAQUE, text @ ..] if parse_unix_peer(text).is_none())
}

/// Parses what follows [`UNIX_PEER_PREFIX`]. Of an IPv6 network, it returns the first address.
#[cold]
pub(crate) fn parse_unix_peer(text: &[u8]) -> Option<IpAddr> {
    let network = text.strip_prefix(UNIX_PEER_PREFIX.as_bytes())?;
    parse_plain(network.split(|byte| *byte == b'/').next()?)
}

/// Parses an address into canonical form. It accepts the ports, brackets, quotes and zones that
/// proxies add. In a list it takes the last element, which the nearest proxy wrote and a client
/// cannot forge.
#[inline]
pub(crate) fn parse(text: &[u8]) -> Option<IpAddr> {
    parse_plain(text).or_else(|| parse_forwarded(text)).map(|address| address.to_canonical())
}

/// Parses the value of `X-Forwarded-For` or `Forwarded` from the right, so that the entry of the
/// nearest proxy comes first. An entry that is not an address yields `None`.
pub fn forwarded_addresses(list: &[u8]) -> impl Iterator<Item = Option<IpAddr>> {
    parts(list, b',').filter(|element| !element.is_empty()).map(parse)
}

/// Parses a bare address.
pub(crate) fn parse_plain(text: &[u8]) -> Option<IpAddr> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cold]
fn parse_forwarded(text: &[u8]) -> Option<IpAddr> {
    // Earlier elements come from the client, and may be invalid UTF-8.
    let last = std::str::from_utf8(forwarded_for(last_element(text))).ok()?;
    let unquoted = last.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(last);
    // Java writes `host/address`, and the host may be empty.
    let address = unquoted.strip_prefix('/').unwrap_or(unquoted);
    if let Some(bracketed) = address.strip_prefix('[') {
        let (address, after) = bracketed.split_once(']')?;
        let is_valid = after.is_empty() || after.strip_prefix(':').is_some_and(is_port);
        return parse_zoned(address).filter(|_| is_valid);
    }
    // The end of an unbracketed IPv6 address can look like a port, so try the whole text first.
    parse_zoned(address).or_else(|| {
        let (address, port) = address.rsplit_once(':')?;
        parse_zoned(address).filter(|_| is_port(port))
    })
}

/// Parses an address, and ignores the zone of an IPv6 address.
fn parse_zoned(text: &str) -> Option<IpAddr> {
    match text.split_once('%') {
        None => text.parse().ok(),
        Some((_, "")) => None,
        Some((address, _zone)) => address.parse().ok().map(IpAddr::V6),
    }
}

/// The `for` value of a `Forwarded` element (RFC 7239), such as `for=192.0.2.7;proto=http`. Any
/// other element is returned unchanged.
fn forwarded_for(element: &[u8]) -> &[u8] {
    let sender = parts(element, b';').find_map(|pair| {
        let (name, value) = pair.split_at_checked(4)?;
        name.eq_ignore_ascii_case(b"for=").then_some(value)
    });
    sender.unwrap_or(element)
}

/// The last non-empty element of `list`, trimmed.
fn last_element(list: &[u8]) -> &[u8] {
    parts(list, b',').find(|element| !element.is_empty()).unwrap_or_default()
}

/// Splits `text` from the right and trims the parts. It ignores separators in quotes, where a proxy
/// puts client input such as the host name.
fn parts(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let mut is_quoted = false;
        let at = text.iter().enumerate().rposition(|(at, byte)| {
            is_quoted ^= *byte == b'"' && !text[..at].ends_with(b"\\");
            *byte == separator && !is_quoted
        });
        rest = at.map(|at| &text[..at]);
        Some(at.map_or(text, |at| &text[at + 1..]).trim_ascii())
    })
}

fn is_port(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u16>().is_ok()
}

pub(super) fn network_v4(address: Ipv4Addr, prefix: u8) -> Ipv4Addr {
    Ipv4Addr::from_bits(address.to_bits() & !u32::MAX.unbounded_shr(prefix.into()))
}

pub(super) fn network_v6(address: Ipv6Addr, prefix: u8) -> Ipv6Addr {
    Ipv6Addr::from_bits(address.to_bits() & !u128::MAX.unbounded_shr(prefix.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalise(text: &[u8], v6: u8) -> Normalised {
        super::normalise(text, Prefixes { v4: 32, v6 })
    }

    /// Peers and stored files identify a bucket by the hash of these bytes.
    #[test]
    fn the_form_of_an_ipv4_network_is_frozen() {
        let form = super::normalise(b"192.0.2.200", Prefixes { v4: 25, v6: 64 });
        assert_eq!(form[..], [4, 192, 0, 2, 128, 25]);
    }

    fn same(a: &str, b: &str) -> bool {
        let normalise = |text: &str| normalise(text.as_bytes(), 64);
        normalise(a) == normalise(b)
    }

    proptest::proptest! {
        #[test]
        fn the_quick_way_takes_exactly_the_bare_ipv4_addresses(
            text in "([12]?[0-9]{1,2}[.]){3}[0-9]{1,3}[.: 0]?|[0-9.]{0,16}"
        ) {
            let is_bare = text.parse::<Ipv4Addr>().is_ok();
            let expected = is_bare.then(|| normalise(text.as_bytes(), 64).to_vec());
            assert_eq!(normalise_dotted(text.as_bytes()).map(Vec::from), expected);
        }
    }

    #[test]
    fn one_ipv6_network_is_one_key() {
        assert!(same("2001:db8:1:2::1", "2001:db8:1:2:ffff::9"));
        assert!(!same("2001:db8:1:2::1", "2001:db8:1:3::1"));
        assert!(same("2001:db8:1:2::192.0.2.1", "2001:db8:1:2::1"));
        assert!(same("2001:DB8:1:2:0::1", "2001:db8:1:2::1"));
    }

    #[test]
    fn an_ipv4_mapped_address_is_the_ipv4_address() {
        assert!(same("::ffff:192.0.2.1", "::ffff:c000:201"));
        assert!(same("::ffff:192.0.2.1", "192.0.2.1"));
        assert!(!same("::ffff:192.0.2.1", "::ffff:192.0.2.2"));
    }

    #[test]
    fn the_prefix_may_be_the_whole_address_or_nothing() {
        let at = |text: &str, prefix| normalise(text.as_bytes(), prefix);
        assert_ne!(at("2001:db8::1", 128), at("2001:db8::2", 128));
        assert_eq!(at("2001:db8::1", 127), at("2001:db8::", 127));
        assert_eq!(at("2001:db8::1", 0), at("fe80::1", 0));
    }

    #[test]
    fn parses_the_address_formats_of_proxies() {
        for (text, address) in [
            ("192.0.2.7:1234", "192.0.2.7"),
            ("[192.0.2.7]", "192.0.2.7"),
            (" 192.0.2.7\t", "192.0.2.7"),
            ("\"192.0.2.7:1234\"", "192.0.2.7"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("[2001:db8::1]:443", "2001:db8::1"),
            ("\"[2001:db8::1]:443\"", "2001:db8::1"),
            ("[::ffff:192.0.2.7]:443", "192.0.2.7"),
            ("fe80::1%eth0", "fe80::1"),
            ("[fe80::1%25eth0]:443", "fe80::1"),
            ("198.51.100.1, 203.0.113.2, 192.0.2.7", "192.0.2.7"),
            ("198.51.100.1,[2001:db8::1]:443", "2001:db8::1"),
            ("unknown, 192.0.2.7, ,", "192.0.2.7"),
            ("2001:db8::1:51234", "2001:db8::1"),
            ("2001:db8:7:7:1:2:3:4:443", "2001:db8:7:7:1:2:3:4"),
            ("2001:db8::1:443", "2001:db8::1:443"),
            ("::ffff:192.0.2.7:51234", "192.0.2.7"),
            ("fe80::1%eth0:51234", "fe80::1"),
            ("/192.0.2.7:1234", "192.0.2.7"),
            ("/192.0.2.7", "192.0.2.7"),
            ("/[2001:db8::1]:443", "2001:db8::1"),
            ("/2001:db8:0:0:0:0:0:1:51234", "2001:db8::1"),
            ("for=192.0.2.7", "192.0.2.7"),
            ("For=192.0.2.7:47011;proto=http;by=198.51.100.1", "192.0.2.7"),
            ("proto=https; for=\"[2001:db8::1]:47011\"", "2001:db8::1"),
            ("for=198.51.100.1, for=192.0.2.7;proto=http", "192.0.2.7"),
        ] {
            assert_eq!(parse(text.as_bytes()), address.parse().ok(), "{text}");
        }
        assert_eq!(parse(b"\xff, 192.0.2.7"), parse(b"192.0.2.7"));
        assert_eq!(parse(&[&b"x, ".repeat(9_000)[..], b"192.0.2.7"].concat()), parse(b"192.0.2.7"));
    }

    #[test]
    fn only_the_last_element_of_a_list_selects_the_bucket() {
        assert!(same("1, unknown", "2, unknown") && same("3,unknown", "unknown"));
        assert!(!same("1, unknown", "1, hidden"));
        assert!(same(" , ,", ","));
    }

    #[test]
    fn a_quoted_host_name_cannot_forge_an_address() {
        for host in ["a,for=198.51.100.1", "a;for=198.51.100.1", r#"a\",for=198.51.100.1;b=\""#] {
            for text in
                [format!("for=192.0.2.7;host=\"{host}\""), format!("host=\"{host}\";for=192.0.2.7")]
            {
                assert_eq!(parse(text.as_bytes()), parse(b"192.0.2.7"), "{text}");
            }
        }
    }

    #[test]
    fn other_text_stays_opaque() {
        for text in [
            "",
            " ",
            "1.2.3",
            "localhost",
            "localhost:80",
            "1.2.3.4:",
            "1.2.3.4:+80",
            "1.2.3.4:65536",
            "1.2.3.4:http",
            "1.2.3.4%eth0",
            "fe80::1%",
            "[::1",
            "[::1]80",
            "::1]:80",
            "\"::1",
            "10.0.0.0/8",
            "//192.0.2.7",
            "1.2.3.4:5:6",
            "2001:db8::1:65536",
            "for=_hidden;by=192.0.2.7",
            "for=",
            &"n".repeat(300),
        ] {
            let normalised = normalise(text.as_bytes(), 64);
            assert!(is_opaque(&normalised), "{text}");
            assert_eq!(&normalised[1..], text.as_bytes());
        }
        assert_eq!(normalise(&[0xff, 0xfe], 64)[..], [TAG_OPAQUE, 0xff, 0xfe]);
        // Text that equals a normalised address must not collide with it.
        assert_ne!(normalise(&[TAG_V4, 192, 0, 2, 7], 64), normalise(b"192.0.2.7", 64));
    }
}
