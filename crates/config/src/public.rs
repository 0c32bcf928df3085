//! Errors and warnings as the log and non-operators get them: without the values of the file.
//!
//! Every message has its values in backticks, so nothing here judges whether a value looks secret.

use std::collections::HashSet;

use limiter::{Network, Selector, Subject};

use crate::advice::{is_own_text, is_setting};
use crate::file::Config;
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
        hide_quoted(&text, is_own_text),
        "`rlnode status` shows an operator the values",
    )
}

/// Returns the warnings of `config`. One that quotes a value of a condition or list keeps only
/// names and the program's own words in backticks, because its advice repeats that value in another form.
pub fn warnings(config: &Config) -> Vec<String> {
    if config.warnings.is_empty() {
        return Vec::new();
    }
    let values = QuotedValues::of(config);
    let labels: HashSet<_> =
        config.plan.rules().iter().map(limiter::internals::Rule::label).collect();
    let attributes: HashSet<_> = config.plan.attribute_names().collect();
    let is_name = |it: &str| labels.contains(it) || attributes.contains(it);
    // A value may equal one of our examples.
    let is_public =
        |it: &str| is_name(it) || is_setting(it) || (is_own_text(it) && !values.has(it));
    let to_public = |warning: &String| {
        if hide_quoted(warning, |it| is_name(it) || is_setting(it) || !values.has(it)) == *warning {
            return warning.clone();
        }
        with_hint(warning, hide_quoted(warning, is_public), "`rlnode validate` shows the values")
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

    /// The error once read "instead of one of `***`, `***`; write it like `***`".
    #[test]
    fn an_error_keeps_its_advice() {
        for (lines, advice) in [
            ("[[limit]]\nname = 'm'\nrate = '100/zqx'", "`h`, `d`, `w`; write it like `10/2s`"),
            ("[[limit]]\nname = 'm'\nrate = '9/month'", "`limit = \"1000 per calendar-month\"`"),
            ("algorithm = 'zqx'", "write `token-bucket` or `leaky-bucket`"),
            ("ips = 'zqx'", "write `192.0.2.7`, `10.0.0.0/8` or `2001:db8::/32`"),
        ] {
            let shown = error(&read(lines).expect_err(lines).to_string());
            assert!(shown.contains(advice) && !shown.contains("zqx"), "{shown}");
        }
    }

    #[test]
    fn a_wrong_value_of_any_setting_is_all_that_its_error_hides() {
        let mut hidden_advice = HashSet::new();
        for schema in crate::file::SCHEMAS {
            let table = schema.title().strip_prefix("in ").filter(|it| it.starts_with('['));
            for (name, _) in schema.examples() {
                for value in ["'zqx'", "'7 zqx'", "['zqx']", "-1", "true"] {
                    let setting = format!("{name} = {value}");
                    let lines = match table {
                        None => setting,
                        Some("[[limit]]") if name == "rate" => {
                            format!("[[limit]]\nname = 'm'\n{setting}")
                        }
                        Some("[[limit]]") => setting,
                        Some(table) => format!("{table}\n{setting}"),
                    };
                    let Err(errors) = read(&lines) else { continue };
                    let errors = errors.without_source().to_string();
                    assert!(!error(&errors).contains("zqx"), "{errors}");
                    let quotes = errors.split('`').skip(1).step_by(2);
                    let is_value =
                        |it: &str| it.contains("zqx") || ["a", "l", "m", "-1"].contains(&it);
                    let hidden = quotes.filter(|it| !is_value(it) && !is_own_text(it));
                    hidden_advice.extend(hidden.map(str::to_owned));
                }
            }
        }
        assert!(hidden_advice.is_empty(), "{hidden_advice:?}");
    }

    #[test]
    fn only_the_whole_errors_have_a_token_or_a_key() {
        for (lines, secret) in [
            ("algorithm = 'sk1live2abc3def4ghi5'", "sk1live2abc3def4ghi5"),
            ("keys = ['sesame', 7]", "sesame"),
        ] {
            let errors = read(lines).expect_err(lines);
            assert!(!errors.to_string().contains(secret), "{errors}");
            let whole = errors.whole().to_string();
            assert!(whole.contains(secret) && !whole.contains("***"), "{whole}");
            assert!(!error(&whole).contains(secret), "{whole}");
        }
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
