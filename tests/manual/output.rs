//! Compares the output that a page shows with what a command has printed.
//!
//! All words and numbers must be the same, and in the same lines, except that:
//!
//! - a line `...` stands for any lines, and `...` within a line for any part of it;
//! - a page may leave out the last lines;
//! - spaces do not count, because the width of a column depends on its values;
//! - timestamps, ids and hashes may differ;
//! - durations and the figures of a [`Leeway`] may differ as far as it says.

/// What may differ in one session, besides what may differ in all.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leeway {
    /// How far a duration may be from the one shown.
    pub(crate) duration_ms: u64,
    /// Words of the page that stand for any word, such as a process id.
    pub(crate) any: &'static [&'static str],
    /// Figures of the page that may be off by a tenth, because a bucket refills meanwhile.
    pub(crate) about: &'static [&'static str],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    /// A word, a number or a punctuation mark.
    Text(&'a str),
    Duration {
        ms: u64,
    },
    Timestamp,
    Ellipsis,
}

impl Leeway {
    /// For output that does not depend on the time.
    pub(crate) const NONE: Self = Self { duration_ms: 0, any: &[], about: &[] };
    /// For a running node, whose durations count up or down while a busy machine delays the test.
    pub(crate) const LIVE: Self = Self { duration_ms: 30_000, ..Self::NONE };

    pub(crate) fn any(any: &'static [&'static str]) -> Self {
        Self { any, ..Self::LIVE }
    }

    pub(crate) fn about(about: &'static [&'static str]) -> Self {
        Self { about, ..Self::LIVE }
    }

    /// Whether `printed` is what the page has `shown`.
    pub(crate) fn accepts(&self, shown: &str, printed: &str) -> bool {
        let shown: Vec<_> = shown.lines().chain(["..."]).map(tokens).collect();
        let printed: Vec<_> = printed.lines().map(tokens).collect();
        fits(&shown, &printed, &vec![Token::Ellipsis], &|shown, printed| {
            fits(shown, printed, &Token::Ellipsis, &|a, b| self.accepts_token(*a, *b))
        })
    }

    fn accepts_token(&self, shown: Token<'_>, printed: Token<'_>) -> bool {
        match (shown, printed) {
            (Token::Duration { ms: shown }, Token::Duration { ms: printed }) => {
                shown.abs_diff(printed) <= self.duration_ms
            }
            (Token::Text(shown), Token::Text(printed)) => self.accepts_word(shown, printed),
            _ => shown == printed,
        }
    }

    fn accepts_word(&self, shown: &str, printed: &str) -> bool {
        if shown == printed || self.any.contains(&shown) {
            return true;
        }
        // A real id may lack letters by chance, but on a page, that makes it a number.
        let Some(figure) = thousandths(shown) else {
            return is_id(shown) && is_id(printed);
        };
        let is_near = |printed: u64| printed.abs_diff(figure) <= figure / 10;
        self.about.contains(&shown) && thousandths(printed).is_some_and(is_near)
    }
}

/// Whether `items` follow `pattern`, in which `gap` stands for any number of items.
fn fits<T: PartialEq>(
    pattern: &[T],
    items: &[T],
    gap: &T,
    is_same: &impl Fn(&T, &T) -> bool,
) -> bool {
    let Some((first, rest)) = pattern.split_first() else { return items.is_empty() };
    if first == gap {
        return (0..=items.len()).any(|skipped| fits(rest, &items[skipped..], gap, is_same));
    }
    items.first().is_some_and(|item| is_same(first, item)) && fits(rest, &items[1..], gap, is_same)
}

fn tokens(line: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let follows_space = line[..line.len() - rest.len()].ends_with(' ');
        let (token, after) = match rest.strip_prefix('-') {
            // A sign belongs to its number, unlike the hyphen in `edge-2`.
            Some(number) if follows_space && number.starts_with(|it: char| it.is_ascii_digit()) => {
                let (word, after) = rest.split_at(1 + first_word(number).0.len());
                (Token::Text(word), after)
            }
            _ => first_token(rest),
        };
        match (tokens.last_mut(), token) {
            // `14 min 48 s` is one duration, but two columns of a table are further apart.
            (Some(Token::Duration { ms }), Token::Duration { ms: more })
                if !line[..line.len() - rest.len()].ends_with("  ") =>
            {
                *ms += more;
            }
            _ => tokens.push(token),
        }
        rest = after.trim_start();
    }
    tokens
}

