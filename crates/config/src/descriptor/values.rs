//! Patterns for the value of a descriptor entry: any value, a wildcard pattern, or an exact value.

use std::borrow::Cow;

use wire::path;

/// The longest pattern, in bytes.
pub const VALUES_BYTES_MAX: usize = 1_024;

/// A pattern for the value of a descriptor entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValuePattern {
    /// Matches every value, including the empty one.
    Any,
    /// The literal pieces around the `*` wildcards, at least two. A matching value starts with the
    /// first piece, contains the others in order, and ends with the last.
    Wildcard(Vec<String>),
    /// Matches only this value.
    Exactly(String),
}

impl ValuePattern {
    /// Parses a pattern in which `*` matches any text, including the empty text.
    pub fn parse(text: &str) -> Self {
        if text.contains('*') {
            Self::Wildcard(text.split('*').map(ToOwned::to_owned).collect())
        } else {
            Self::Exactly(text.to_owned())
        }
    }

    /// Whether `value` matches the pattern.
    pub fn matches(&self, value: &[u8]) -> bool {
        match self {
            Self::Any => true,
            Self::Exactly(own) => own.as_bytes() == value,
            Self::Wildcard(pieces) => matches_wildcard(pieces, value),
        }
    }

    /// The specificity of the pattern. A greater rank is more specific.
    pub fn rank(&self) -> (u8, usize) {
        match self {
            Self::Any => (0, 0),
            Self::Wildcard(pieces) => (1, pieces.iter().map(String::len).sum()),
            Self::Exactly(_) => (2, 0),
        }
    }

    /// The text that [`ValuePattern::parse`] turns into this pattern, or `None` for [`ValuePattern::Any`].
    pub fn text(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Any => None,
            Self::Exactly(value) => Some(Cow::Borrowed(value)),
            Self::Wildcard(pieces) => Some(Cow::Owned(pieces.join("*"))),
        }
    }

    /// The pattern as a normalised path. `None` means that it is already normalised or is not a
    /// path.
    pub fn normal_path(&self) -> Option<String> {
        let text = self.text().filter(|text| text.starts_with('/'))?;
        match path::normal(text.as_bytes()) {
            Cow::Owned(normal) => Some(String::from_utf8_lossy(&normal).into_owned()),
            Cow::Borrowed(_) => None,
        }
    }

    /// Whether some value matches both patterns.
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, _) | (_, Self::Any) => true,
            (Self::Exactly(value), values) | (values, Self::Exactly(value)) => {
                values.matches(value.as_bytes())
            }
            // Only the ends must be compatible: a value can contain the middle pieces of one
            // pattern followed by those of the other.
            (Self::Wildcard(own), Self::Wildcard(theirs)) => {
                let (start, _, end) = split_ends(own);
                let (their_start, _, their_end) = split_ends(theirs);
                (start.starts_with(their_start) || their_start.starts_with(start))
                    && (end.ends_with(their_end) || their_end.ends_with(end))
            }
        }
    }

    /// Whether this pattern matches every value that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        match other {
            Self::Any => *self == Self::Any,
            Self::Exactly(value) => self.matches(value.as_bytes()),
            // No piece contains `*`, so only a wildcard of this pattern can match a `*` of the
            // other.
            Self::Wildcard(pieces) => match self {
                Self::Exactly(_) => false,
                _ => self.matches(pieces.join("*").as_bytes()),
            },
        }
    }
}

/// Writes `=pattern`, or nothing for [`ValuePattern::Any`].
impl std::fmt::Display for ValuePattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.text().map_or(Ok(()), |text| write!(f, "={text}"))
    }
}

pub(super) fn split_ends(pieces: &[String]) -> (&str, &[String], &str) {
    let [first, middle @ .., last] = pieces else {
        unreachable!("a wildcard splits a pattern into at least two pieces")
    };
    (first, middle, last)
}

fn matches_wildcard(pieces: &[String], value: &[u8]) -> bool {
    let (first, middle, last) = split_ends(pieces);
    let Some(rest) = value.strip_prefix(first.as_bytes()) else { return false };
    let Some(mut rest) = rest.strip_suffix(last.as_bytes()) else { return false };
    // The leftmost match of each piece leaves the most input for the later pieces.
    for piece in middle.iter().filter(|piece| !piece.is_empty()) {
        let mut places = rest.windows(piece.len());
        let Some(at) = places.position(|place| place == piece.as_bytes()) else { return false };
        rest = &rest[at + piece.len()..];
    }
    true
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A naive matcher that follows the definition of `*`.
    fn model(pattern: &[u8], value: &[u8]) -> bool {
        match pattern {
            [] => value.is_empty(),
            [b'*', rest @ ..] => (0..=value.len()).any(|at| model(rest, &value[at..])),
            [letter, rest @ ..] => value.first() == Some(letter) && model(rest, &value[1..]),
        }
    }

    #[test]
    fn a_star_stands_for_any_text() {
        for (text, takes, refuses) in [
            ("a", &["a"][..], &["", "ab"][..]),
            ("*", &["", "a", "/x/y"], &[]),
            ("/static/*", &["/static/", "/static/a/b"], &["/static", "x/static/a"]),
            ("/users/*/posts", &["/users//posts", "/users/1/2/posts"], &["/users/posts"]),
            ("a*a", &["aa", "aba"], &["a", "ab"]),
            ("*a*b*", &["ab", "xaxbx"], &["ba", "a"]),
        ] {
            let values = ValuePattern::parse(text);
            assert!(takes.iter().all(|value| values.matches(value.as_bytes())), "{text}");
            assert!(!refuses.iter().any(|value| values.matches(value.as_bytes())), "{text}");
        }
    }

    #[test]
    fn paths_have_a_normal_form_and_other_values_none() {
        let normal = |text| ValuePattern::parse(text).normal_path();
        assert_eq!(normal("/x?y=1").as_deref(), Some("/x"));
        assert_eq!(normal("/a//*/%6c").as_deref(), Some("/a/*/l"));
        for text in ["/a/*", "/login", "a//b", "*//b", ""] {
            assert_eq!(normal(text), None, "{text}");
        }
        assert_eq!(ValuePattern::Any.normal_path(), None);
    }

    #[test]
    fn more_letters_are_more_specific() {
        let ranks = ["*", "a*", "a*b", "a"].map(|text| ValuePattern::parse(text).rank());
        assert!(ranks.is_sorted() && ValuePattern::Any.rank() < ranks[0]);
    }

    fn pattern() -> impl Strategy<Value = String> {
        "[ab*]{0,5}"
    }

    proptest! {
        #[test]
        fn matching_agrees_with_the_model(text in pattern(), value in "[ab]{0,6}") {
            prop_assert_eq!(
                ValuePattern::parse(&text).matches(value.as_bytes()),
                model(text.as_bytes(), value.as_bytes())
            );
        }

        #[test]
        fn overlap_and_cover_are_sound(one in pattern(), other in pattern(), value in "[ab]{0,6}") {
            let (first, second) = (ValuePattern::parse(&one), ValuePattern::parse(&other));
            let (by_first, by_second) =
                (first.matches(value.as_bytes()), second.matches(value.as_bytes()));
            prop_assert!(!(by_first && by_second) || first.overlaps(&second));
            prop_assert!(!first.covers(&second) || !by_second || by_first);
            prop_assert_eq!(first.overlaps(&second), second.overlaps(&first));
            prop_assert!(first.covers(&first) && ValuePattern::Any.covers(&first));
        }
    }
}
