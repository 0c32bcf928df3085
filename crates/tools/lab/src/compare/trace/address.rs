//! Extracts the client's address from the forms in which logs write it.

use std::net::IpAddr;

pub(super) fn is_address(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok()
}

/// Returns the first address of a forwarding list, without port or brackets. A single address is
/// a list of one.
pub(super) fn client_in(list: &str) -> Option<&str> {
    let first = list.split(',').next()?.trim();
    if is_address(first) {
        return Some(first);
    }
    let host = without_port(first).unwrap_or(first).trim_matches(['[', ']']);
    is_address(host).then_some(host)
}

/// Removes the port from `host:port`. HAProxy writes IPv6 addresses like this too.
pub(super) fn without_port(text: &str) -> Option<&str> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().is_ok().then_some(host)
}
