//! Parses the common and combined access log formats of nginx, Apache and others.
//!
//! The parser ignores any fields after these:
//! `192.0.2.1 - alice [01/Dec/2026:00:00:00 +0000] "GET /a?b HTTP/1.1" 200 5 "referer" "agent"`

use super::{Call, endpoint_of, moment};

/// The fields that can serve as the key.
const KEYS: &str = "`address`, `user` and `agent`";
/// The error for a line in another format.
pub(super) const NOT_ONE: &str = "not an access log line";

/// Parses one line, taking the key from the field named `key`.
pub(super) fn call(text: &str, key: Option<&str>) -> Result<Call, String> {
    let (who, rest) = text.split_once(" [").ok_or(NOT_ONE)?;
    let (time, rest) = rest.split_once("] \"").ok_or(NOT_ONE)?;
    let unix_ns = moment::parse_log(time).ok_or("its time is not in the common log format")?;
    let (request, rest) = quoted(rest).ok_or(NOT_ONE)?;
    let mut words = who.split(' ');
    let address = words.next().expect("a split is never empty");
    // Apache can be configured to write the virtual host before the address.
    let is_address = |word: &str| word.parse::<std::net::IpAddr>().is_ok();
    let second = who.split(' ').nth(1).filter(|word| is_address(word) && !is_address(address));
    let address = second.unwrap_or(address);
    let field = match key {
        None | Some("address") => address,
        Some("user") => who.rsplit(' ').next().expect("a split is never empty"),
        Some("agent") => agent(rest).unwrap_or_default(),
        Some(other) => {
            return Err(format!("an access log has no field `{other}`; it has {KEYS}"));
        }
    };
    if field.is_empty() || field == "-" {
        return Err(format!("it has no {}", key.unwrap_or("address")));
    }
    Ok(Call {
        unix_ns,
        key: field.as_bytes().to_vec(),
        endpoint: endpoint_of(request).into_bytes(),
        cost: 1,
        address: address.as_bytes().to_vec(),
    })
}

/// Splits `text` at the first unescaped quote.
fn quoted(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (place, byte) in text.bytes().enumerate() {
        match byte {
            b'"' if !is_escaped => return Some((text.get(..place)?, text.get(place + 1..)?)),
            b'\\' => is_escaped = !is_escaped,
            _ => is_escaped = false,
        }
    }
    None
}

/// Returns the user agent: the second quoted field after the status and size.
fn agent(rest: &str) -> Option<&str> {
    let (_, rest) = rest.split_once('"')?;
    let (_, rest) = quoted(rest)?;
    let (_, rest) = rest.split_once('"')?;
    Some(quoted(rest)?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str = "2001:db8::1 - alice [01/Dec/2026:00:00:00 +0000] \"POST /a\\\"b?c HTTP/1.1\" \
                        200 612 \"https://x/\" \"curl \\\"8\\\"\" 0.003";

    #[test]
    fn the_key_is_the_address_unless_said_otherwise() {
        let key = |key| call(LINE, key).map(|call| String::from_utf8(call.key).expect("text"));
        assert_eq!(key(None), Ok("2001:db8::1".into()));
        assert_eq!(key(Some("user")), Ok("alice".into()));
        assert_eq!(key(Some("agent")), Ok("curl \\\"8\\\"".into()));
        assert!(key(Some("cookie")).expect_err("none").contains("`user`"));
        let read = call(LINE, Some("user")).expect("a call");
        assert_eq!(read.endpoint, b"POST /a%5C%22b");
        assert_eq!((read.address.as_slice(), read.cost), (&b"2001:db8::1"[..], 1));
    }

    #[test]
    fn what_has_no_user_has_no_key() {
        let line = "192.0.2.1 - - [01/Dec/2026:00:00:00 +0000] \"-\" 408 0";
        assert_eq!(call(line, Some("user")), Err("it has no user".into()));
        let read = call(line, None).expect("a call");
        assert_eq!((read.key.as_slice(), read.endpoint.len()), (&b"192.0.2.1"[..], 0));
    }

    #[test]
    fn a_virtual_host_before_the_address_is_passed_over() {
        let line = "www.example.org:80 192.0.2.1 - - [01/Dec/2026:00:00:00 +0000] \"GET / HTTP/1.1\" 200 1";
        assert_eq!(call(line, None).expect("a call").key, b"192.0.2.1");
        let named = "client.example.org - - [01/Dec/2026:00:00:00 +0000] \"GET / HTTP/1.1\" 200 1";
        assert_eq!(call(named, None).expect("a call").key, b"client.example.org");
    }

    #[test]
    fn anything_else_is_no_such_line() {
        for line in ["", "a b c", "1,alice", "x [y] \"z\"", "x [01/Dec/2026:00:00:00 +0000] \"GET"]
        {
            assert!(call(line, None).is_err(), "{line}");
        }
    }
}
