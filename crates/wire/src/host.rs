//! Normalises the host names that gateways send, so that a caller gets no new bucket by another spelling.

use std::borrow::Cow;

/// The name in a `Host` header or an `:authority`, in lower case and without a port or a final dot.
/// An IPv6 address keeps its brackets. nginx's `$host` has the same form.
pub fn normal_host(authority: &[u8]) -> Cow<'_, [u8]> {
    let position = |byte: u8| authority.iter().position(|it| *it == byte);
    let end = match authority.first() {
        Some(b'[') => position(b']').map(|at| at + 1),
        _ => position(b':'),
    };
    let name = &authority[..end.unwrap_or(authority.len())];
    let name = name.strip_suffix(b".").unwrap_or(name);
    if name.iter().any(u8::is_ascii_uppercase) {
        Cow::Owned(name.to_ascii_lowercase())
    } else {
        Cow::Borrowed(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_host_have_one_form() {
        for (sent, normal) in [
            ("shop.example", "shop.example"),
            ("Shop.EXAMPLE.:8443", "shop.example"),
            ("192.0.2.7:80", "192.0.2.7"),
            ("[2001:DB8::1]:80", "[2001:db8::1]"),
            ("[::1", "[::1"),
            ("", ""),
        ] {
            assert_eq!(normal_host(sent.as_bytes()), normal.as_bytes(), "{sent}");
        }
    }
}
