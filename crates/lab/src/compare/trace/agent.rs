//! Restores the user agents that CloudFront and IIS encode, so that words match as in a node.

use super::fields::is_same_name;

/// Whether those programs write a user agent under this name.
pub(super) fn is_encoded(name: &str) -> bool {
    is_same_name(name, "cs(User-Agent)") || is_same_name(name, "cs-user-agent")
}

/// Decodes an agent of a log that has spaces between its cells, and therefore `+` within them.
pub(super) fn decode_pluses(agent: &str) -> String {
    // Crawlers write ` +http://…` themselves.
    let parts: Vec<_> = agent.split("++").map(|part| part.replace('+', " ")).collect();
    decode_escapes(&parts.join(" +"))
}

/// Decodes `%20` and other escapes. CloudFront's older logs escape twice, as in `%2520`.
pub(super) fn decode_escapes(agent: &str) -> String {
    // An agent with a space is decoded. Its escapes are its own, as in `My%20App/1 CFNetwork/2`.
    if agent.contains(' ') {
        return agent.into();
    }
    let once = unescaped(agent);
    if once.contains(' ') { once } else { unescaped(&once) }
}

fn unescaped(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_decoded_until_the_agent_has_its_spaces() {
        for (logged, sent) in [
            ("Tide%20Bot/2%20(+http://a.test)", "Tide Bot/2 (+http://a.test)"),
            ("Tide%2520Bot/2%2520%255Bde%255D", "Tide Bot/2 [de]"),
            ("My%2520App/1%20Net/2", "My%20App/1 Net/2"),
            ("My%20App/1 Net/2", "My%20App/1 Net/2"),
            ("B%C3%B6t%20%E4", "Böt \u{fffd}"),
            ("100%/%+1%2", "100%/%+1%2"),
        ] {
            assert_eq!(decode_escapes(logged), sent);
        }
    }

    #[test]
    fn a_plus_is_a_space_unless_it_follows_one() {
        assert_eq!(
            decode_pluses("Tide+Bot/2+(a;++http://a.test)"),
            "Tide Bot/2 (a; +http://a.test)"
        );
        assert_eq!(decode_pluses("Tide%20Bot"), "Tide Bot");
    }
}
