//! Errors and warnings as the log and non-operators get them: without the values of the file.
//!
//! Every message has its values in backticks, so nothing here judges whether a value looks secret.

use std::collections::HashSet;

use limiter::{Network, Selector, Subject};

use crate::file::{Config, SCHEMAS};
use crate::syntax::error::quoted;
use crate::table::count::counted_selector;

const HIDDEN: &str = "***";

/// Returns the `error` of a reload or restart without the lines of the file, and with nothing in
/// backticks but the program's own words. The file is invalid, so any other text may be a value.
pub fn error(error: &str) -> String {
    let is_excerpt = |line: &str| {
        line.trim_start_matches(|it: char| it == ' ' || it.is_ascii_digit()).starts_with('|')
    };
    let lines = error.lines().filter(|line| !is_excerpt(line));
    let text = Vec::from_iter(lines).join("\n");
    with_hint(
        &text,
        hide_quoted(&text, is_own_word),
        "`rlnode status` shows an operator the values",
    )
}

/// Returns the warnings of `config`. One that quotes a value of a condition or list keeps only
/// names in backticks, because its advice repeats that value in another form.
pub fn warnings(config: &Config) -> Vec<String> {
    if config.warnings.is_empty() {
        return Vec::new();
    }
    let values = QuotedValues::of(config);
    let labels: HashSet<_> =
        config.plan.rules().iter().map(limiter::internals::Rule::label).collect();
    let attributes: HashSet<_> = config.plan.attribute_names().collect();
    let is_name = |it: &str| labels.contains(it) || attributes.contains(it) || is_own_word(it);
    let to_public = |warning: &String| {
        if hide_quoted(warning, |it| is_name(it) || !values.has(it)) == *warning {
            return warning.clone();
        }
        with_hint(warning, hide_quoted(warning, is_name), "`rlnode validate` shows the values")
    };
    config.warnings.iter().map(to_public).collect()
}

/// Returns `message` with `***` for each text in backticks, unless that `is_public`.
fn hide_quoted(message: &str, is_public: impl Fn(&str) -> bool) -> String {
    let mut shown = String::with_capacity(message.len());
    let mut rest = message;
    while let Some((before, after)) = rest.split_once('`') {
        // A value may have backticks of its own, and a message may have been cut inside of it.
        let ends_quote = |at: &usize| {
            after[at + 1..].chars().next().is_none_or(|next| " \n,;:.?)'".contains(next))
        };
        let end = after.match_indices('`').map(|(at, _)| at).find(ends_quote);
        let (text, tail) = end.map_or((after, ""), |at| (&after[..at], &after[at + 1..]));
        let is_shown = end.is_some() && is_public(text);
        shown.extend([before, "`", if is_shown { text } else { HIDDEN }, "`"]);
        rest = tail;
    }
    shown + rest
}

fn with_hint(original: &str, shown: String, hint: &str) -> String {
    if shown == original { shown } else { format!("{shown} ({hint})") }
}

/// Whether `text` is a command, or the name or the example of a setting.
fn is_own_word(text: &str) -> bool {
    let name = text.trim_matches(['[', ']']);
    let mut settings = SCHEMAS.iter().flat_map(|schema| schema.examples());
    text.starts_with("rlnode ") || settings.any(|(it, example)| it == name || example == text)
}

/// The values that a warning may quote. It gives the position of any other.
struct QuotedValues<'c> {
    /// The endpoints, and the entries of Envoy's descriptors, as a message quotes them.
    paths: HashSet<String>,
    /// In lower case. A warning quotes only the bare name in them.
    hosts: Vec<String>,
    selectors: Vec<&'c Selector>,
    config: &'c Config,
}

impl<'c> QuotedValues<'c> {
    fn of(config: &'c Config) -> Self {
        let mut selectors = Vec::from_iter(config.plan.rules().iter().filter_map(counted_selector));
        for limit in config.plan.limits() {
            selectors.push(limit.selector());
            selectors.extend(limit.overrides().iter().map(|it| &it.selector));
        }
        let mut paths = HashSet::new();
        let mut hosts = Vec::new();
        for selector in &selectors {
            paths.extend(selector.endpoints().map(quoted));
            let exact = selector.exact_attributes().filter(|(name, _)| name == "host");
            hosts.extend(exact.map(|(_, host)| host.to_ascii_lowercase()));
            let patterns = selector.match_lists().remove("host").unwrap_or_default();
            hosts.extend(patterns.iter().map(|it| it.text.to_ascii_lowercase()));
        }
        for (name, values) in config.live.envoy.iter().flat_map(|it| &it.descriptor) {
            paths.extend(values.text().map(|text| quoted(&format!("{name}={text}"))));
        }
        Self { paths, hosts, selectors, config }
    }

    fn has(&self, text: &str) -> bool {
        self.paths.contains(&format!("`{text}`"))
            || self.hosts.iter().any(|host| host.contains(text))
            || text.parse().is_ok_and(|network| self.has_network(network))
    }

    fn has_network(&self, network: Network) -> bool {
        let lists = &self.config.lists;
        lists.allow.iter().chain(&lists.ban).any(|it| *it == Subject::Network(network))
            || self.selectors.iter().flat_map(|it| it.networks()).any(|it| it == network)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigErrors, HostContext, parse};

    fn read(lines: &str) -> Result<Config, ConfigErrors> {
        let host = HostContext { name: "a".into(), environment: Default::default() };
        let file = format!("[[limit]]\nname = 'l'\nrate = '1/s'\n{lines}\n");
        parse(file.as_bytes(), "f.toml".as_ref(), &host)
    }

    #[test]
    fn an_error_keeps_its_place_and_the_names_of_settings() {
        let errors = read("bursts = 'sesame'").expect_err("a typo").to_string();
        let shown = error(&errors);
        let want = "f.toml:4:1: unknown name `***` in [[limit]]; did you mean `burst`? (";
        assert!(errors.contains("sesame") && shown.starts_with(want), "{shown}");
        assert!(!shown.contains("sesame") && error(&shown) == shown, "{shown}");
    }

    #[test]
    fn a_value_with_backticks_or_without_its_end_stays_hidden() {
        assert_eq!(hide_quoted("`a`b`c` is `x`", |it| it == "x"), "`***` is `x`");
        assert_eq!(hide_quoted("has `sesa", |_| true), "has `***`");
    }

    #[test]
    fn a_warning_loses_a_value_and_the_advice_that_repeats_it() {
        for lines in
            ["endpoint = 'GET:/sesame'", "attributes = { host = 'https://Sesame.example' }"]
        {
            let config = read(&format!("{lines}\n[request]")).expect(lines);
            assert!(config.warnings.concat().contains("sesame"), "{:?}", config.warnings);
            let shown = warnings(&config).concat().to_lowercase();
            assert!(shown.contains("`l`") && !shown.contains("sesame"), "{shown}");
        }
    }

    #[test]
    fn a_warning_without_a_value_stays_as_it_is() {
        let config = read("endpoint = '/*'\nkeys = ['sesame*']").expect("a valid file");
        assert!(!config.warnings.is_empty());
        assert_eq!(warnings(&config), config.warnings);
    }
}
