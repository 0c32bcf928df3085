//! Rebuilds from a line the request that its gateway saw, and has the node's reader read it.

use std::borrow::Cow;

use limiter::internals::{Field, KEY_FIELD};
use wire::forwarded::{Pair, RawRequest, Source};
use wire::normal_host;

use super::address::is_address;
use super::fields::{LineFields, RequestLine, parse_count};
use super::wanted::{WantedValue, WantedValues, has_own_option};
use super::{BYTES, CallKind, CallValue, ENDPOINT, IP, NO_KEY, STATUS, TraceCall};

impl WantedValues {
    /// Adds the key and the attributes that the node would read in `line` to its `call`.
    pub(super) fn add_texts(
        &self,
        call: &mut TraceCall,
        line: &LineFields<'_>,
        request: RequestLine<'_>,
    ) {
        if !self.is_forwarded && self.texts.keys().all(|name| has_own_option(name)) {
            return;
        }
        let has_spellings = self.is_forwarded && !request.method.is_empty();
        let mut added: Vec<Pair<'_>> = Vec::new();
        added.extend((!has_spellings).then_some((ENDPOINT.as_bytes(), &call.endpoint[..])));
        // Under another source, the call's key is the caller's text, which the reader must decode.
        if matches!(self.reader.key, None | Some(Source::Gateway)) {
            added.extend(gateway_key(call).map(|key| (KEY_FIELD.as_bytes(), key)));
        }
        let target = with_query(request.target, line);
        let headers = self.headers(line);
        let raw = RawRequest {
            method: request.method.as_bytes(),
            target: target.as_bytes(),
            address: &call.address,
            headers: &headers,
            added: &added,
            ..RawRequest::default()
        };
        let readings = self.reader.read(&raw);
        let ambiguity = readings.ambiguity;
        // The call has its address, and a plain check also its key.
        let is_new = |it: &&Field<'_>| it.name != IP && (self.is_forwarded || it.name != KEY_FIELD);
        let mut values: Vec<_> =
            readings.fields().filter(is_new).filter_map(|it| self.value(it, line)).collect();
        if has_spellings {
            let readings = readings.endpoints.to_vec();
            values.push(CallValue { name: ENDPOINT.into(), readings, ..CallValue::default() });
        }
        drop(readings);
        call.values = values;
        if self.is_forwarded {
            call.kind = CallKind::Forwarded(ambiguity);
            call.key = call.text(KEY_FIELD).or(call.text(IP)).unwrap_or(NO_KEY.as_bytes()).into();
        }
    }

    /// Adds the response and the costs in other units. Fails with the reason if one is no number.
    pub(super) fn add_numbers(
        &self,
        call: &mut TraceCall,
        line: &LineFields<'_>,
    ) -> Result<(), String> {
        for (name, wanted) in &self.numbers {
            let Some(text) = line.all(&wanted.fields).next() else { continue };
            let number = match name.as_str() {
                // Nobody knows what the application would have answered.
                STATUS | BYTES if matches!(line.first(["rlnode"]), Some((_, "denied"))) => None,
                // Gateways write 0 or -1 if they have sent no response.
                STATUS => parse_count(name, text).ok().filter(|it| (100..1_000).contains(it)),
                _ => Some(parse_count(name, text)?),
            };
            call.numbers.extend(number.map(|number| (name.clone(), number)));
        }
        Ok(())
    }

    /// The lines of the headers that the node reads under this file.
    fn headers<'a>(&'a self, line: &'a LineFields<'_>) -> Vec<Pair<'a>> {
        let named = self.reader.sources().filter_map(|(name, source)| match source {
            Source::Header(header) => Some((header.as_str(), &self.texts.get(name)?.fields)),
            _ => None,
        });
        let mut headers: Vec<Pair<'a>> = Vec::new();
        let methods = self.method_fields.iter().map(|(header, fields)| (*header, fields));
        for (header, fields) in named.chain(methods).chain([("cookie", &self.cookie_fields)]) {
            // Several values may come from one header.
            if headers.iter().all(|(name, _)| *name != header.as_bytes()) {
                headers.extend(line.all(fields).map(|it| (header.as_bytes(), it.as_bytes())));
            }
        }
        headers
    }

    /// What the node has `read`, or else what the line has in a field of its own.
    fn value(&self, read: &Field<'_>, line: &LineFields<'_>) -> Option<CallValue> {
        let wanted = self.texts.get(read.name)?;
        let source = self.reader.sources().find(|(name, _)| *name == read.name).map(|it| it.1);
        let has_seen_fields = match source {
            Some(source) => matches!(source, Source::Header(_)),
            None => read.name == KEY_FIELD,
        };
        let is_overruled = wanted.is_named && !has_seen_fields;
        let readings = if is_overruled || read.values().all(<[u8]>::is_empty) {
            vec![own_field(read.name, wanted, line)?]
        } else {
            read.values().map(Vec::from).collect()
        };
        Some(CallValue {
            name: read.name.into(),
            readings,
            may_differ: read.may_differ,
            is_secret: source.is_some_and(Source::is_secret),
        })
    }
}

/// The key that the gateway has added. Without one, the node derives a key from the address.
fn gateway_key(call: &TraceCall) -> Option<&[u8]> {
    let is_the_address =
        call.key == call.address && str::from_utf8(&call.key).is_ok_and(is_address);
    call.text(KEY_FIELD).filter(|_| !is_the_address)
}

fn own_field(name: &str, wanted: &WantedValue, line: &LineFields<'_>) -> Option<Vec<u8>> {
    let value = line.all(&wanted.fields).next().or(wanted.default.as_deref())?.as_bytes();
    Some(if name == "host" { normal_host(value).into() } else { value.into() })
}

/// Some logs have the query in a field of its own.
fn with_query<'t>(target: &'t str, line: &LineFields<'_>) -> Cow<'t, str> {
    match line.first(["args", "query_string", "cs-uri-query"]) {
        Some((_, query)) if !target.is_empty() && !target.contains('?') => {
            format!("{target}?{}", query.trim_start_matches('?')).into()
        }
        _ => target.into(),
    }
}