/// Splits a text that is not empty into its first token and the rest.
fn first_token(text: &str) -> (Token<'_>, &str) {
    if let Some(rest) = text.strip_prefix("...") {
        return (Token::Ellipsis, rest);
    }
    if let Some(rest) = strip_timestamp(text) {
        return (Token::Timestamp, rest);
    }
    let (word, rest) = first_word(text);
    if let Some((ms, rest)) = duration_ms(word, rest) {
        return (Token::Duration { ms }, rest);
    }
    (Token::Text(word), rest)
}

/// Ids and hashes have 32 or 64 bits.
fn is_id(word: &str) -> bool {
    [8, 16].contains(&word.len()) && word.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Splits off letters and digits with the dots between them, or else one punctuation mark.
fn first_word(text: &str) -> (&str, &str) {
    let end = text.find(|it: char| !it.is_alphanumeric() && it != '.').unwrap_or(text.len());
    let word = text[..end].trim_end_matches('.');
    text.split_at(text.ceil_char_boundary(word.len().max(1)))
}

/// Strips a time such as `2027-01-04 23:31:28` or `2027-01-04T23:32:12.715837`.
fn strip_timestamp(text: &str) -> Option<&str> {
    const SHAPE: &str = "0000-00-00 00:00:00";
    let (start, rest) = text.split_at_checked(SHAPE.len())?;
    let shape = start.replace(|it: char| it.is_ascii_digit(), "0").replace('T', " ");
    (shape == SHAPE).then(|| rest.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.'))
}

/// Reads a number and the unit of time that begins `rest`.
fn duration_ms<'a>(number: &str, rest: &'a str) -> Option<(u64, &'a str)> {
    let (unit, rest) = first_word(rest.strip_prefix(' ')?);
    let unit_ms = match unit {
        "ms" => 1,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        "day" | "days" => 86_400_000,
        _ => return None,
    };
    Some((thousandths(number)? * unit_ms / 1_000, rest))
}

/// Reads a decimal number, to three places.
fn thousandths(number: &str) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    format!("{whole}{fraction:0<3.3}").parse().ok()
}

const PRINTED: &str = "node a: ready, process 5447
  level   100 of 1000, full in 53 min 58.2 s

group 6030a22105a11870 since 2027-01-04 23:31:26 UTC
";

#[test]
fn accepts_what_may_differ() {
    for (shown, leeway) in [
        (PRINTED, Leeway::NONE),
        ("...\nlevel 100 of 1000, full in 54 min", Leeway::LIVE),
        ("node ...: ready, ...", Leeway::NONE),
        ("...\ngroup 45922d6ee7e40d78 since 2031-12-24 01:02:03 UTC", Leeway::NONE),
        ("node a: ready, process 7", Leeway::any(&["7"])),
        ("...\nlevel 95 of 1000, ...", Leeway::about(&["95"])),
    ] {
        assert!(leeway.accepts(shown, PRINTED), "{shown}");
    }
}

#[test]
fn a_sign_belongs_to_its_number() {
    assert!(Leeway::any(&["0.0"]).accepts("edge-2 0.0", "edge-2 -0.001"));
    assert!(!Leeway::NONE.accepts("edge-2 0.001", "edge-2 -0.001"));
}

#[test]
fn finds_every_other_difference() {
    for (shown, leeway) in [
        ("node a: starting, process 5447", Leeway::LIVE),
        ("node a: ready, process 5448", Leeway::LIVE),
        ("node a: ready", Leeway::LIVE),
        ("level 100 of 1000, ...", Leeway::LIVE),
        ("node ...\ngroup ...", Leeway::LIVE),
        ("...\ngroup ...\n...\nnode ...", Leeway::LIVE),
        ("...\nstorage ...", Leeway::LIVE),
        ("...\ngroup 20459520 since ...", Leeway::LIVE),
        ("...\nlevel 100 of 1000, full in 55 min", Leeway::LIVE),
        ("...\nlevel 100 of 1000, full in 54 min", Leeway::NONE),
        ("...\nlevel 90 of 1000, ...", Leeway::about(&["90"])),
        ("node a: ready, thread 7", Leeway::any(&["7"])),
    ] {
        assert!(!leeway.accepts(shown, PRINTED), "{shown}");
    }
}
