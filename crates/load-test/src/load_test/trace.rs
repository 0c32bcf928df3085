//! Turns the calls of a trace into checks.

use std::io;
use std::net::IpAddr;

use lab::compare::trace::{CallKind, SortedCalls, TraceCall};
use limiter::Limit;
use limiter::internals::{DEFAULT_UNIT, caller_network};

use super::identity::Identity;
use super::limits::Call;
use crate::clock::NS_PER_S;

/// Limits count the addresses of such a network as one caller by default.
const CALLER_PREFIX: u8 = 64;

/// Reads the calls of the first `length_ns`, played `speed` times as fast, but no more than
/// `count_max`. Their times then count from the first.
pub(super) fn read(
    trace: &mut SortedCalls,
    length_ns: u64,
    speed: u64,
    count_max: usize,
) -> io::Result<Vec<(u64, TraceCall)>> {
    let mut calls = Vec::new();
    while calls.len() < count_max
        && let Some(call) = trace.next_call()?
    {
        // An ambiguous target has no single endpoint for a check.
        if matches!(call.kind, CallKind::Forwarded(Some(_))) {
            continue;
        }
        let first_ns = calls.first().map_or(call.unix_ns, |(_, it): &(_, TraceCall)| it.unix_ns);
        if (call.unix_ns - first_ns) / speed >= length_ns {
            break;
        }
        calls.push((call.unix_ns - first_ns, call));
    }
    // An access log has only whole seconds, but the calls of a second did not come at once.
    let step_ns =
        if calls.iter().all(|(_, it)| it.unix_ns.is_multiple_of(NS_PER_S)) { NS_PER_S } else { 0 };
    for same in calls.chunk_by_mut(|a, b| a.1.unix_ns == b.1.unix_ns) {
        let count = same.len() as u64;
        for (position, (at_ns, _)) in (0..).zip(same) {
            *at_ns = (*at_ns + step_ns * position / count) / speed;
        }
    }
    Ok(calls)
}

/// The call as it was logged, or else with values of `identity` for its key, its address, its
/// credentials and all else by which `limits` count. One real caller always gets the same ones.
pub(super) fn to_call(logged: &TraceCall, limits: &[Limit], identity: Option<Identity>) -> Call {
    let text = |bytes: &[u8]| {
        String::from_utf8(bytes.to_vec()).unwrap_or_else(|_| bytes.escape_ascii().to_string())
    };
    let (mut key, mut address) = (text(&logged.key), text(&logged.address));
    if let Some(identity) = identity {
        let network = |it: IpAddr| caller_network(it, CALLER_PREFIX).0.to_string();
        let network = address.parse().map_or(address, network);
        key = identity.value("key", number_of(&key));
        address = identity.value("ip", number_of(&network));
    }
    let mut attributes =
        Vec::from_iter((!logged.address.is_empty()).then(|| ("ip".into(), address)));
    for attribute in logged.attributes() {
        let name = &attribute.name;
        let mut value = text(attribute.first());
        if let Some(identity) = identity
            && (attribute.is_secret
                || limits.iter().any(|it| it.key().contains(&format!("{{{name}}}"))))
        {
            value = identity.value(name, number_of(&value));
        }
        attributes.push((name.clone(), value));
    }
    Call {
        endpoint: text(&logged.endpoint),
        key,
        attributes,
        cost: (logged.cost != 1).then(|| (DEFAULT_UNIT.into(), logged.cost)),
    }
}

/// A hash that is the same on every host.
fn number_of(text: &str) -> u64 {
    text.bytes().fold(0, |hash, byte| rng::mix(hash ^ u64::from(byte)).wrapping_add(1))
}

#[cfg(test)]
mod tests {
    use lab::compare::trace::CallValue;

    use super::*;
    use crate::load_test::limits::Limits;

    #[test]
    fn running_nodes_get_no_real_tenant_and_no_credential() {
        let limits =
            Limits::parse("limit = [{ name = 'a', key = '{tenant}', rate = '1/s' }]").unwrap();
        let value = |name: &str| CallValue {
            name: name.into(),
            readings: vec![b"real".to_vec()],
            is_secret: name == "session",
            ..CallValue::default()
        };
        let values = ["plan", "session", "tenant"].map(value).into();
        let logged = TraceCall { values, ..TraceCall::default() };
        let real = |identity| -> Vec<_> {
            let attributes = to_call(&logged, limits.limits(), identity).attributes;
            attributes.iter().map(|it| it.1 == "real").collect()
        };
        assert_eq!(real(None), [true, true, true]);
        assert_eq!(real(Some(Identity(1))), [true, false, false]);
    }
}
