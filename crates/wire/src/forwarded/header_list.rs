//! The headers that a node reads, which are the only ones that a middleware needs to send.

use std::hash::{DefaultHasher, Hasher};

use super::proxies::FORWARDED_FOR;
use super::source::{COOKIE, resembles};
use super::{METHOD_HEADERS, RequestReader, Source};

/// The names of headers. Each stands for all spellings that an application may take for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderList {
    id: u32,
    names: Vec<String>,
    /// The names as an answer has them.
    text: String,
}

impl HeaderList {
    /// The headers that `reader` reads.
    pub fn of(reader: &RequestReader) -> Self {
        let mut names = Vec::from(METHOD_HEADERS.map(str::to_owned));
        names.push(FORWARDED_FOR.to_owned());
        for (_, source) in reader.sources() {
            let name = match source {
                Source::Header(name) => name.replace(['_', '.'], "-"),
                Source::Cookie(_) => COOKIE.to_owned(),
                Source::Parameter(_) | Source::Query | Source::Gateway => continue,
            };
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let text = names.join("\n");
        // Nodes with equal files must agree on the id, because a client may ask any of them.
        let mut hasher = DefaultHasher::new();
        hasher.write(text.as_bytes());
        let id = u32::try_from(hasher.finish() >> 32).expect("32 bits are left").max(1);
        Self { id, names, text }
    }

    /// The list that an answer has.
    pub fn from_answer(id: u32, text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text).into_owned();
        Self { id, names: text.split('\n').map(str::to_owned).collect(), text }
    }

    /// Tells this list from others. It is never 0.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The names, with a line feed between any two.
    pub fn as_bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Whether the node reads the header `name`.
    pub fn contains(&self, name: &[u8]) -> bool {
        self.names.iter().any(|wanted| resembles(name, wanted))
    }
}

impl Default for HeaderList {
    fn default() -> Self {
        Self::of(&RequestReader::default())
    }
}
