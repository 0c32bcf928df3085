//! The templates from which a mapping builds a key, an endpoint or an attribute.

/// Text in which `{name}` stands for the value of an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template(Vec<TemplatePiece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum TemplatePiece {
    Text(String),
    Entry(String),
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// A brace is unmatched, or a placeholder has no name.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut pieces, mut rest) = (Vec::new(), text);
        let refuse = || {
            format!("`{}` has a brace that does not belong to a `{{name}}`", text.escape_debug())
        };
        while let Some(at) = rest.find(['{', '}']) {
            let (before, from) = rest.split_at(at);
            if !before.is_empty() {
                pieces.push(TemplatePiece::Text(before.to_owned()));
            }
            let inner = from.strip_prefix('{').ok_or_else(refuse)?;
            let (name, after) = inner.split_once('}').ok_or_else(refuse)?;
            if name.is_empty() || name.contains('{') {
                return Err(refuse());
            }
            pieces.push(TemplatePiece::Entry(name.to_owned()));
            rest = after;
        }
        if !rest.is_empty() {
            pieces.push(TemplatePiece::Text(rest.to_owned()));
        }
        Ok(Self(pieces))
    }

    /// The names of the entries that the template uses.
    pub fn entries(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|piece| match piece {
            TemplatePiece::Entry(name) => Some(name.as_str()),
            TemplatePiece::Text(_) => None,
        })
    }

    /// Replaces each placeholder with the result of `value_of`.
    pub(super) fn fill<'v>(&self, value_of: impl Fn(&str) -> Option<&'v [u8]>) -> Vec<u8> {
        let mut filled = Vec::new();
        for piece in &self.0 {
            filled.extend_from_slice(match piece {
                TemplatePiece::Text(text) => text.as_bytes(),
                TemplatePiece::Entry(name) => value_of(name).unwrap_or_default(),
            });
        }
        filled
    }
}
