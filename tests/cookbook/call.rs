//! Parses the `call` column, such as ``5 × `debit POST /chat key=acme plan=pro tokens:1200` ``.

use limiter::{Op, Request};

/// The key of a call without `key=`.
const DEFAULT_KEY: &str = "anyone";

/// The request of a row, and how many times to send it.
#[derive(Debug)]
pub(crate) struct Call<'d> {
    pub(crate) times: u32,
    op: Op,
    endpoint: &'d str,
    key: &'d str,
    attributes: Vec<(&'d str, &'d str)>,
    costs: Vec<(&'d str, u64)>,
}

impl<'d> Call<'d> {
    pub(crate) fn parse(text: &'d str) -> Result<Self, String> {
        let (times, quoted) = match text.split_once(" × ") {
            None => (1, text),
            Some((times, quoted)) => {
                (times.parse().map_err(|_| format!("`{times}` is not a number of calls"))?, quoted)
            }
        };
        let quoted = quoted.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
        let call = quoted.ok_or("put the call in backticks")?;
        let (op, call) = operation(call);
        // An endpoint may contain spaces, so it extends to the first parameter.
        let mut words = call.split(' ').filter(|word| parameter(word).is_some());
        let endpoint = match words.next() {
            None => call,
            Some(first) => {
                // `first` is a slice of `call`, so the address difference is its offset.
                let at = first.as_ptr().addr() - call.as_ptr().addr();
                call[..at].trim_end()
            }
        };
        let mut parsed = Self {
            times,
            op,
            endpoint,
            key: DEFAULT_KEY,
            attributes: Vec::new(),
            costs: Vec::new(),
        };
        for word in call[endpoint.len()..].split_whitespace() {
            match parameter(word) {
                None => return Err(format!("`{word}` is neither `name=value` nor `unit:cost`")),
                Some(Parameter::Attribute("key", key)) => parsed.key = key,
                Some(Parameter::Attribute(name, value)) => parsed.attributes.push((name, value)),
                Some(Parameter::Cost(unit, cost)) => parsed.costs.push((unit, cost)),
            }
        }
        Ok(parsed)
    }

    /// Builds the request, with details enabled so that the decision lists every matching limit.
    pub(crate) fn request(&self) -> Request<'d> {
        let mut request =
            Request::check(self.endpoint.as_bytes(), self.key.as_bytes()).with_op(self.op);
        for (name, value) in &self.attributes {
            request = request.with_attribute(name.as_bytes(), value.as_bytes());
        }
        for (unit, cost) in &self.costs {
            request = request.with_unit_cost(unit.as_bytes(), *cost);
        }
        request.details = true;
        request
    }
}

fn operation(call: &str) -> (Op, &str) {
    let words = [("peek ", Op::Peek), ("debit ", Op::Debit), ("refund ", Op::Refund)];
    let found = words.iter().find_map(|(word, op)| Some((*op, call.strip_prefix(word)?)));
    found.unwrap_or((Op::Check, call))
}

enum Parameter<'d> {
    Attribute(&'d str, &'d str),
    Cost(&'d str, u64),
}

fn parameter(word: &str) -> Option<Parameter<'_>> {
    if let Some((name, value)) = word.split_once('=') {
        return Some(Parameter::Attribute(name, value));
    }
    let (unit, cost) = word.split_once(':')?;
    Some(Parameter::Cost(unit, cost.parse().ok()?))
}

#[test]
fn parses_calls() {
    let text = "3 × `debit POST /chat key=acme ip=2001:db8::1 tokens:12`";
    let call = Call::parse(text).expect("the call is valid");
    assert_eq!((call.times, call.op, call.endpoint), (3, Op::Debit, "POST /chat"));
    assert_eq!((call.key, call.attributes), ("acme", vec![("ip", "2001:db8::1")]));
    assert_eq!(call.costs, [("tokens", 12)]);
    let call = Call::parse("`GET /`").expect("the call is valid");
    assert_eq!(
        (call.times, call.op, call.endpoint, call.key),
        (1, Op::Check, "GET /", DEFAULT_KEY)
    );
    assert!(Call::parse("x × `GET /`").is_err_and(|error| error.contains("`x`")));
}
