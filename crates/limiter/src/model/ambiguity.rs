//! Why a forwarded request cannot be counted reliably, and whether that refuses it.

use super::request::{ATTRIBUTES_MAX, COSTS_MAX};

/// What keeps a limit from knowing the bucket or the cost of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Ambiguity {
    /// Servers can read the path in too many ways to try them all, as they do with `..`.
    #[error(
        "the path is ambiguous; leave out the segment `..`, and needless dots, delimiters and escapes"
    )]
    Path,
    /// No honest client sends such a target, and servers disagree even on where its parts end.
    #[error("the path is ambiguous; begin it with `/`, and leave out `#`, `%00` and `..;`")]
    Target,
    /// The gateway has added a cost that is no whole number, or too many costs.
    #[error("a request may have {COSTS_MAX} costs, each a whole number")]
    Cost,
    /// A limit would count by a field for which the caller has sent different values.
    #[error("the request has two different keys; send one")]
    TwoKeys,
    /// The caller has repeated values too often.
    #[error("the request repeats a header, cookie or parameter too often")]
    TooManyValues,
    /// The gateway has added more of the limits' attributes than a check can have.
    #[error(
        "the request has more than {ATTRIBUTES_MAX} attributes, with `ip` and `host`; let \
         the gateway add fewer"
    )]
    TooManyAttributes,
}

impl Ambiguity {
    /// All variants, in the order of their discriminants.
    pub const ALL: [Self; 6] = [
        Self::Path,
        Self::Target,
        Self::Cost,
        Self::TwoKeys,
        Self::TooManyValues,
        Self::TooManyAttributes,
    ];

    /// Names what the request has, for operators. [`std::fmt::Display`] speaks to the caller.
    pub fn summary(self) -> &'static str {
        match self {
            Self::Path => "`..` or the like in the path",
            Self::Target => "a malformed target",
            Self::Cost => "an invalid cost",
            Self::TwoKeys => "two different keys",
            Self::TooManyValues => "too many repeated values",
            Self::TooManyAttributes => "too many attributes",
        }
    }
}

/// An ambiguity on which a rule depends. Of two objections, the greater one prevails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Objection {
    /// The request will be refused once the shadow limits are enforced.
    Shadow(Ambiguity),
    /// The request is refused, and counts in no limit.
    Enforced(Ambiguity),
}

impl Objection {
    pub(crate) fn new(ambiguity: Ambiguity, is_shadow: bool) -> Self {
        if is_shadow { Self::Shadow(ambiguity) } else { Self::Enforced(ambiguity) }
    }

    /// Returns the cause.
    pub fn ambiguity(self) -> Ambiguity {
        let (Self::Shadow(ambiguity) | Self::Enforced(ambiguity)) = self;
        ambiguity
    }

    /// Returns whether the request goes on to its limits.
    pub fn is_shadow(self) -> bool {
        matches!(self, Self::Shadow(_))
    }
}
