//! The id of the latest reservation, for which `{id}` stands in the entries that follow.

use serde_json::Value;

/// An id as its 32 hexadecimal digits.
#[derive(Debug, Default)]
pub(crate) struct Issued(String);

impl Issued {
    /// Remembers the id in `answer`, if it has one. Each protocol has it in another place.
    pub(crate) fn note(&mut self, answer: &Value) {
        match answer {
            Value::String(text) if is_id(text) => self.0.clone_from(text),
            Value::Array(list) => list.iter().for_each(|it| self.note(it)),
            Value::Object(fields) => fields.values().for_each(|it| self.note(it)),
            _ => {}
        }
    }

    /// The same for a text that may be JSON.
    pub(crate) fn note_text(&mut self, answer: &str) {
        self.note(&serde_json::from_str(answer).unwrap_or_default());
    }

    pub(crate) fn fill_in(&self, text: &str) -> String {
        text.replace("{id}", &self.0)
    }
}

pub(crate) fn is_id(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
