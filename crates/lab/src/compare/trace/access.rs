//! Parses the common and combined access log formats of nginx, Apache and others.
//!
//! The parser ignores any fields after these:
//! `192.0.2.1 - alice [01/Dec/2026:00:00:00 +0000] "GET /a?b HTTP/1.1" 200 5 "referer" "agent"`

use super::{TraceCall, endpoint_of, timestamp};

/// The fields that can serve as the key.
const KEYS: &str = "`address`, `user` and `agent`";
/// The error for a line in another format.
pub(super) const WRONG_FORMAT: &str = "not an access log line";

/// Parses one line, taking the key from the field named `key`.
pub(super) fn call(text: &str, key: Option<&str>) -> Result<TraceCall, String> {
    let (prefix, rest) = text.split_once(" [").ok_or(WRONG_FORMAT)?;
    let (time, rest) = rest.split_once("] \"").ok_or(WRONG_FORMAT)?;
    let unix_ns = timestamp::parse_log(time).ok_or("its time is not in the common log format")?;
    let (request, rest) = quoted(rest).ok_or(WRONG_FORMAT)?;
    let mut words = prefix.split(' ');
    let address = words.next().expect("a split is never empty");
    // Apache can be configured to write the virtual host before the address.
    let is_address = |word: &str| word.parse::<std::net::IpAddr>().is_ok();
    let second = prefix.split(' ').nth(1).filter(|word| is_address(word) && !is_address(address));
    let address = second.unwrap_or(address);
    let field = match key {
        None | Some("address") => address,
        Some("user") => prefix.rsplit(' ').next().expect("a split is never empty"),
        Some("agent") => agent(rest).unwrap_or_default(),
        Some(other) => {
            return Err(format!("an access log has no field `{other}`; it has {KEYS}"));
        }
    };
    if field.is_empty() || field == "-" {
        return Err(format!("it has no {}", key.unwrap_or("address")));
    }
    Ok(TraceCall {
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
    for (index, byte) in text.bytes().enumerate() {
        match byte {
            b'"' if !is_escaped => return Some((text.get(..index)?, text.get(index + 1..)?)),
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

    const LINE: &str = "2001:db8::1 - alice [01/Dec/2026:00:00:00 +0000] \"POST /a\\\"b?c \
                        HTTP/1.1\" 200 612 \"https://x/\" \"curl \\\"8\\\"\" 0.003";

    #[test]
    fn the_key_defaults_to_the_address() {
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
    fn rejects_a_line_without_the_key_field() {
        let line = "192.0.2.1 - - [01/Dec/2026:00:00:00 +0000] \"-\" 408 0";
        assert_eq!(call(line, Some("user")), Err("it has no user".into()));
        let read = call(line, None).expect("a call");
        assert_eq!((read.key.as_slice(), read.endpoint.len()), (&b"192.0.2.1"[..], 0));
    }

    #[test]
    fn a_virtual_host_before_the_address_is_passed_over() {
        let line = "www.example.org:80 192.0.2.1 - - [01/Dec/2026:00:00:00 +0000] \"GET / \
                    HTTP/1.1\" 200 1";
        assert_eq!(call(line, None).expect("a call").key, b"192.0.2.1");
        let named = "client.example.org - - [01/Dec/2026:00:00:00 +0000] \"GET / HTTP/1.1\" 200 1";
        assert_eq!(call(named, None).expect("a call").key, b"client.example.org");
    }

    #[test]
    fn rejects_other_formats() {
        for line in ["", "a b c", "1,alice", "x [y] \"z\"", "x [01/Dec/2026:00:00:00 +0000] \"GET"]
        {
            assert!(call(line, None).is_err(), "{line}");
        }
    }
}
