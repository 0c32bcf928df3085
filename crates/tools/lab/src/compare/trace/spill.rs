//! Encodes calls for the temporary file of the sort. Only the process that wrote it reads it.

use std::io::{self, Read, Write};

use limiter::forwarded::Ambiguity;

use super::{CallKind, CallValue, TraceCall};

/// A call's kind is written as its index here.
pub(super) const KINDS: [CallKind; 4] = [
    CallKind::Check,
    CallKind::Forwarded(None),
    CallKind::Forwarded(Some(Ambiguity::Path)),
    CallKind::Forwarded(Some(Ambiguity::Target)),
];

pub(super) fn write_call(output: &mut impl Write, call: &TraceCall) -> io::Result<()> {
    output.write_all(&call.unix_ns.to_le_bytes())?;
    output.write_all(&call.cost.to_le_bytes())?;
    let kind = (0..).zip(KINDS).find(|(_, kind)| *kind == call.kind);
    output.write_all(&[kind.expect("only the target of a logged request can be ambiguous").0])?;
    for text in [&call.key, &call.endpoint, &call.address] {
        write_text(output, text)?;
    }
    write_len(output, call.values.len())?;
    for value in &call.values {
        output.write_all(&[value.may_differ, value.is_secret].map(u8::from))?;
        write_text(output, value.name.as_bytes())?;
        write_len(output, value.readings.len())?;
        value.readings.iter().try_for_each(|text| write_text(output, text))?;
    }
    write_len(output, call.numbers.len())?;
    for (name, number) in &call.numbers {
        write_text(output, name.as_bytes())?;
        output.write_all(&number.to_le_bytes())?;
    }
    Ok(())
}

fn write_text(output: &mut impl Write, text: &[u8]) -> io::Result<()> {
    write_len(output, text.len())?;
    output.write_all(text)
}

fn write_len(output: &mut impl Write, len: usize) -> io::Result<()> {
    output.write_all(&u32::try_from(len).expect("a call comes from a bounded line").to_le_bytes())
}

pub(super) fn read_call(input: &mut impl Read) -> io::Result<TraceCall> {
    Ok(TraceCall {
        unix_ns: read_number(input)?,
        cost: read_number(input)?,
        kind: KINDS[usize::from(u8::from_le_bytes(read_bytes(input)?))],
        key: read_text(input)?,
        endpoint: read_text(input)?,
        address: read_text(input)?,
        values: read_list(input, read_value)?,
        numbers: read_list(input, |input| Ok((read_name(input)?, read_number(input)?)))?,
    })
}

fn read_value(input: &mut impl Read) -> io::Result<CallValue> {
    let [may_differ, is_secret] = read_bytes(input)?.map(|byte| byte != 0);
    let name = read_name(input)?;
    Ok(CallValue { name, readings: read_list(input, read_text)?, may_differ, is_secret })
}

fn read_list<R: Read, T>(
    input: &mut R,
    read_item: impl Fn(&mut R) -> io::Result<T>,
) -> io::Result<Vec<T>> {
    (0..read_len(input)?).map(|_| read_item(input)).collect()
}

fn read_name(input: &mut impl Read) -> io::Result<String> {
    String::from_utf8(read_text(input)?).map_err(io::Error::other)
}

fn read_text(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut text = vec![0; read_len(input)?];
    input.read_exact(&mut text).map(|()| text)
}

fn read_len(input: &mut impl Read) -> io::Result<usize> {
    Ok(u32::from_le_bytes(read_bytes(input)?) as usize)
}

fn read_number(input: &mut impl Read) -> io::Result<u64> {
    read_bytes(input).map(u64::from_le_bytes)
}

fn read_bytes<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}
