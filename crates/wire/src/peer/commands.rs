//! The frame that replicates operator commands: bans, and overrides of single buckets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use limiter::internals::{
    CommandEffect, CommandTarget, DigestKey, KeyParameters, OPERATION_KEY_BYTES_MAX,
    OPERATION_NS_MAX, OperatorCommand, unknown_variant,
};
use limiter::{Network, Subject};

use super::PEER_HEADER_BYTES;
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed};
use crate::cursor::ByteReader;
use crate::varint;

/// An upper bound on the size of an entry: the longest key plus all other fields.
const ENTRY_BYTES_MAX: usize = OPERATION_KEY_BYTES_MAX + 96;

const BAN_KEY: u8 = 1;
const BAN_NETWORK: u8 = 2;
const OVERRIDE: u8 = 3;
/// Only a saved list has this entry, as its first.
const DIGEST_KEY: u8 = 4;
const DIGEST_KEY_ENTRY_BYTES: u16 = 2 + 1 + 16;

const ENDED: u8 = 0;
const ACTIVE: u8 = 1;

const DENY: u8 = 0;
const UNLIMITED: u8 = 1;
const LEVEL: u8 = 2;
const COUNT: u8 = 3;

/// Appends a frame with as many of `commands` as fit, and returns their count.
///
/// Keys must not exceed [`OPERATION_KEY_BYTES_MAX`] bytes. The limiter abbreviates longer keys.
pub fn write_commands(out: &mut Vec<u8>, commands: &[OperatorCommand]) -> usize {
    write(out, commands, None)
}

/// Like [`write_commands`], for the storage or a new process. If a ban has only a digest of its key,
/// the frame also has `digest_key`, with which a reader that has another secret can apply it.
pub fn write_saved_commands(
    out: &mut Vec<u8>,
    commands: &[OperatorCommand],
    digest_key: DigestKey,
) -> usize {
    let is_needed = commands.iter().any(|it| it.target.needs_digest_key());
    write(out, commands, is_needed.then_some(digest_key))
}

/// Returns the key that [`write_saved_commands`] has put in `frame`, if any.
pub fn read_digest_key(frame: &[u8]) -> Option<DigestKey> {
    let mut cursor = ByteReader::new(frame.get(PEER_HEADER_BYTES..)?);
    let _count = cursor.u16()?;
    let mut entry = cursor.sized()?;
    if entry.u8()? != DIGEST_KEY {
        return None;
    }
    entry.bytes(size_of::<DigestKey>())?.try_into().ok()
}

fn write(out: &mut Vec<u8>, commands: &[OperatorCommand], digest_key: Option<DigestKey>) -> usize {
    let mut frame = PeerFrameWriter::new(out, FrameType::Commands);
    let count_at = frame.out().len();
    frame.out().extend_from_slice(&[0, 0]);
    let mut entries: u16 = 0;
    if let Some(digest_key) = digest_key {
        frame.out().extend_from_slice(&DIGEST_KEY_ENTRY_BYTES.to_le_bytes());
        frame.out().push(DIGEST_KEY);
        frame.out().extend_from_slice(&digest_key);
        entries += 1;
    }
    for command in commands {
        // The entry's length prefix takes two more bytes.
        if frame.remaining() < ENTRY_BYTES_MAX + 2 || entries == u16::MAX {
            break;
        }
        let start = frame.out().len();
        frame.out().extend_from_slice(&[0, 0]);
        append(frame.out(), command);
        let length =
            u16::try_from(frame.out().len() - start).expect("the limiter abbreviates long keys");
        frame.out()[start..][..2].copy_from_slice(&length.to_le_bytes());
        entries += 1;
    }
    frame.out()[count_at..][..2].copy_from_slice(&entries.to_le_bytes());
    frame.finish();
    usize::from(entries) - usize::from(digest_key.is_some())
}

#[deny(clippy::wildcard_enum_match_arm)]
fn append(out: &mut Vec<u8>, command: &OperatorCommand) {
    match &command.target {
        CommandTarget::Ban(Subject::Key(key)) => {
            out.push(BAN_KEY);
            append_key(out, key);
        }
        CommandTarget::Ban(Subject::Network(network)) => {
            out.extend_from_slice(&[BAN_NETWORK, network.prefix]);
            match network.address {
                IpAddr::V4(v4) => out.extend_from_slice(&v4.to_ipv6_mapped().octets()),
                IpAddr::V6(v6) => out.extend_from_slice(&v6.octets()),
            }
            out.push(if network.address.is_ipv4() { 4 } else { 6 });
        }
        CommandTarget::Override { rule, hash } => {
            out.push(OVERRIDE);
            out.extend_from_slice(&rule.to_le_bytes());
            out.extend_from_slice(&hash.to_le_bytes());
        }
        _ => unknown_variant(),
    }
    varint::append(out, command.version);
    let Some(effect) = &command.effect else { return out.push(ENDED) };
    out.push(ACTIVE);
    varint::append(out, effect.for_ns.unwrap_or(0));
    let Some((key, parameters)) = &effect.parameters else { return };
    append_key(out, key);
    match parameters {
        KeyParameters::Deny => out.push(DENY),
        KeyParameters::Unlimited => out.push(UNLIMITED),
        KeyParameters::Level { count, period_ns, burst } => {
            out.push(LEVEL);
            [count, period_ns, burst].into_iter().for_each(|number| varint::append(out, *number));
        }
        KeyParameters::Count { limit, period_ns } => {
            out.push(COUNT);
            varint::append(out, *limit);
            varint::append(out, period_ns.unwrap_or(0));
        }
        KeyParameters::Calendar { limit, span } => {
            out.push(COUNT);
            varint::append(out, *limit);
            out.extend([0, *span]);
        }
    }
}

