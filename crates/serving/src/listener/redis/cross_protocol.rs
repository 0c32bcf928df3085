//! Detects other line-based protocols, to prevent cross-protocol attacks.
//!
//! An inline command is a line of words, like the lines that a browser, a proxy or a misconfigured
//! client may send. The first such line closes the connection, because an attacker may have put
//! commands into the value or body that follows.

use super::command::is_known;

/// The protocol that the line `words` belongs to. `None` means that it may be a Redis command.
pub(super) fn protocol_of(words: &[&[u8]]) -> Option<&'static str> {
    let (name, rest) = words.split_first()?;
    let is_known = is_known(name);
    if is_http(name, rest, is_known) {
        return Some("HTTP");
    }
    let is_one_of =
        |names: &[&str]| names.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
    if is_known {
        None
    } else if is_one_of(&["HELO", "EHLO", "LHLO"]) {
        Some("SMTP")
    } else if is_one_of(&["SET", "ADD", "REPLACE", "APPEND", "PREPEND", "CAS"]) && has_value(rest) {
        Some("memcached")
    } else {
        None
    }
}

/// Whether the line is a request line or a header. An HTTP method may have any name, even that of a
/// command.
fn is_http(name: &[u8], rest: &[&[u8]], is_known: bool) -> bool {
    let is_header = name.contains(&b':');
    let has_version = rest.len() >= 2
        && rest.last().and_then(|word| word.get(..5)).is_some_and(|it| it == b"HTTP/");
    // The version may be missing, for example if a line break was smuggled into the path.
    let is_target =
        |word: &&[u8]| word.starts_with(b"/") || word.windows(3).any(|three| three == b"://");
    is_header || has_version || (!is_known && rest.first().is_some_and(is_target))
}

/// Whether flags, expiry time and length follow the key, as when memcached expects a value next.
fn has_value(rest: &[&[u8]]) -> bool {
    let numbers = rest.get(1..4).unwrap_or_default();
    let is_number = |word: &&[u8]| !word.is_empty() && word.iter().all(u8::is_ascii_digit);
    numbers.len() == 3 && numbers.iter().all(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Option<&'static str> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        protocol_of(&words)
    }

    #[test]
    fn lines_of_other_protocols_are_recognised() {
        for (line, protocol) in [
            ("GET / HTTP/1.1", "HTTP"),
            ("POST /v1/check HTTP/1.0", "HTTP"),
            ("GET /a b c HTTP/1.1", "HTTP"),
            ("PRI * HTTP/2.0", "HTTP"),
            ("CONNECT localhost:6380 HTTP/1.1", "HTTP"),
            ("PROPFIND http://localhost/", "HTTP"),
            ("GET /", "HTTP"),
            ("Host: localhost:6380", "HTTP"),
            ("host:localhost", "HTTP"),
            ("EHLO mail.example.org", "SMTP"),
            ("set session 0 60 27", "memcached"),
            ("cas session 0 60 27 9 noreply", "memcached"),
        ] {
            assert_eq!(of(line), Some(protocol), "{line}");
        }
    }

    #[test]
    fn a_method_may_have_the_name_of_a_command() {
        assert_eq!(of("RL.RESET / HTTP/1.1"), Some("HTTP"));
        assert_eq!(of("PING /a b HTTP/1.1"), Some("HTTP"));
    }

    #[test]
    fn commands_and_typos_are_not_taken_for_another_protocol() {
        for line in [
            "PING",
            "ECHO HTTP/1.1",
            "RL.CHECK /login POST",
            "CL.THROTTLE http://a 1 1 1",
            "NOPE",
            "GET alice",
            "SET alice 5",
            "SET alice 5 EX 60",
            "CONFIG GET maxclients",
        ] {
            assert_eq!(of(line), None, "{line}");
        }
        assert_eq!(protocol_of(&[]), None);
    }
}
