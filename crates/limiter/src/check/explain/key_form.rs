//! Turns the keys that an operator lists into requests, also if a limit's key has several parts.

use crate::model::ip::{self, Prefixes};
use crate::model::{ATTRIBUTES_MAX, KEY_FIELD, Request};

const ENDPOINT_FIELD: &str = "endpoint";
const IP_FIELD: &str = "ip";

/// A key template such as `{org}:{class}`, as its placeholders and the text around them.
#[derive(Debug)]
pub struct KeyForm {
    /// The text before the first placeholder.
    prefix: String,
    /// The name of each placeholder, and the text that follows it.
    fields: Vec<(String, String)>,
    /// The networks by which `{ip}` counts.
    networks: Prefixes,
}

/// Why a listed key selects no bucket. The caller is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyMisfit {
    /// It has too many parts, too few, or other text between them.
    #[error("does not have the parts")]
    Parts,
    /// A part contains the text that separates two of them.
    #[error("can be divided in several ways into the parts")]
    Ambiguous,
}

impl KeyForm {
    /// `template` must be valid.
    pub(super) fn new(template: &str, networks: Prefixes) -> Self {
        let mut pieces = template.split('{');
        let prefix = pieces.next().expect("a text has a first piece").to_owned();
        let fields = pieces.map(|it| it.split_once('}').expect("the braces are balanced"));
        let fields = fields.map(|(name, text)| (name.into(), text.into())).collect();
        Self { prefix, fields, networks }
    }

    /// Divides a `key` such as `acme:read` into the values of the placeholders.
    ///
    /// # Errors
    /// Fails unless there is exactly one way.
    pub fn split<'k>(&self, key: &'k str) -> Result<Vec<&'k str>, KeyMisfit> {
        let rest = key.strip_prefix(&self.prefix).ok_or(KeyMisfit::Parts)?;
        let Some(((_, suffix), inner)) = self.fields.split_last() else {
            return rest.is_empty().then(Vec::new).ok_or(KeyMisfit::Parts);
        };
        let text = rest.strip_suffix(suffix).ok_or(KeyMisfit::Parts)?;
        // Every division lies between the one that cuts as early as it can, and the one that cuts as late.
        let (mut earliest, mut rest) = (Vec::new(), text);
        for (_, separator) in inner {
            let (value, after) = rest.split_once(separator).ok_or(KeyMisfit::Parts)?;
            earliest.push(value);
            rest = after;
        }
        earliest.push(rest);
        let mut rest = text;
        for ((_, separator), early) in inner.iter().zip(&earliest[1..]).rev() {
            let (before, late) = rest.rsplit_once(separator).expect("there is a division");
            if late != *early {
                return Err(KeyMisfit::Ambiguous);
            }
            rest = before;
        }
        Ok(earliest)
    }

    /// The inverse of [`Self::split`].
    pub fn join(&self, values: &[&[u8]]) -> Vec<u8> {
        let parts = values.iter().zip(&self.fields);
        let parts = parts.flat_map(|(value, (_, text))| [*value, text.as_bytes()]);
        std::iter::once(self.prefix.as_bytes()).chain(parts).flatten().copied().collect()
    }

    /// The request that has these `values`, in the order of the placeholders.
    ///
    /// # Errors
    /// Fails unless there is one value for each.
    pub fn to_request<'a>(&'a self, values: &[&'a [u8]]) -> Result<Request<'a>, KeyMisfit> {
        if values.len() != self.fields.len() {
            return Err(KeyMisfit::Parts);
        }
        let mut request = Request::check(b"", b"");
        for ((name, _), &value) in self.fields.iter().zip(values) {
            match name.as_str() {
                KEY_FIELD => request.key = value,
                ENDPOINT_FIELD => request.endpoint = value,
                _ if request.attributes.len() == ATTRIBUTES_MAX => return Err(KeyMisfit::Parts),
                IP_FIELD => request.attributes.push((name.as_bytes(), self.address_in(value))),
                name => request.attributes.push((name.as_bytes(), value)),
            }
        }
        Ok(request)
    }

    /// The first address of `value`, if that is a network as reports print it, such as `2001:db8::/64`.
    fn address_in<'v>(&self, value: &'v [u8]) -> &'v [u8] {
        let address = value.split(|byte| *byte == b'/').next().unwrap_or(value);
        if *ip::to_text(address, self.networks) == *value { address } else { value }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NETWORKS: Prefixes = Prefixes { v4: 24, v6: 64 };

    #[test]
    fn a_network_of_the_limits_size_stands_for_its_addresses() {
        let form = KeyForm::new("{ip}", NETWORKS);
        for (key, address) in [
            ("2001:db8::/64", "2001:db8::"),
            ("192.0.2.0/24", "192.0.2.0"),
            ("2001:db8::1", "2001:db8::1"),
            ("2001:db8::/48", "2001:db8::/48"),
            ("junk/64", "junk/64"),
        ] {
            let request = form.to_request(&[key.as_bytes()]).unwrap();
            assert_eq!(request.attribute("ip"), Some(address.as_bytes()), "{key}");
        }
    }

    #[test]
    fn a_key_is_divided_only_if_there_is_one_way() {
        let split = |template, key| KeyForm::new(template, NETWORKS).split(key);
        assert_eq!(split("{key}", "a:b"), Ok(vec!["a:b"]));
        assert_eq!(split("{org}:{class}", "acme:read"), Ok(vec!["acme", "read"]));
        assert_eq!(split("o/{a}:{b}/{c}!", "o/x/y:z/w:v!"), Ok(vec!["x/y", "z", "w:v"]));
        assert_eq!(split("*", "*"), Ok(vec![]));
        assert_eq!(split("{ip}:{key}", "2001:db8::1:ann"), Err(KeyMisfit::Ambiguous));
        assert_eq!(split("{a}{b}", "xy"), Err(KeyMisfit::Ambiguous));
        for (template, key) in [("{a}:{b}", "acme"), ("o/{a}", "p/x"), ("{a}!", "x"), ("*", "*x")] {
            assert_eq!(split(template, key), Err(KeyMisfit::Parts), "{template}");
        }
    }

    #[test]
    fn the_values_make_a_request_and_the_key_again() {
        let form = KeyForm::new("<{org}:{key} {endpoint}>", NETWORKS);
        let values: [&[u8]; 3] = [b"acme", b"ann", b"/a"];
        let request = form.to_request(&values).unwrap();
        assert_eq!(request.attribute("org"), Some(values[0]));
        assert_eq!([request.key, request.endpoint], values[1..]);
        assert_eq!(form.join(&values), b"<acme:ann /a>");
        assert_eq!(form.to_request(&values[1..]).err(), Some(KeyMisfit::Parts));
    }
}