fn append_key(out: &mut Vec<u8>, key: &[u8]) {
    varint::append(out, key.len() as u64);
    out.extend_from_slice(key);
}

/// Decodes the commands. Skips entries of unknown kinds, and trailing fields of known ones.
pub(super) fn read(payload: &[u8]) -> Result<Vec<OperatorCommand>, PayloadError> {
    let mut cursor = ByteReader::new(payload);
    let count = cursor.u16().ok_or(PayloadError::Malformed)?;
    let mut commands = Vec::new();
    for _ in 0..count {
        let mut entry = cursor.sized().ok_or(PayloadError::Malformed)?;
        if let Some(target) = read_target(&mut entry)? {
            commands.push(read_command(target, &mut entry)?);
        }
    }
    ensure_consumed(&cursor)?;
    Ok(commands)
}

fn read_target(entry: &mut ByteReader<'_>) -> Result<Option<CommandTarget>, PayloadError> {
    Ok(Some(match entry.u8().ok_or(PayloadError::Malformed)? {
        BAN_KEY => CommandTarget::Ban(Subject::Key(read_key(entry)?)),
        BAN_NETWORK => CommandTarget::Ban(Subject::Network(read_network(entry)?)),
        OVERRIDE => {
            let (rule, hash) = (entry.u64(), entry.u64());
            let (rule, hash) = rule.zip(hash).ok_or(PayloadError::Malformed)?;
            CommandTarget::Override { rule, hash }
        }
        _ => return Ok(None),
    }))
}

fn read_key(entry: &mut ByteReader<'_>) -> Result<Vec<u8>, PayloadError> {
    let length = number(entry)?;
    let length = usize::try_from(length).ok();
    let length = length.filter(|it| (1..=OPERATION_KEY_BYTES_MAX).contains(it));
    let key = entry.bytes(length.ok_or(PayloadError::Bound)?);
    key.map(<[u8]>::to_vec).ok_or(PayloadError::Malformed)
}

fn read_network(entry: &mut ByteReader<'_>) -> Result<Network, PayloadError> {
    let prefix = entry.u8().ok_or(PayloadError::Malformed)?;
    let octets = entry.bytes(16).and_then(|bytes| <[u8; 16]>::try_from(bytes).ok());
    let v6 = Ipv6Addr::from(octets.ok_or(PayloadError::Malformed)?);
    let address = match entry.u8().ok_or(PayloadError::Malformed)? {
        4 => {
            v6.to_ipv4_mapped().map(|v4: Ipv4Addr| IpAddr::V4(v4)).ok_or(PayloadError::Malformed)?
        }
        6 if v6.to_ipv4_mapped().is_none() => IpAddr::V6(v6),
        _ => return Err(PayloadError::Malformed),
    };
    let network = Network::new(address, prefix).ok_or(PayloadError::Bound)?;
    if network.address == address { Ok(network) } else { Err(PayloadError::Malformed) }
}

fn read_command(
    target: CommandTarget,
    entry: &mut ByteReader<'_>,
) -> Result<OperatorCommand, PayloadError> {
    let version = number(entry)?;
    let effect = match entry.u8().ok_or(PayloadError::Malformed)? {
        ENDED => None,
        ACTIVE => {
            let for_ns = number(entry)?;
            if for_ns > OPERATION_NS_MAX {
                return Err(PayloadError::Bound);
            }
            let parameters = match target {
                CommandTarget::Ban(_) => None,
                CommandTarget::Override { .. } => Some((read_key(entry)?, read_parameters(entry)?)),
            };
            Some(CommandEffect { for_ns: (for_ns > 0).then_some(for_ns), parameters })
        }
        _ => return Err(PayloadError::Malformed),
    };
    Ok(OperatorCommand { target, version, effect })
}

fn read_parameters(entry: &mut ByteReader<'_>) -> Result<KeyParameters, PayloadError> {
    Ok(match entry.u8().ok_or(PayloadError::Malformed)? {
        DENY => KeyParameters::Deny,
        UNLIMITED => KeyParameters::Unlimited,
        LEVEL => {
            let (count, period_ns, burst) = (number(entry)?, number(entry)?, number(entry)?);
            KeyParameters::Level { count, period_ns, burst }
        }
        COUNT => {
            let (limit, period_ns) = (number(entry)?, number(entry)?);
            match entry.u8() {
                Some(span) if period_ns == 0 => KeyParameters::Calendar { limit, span },
                _ => {
                    KeyParameters::Count { limit, period_ns: (period_ns > 0).then_some(period_ns) }
                }
            }
        }
        _ => return Err(PayloadError::Malformed),
    })
}

fn number(entry: &mut ByteReader<'_>) -> Result<u64, PayloadError> {
    varint::read(entry).ok_or(PayloadError::Malformed)
}
