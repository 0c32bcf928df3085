//! The bincode encoding of control messages.
//!
//! bincode is no longer maintained, so only this file uses it. The test vectors pin the format for
//! any replacement. Each struct here defines a message's layout: its fields in order, with
//! bincode's variable-length integers. Decoding borrows strings and checks all bounds before it
//! copies them. It skips trailing bytes, where later versions may add fields.

use bincode::config::{self, Config};
use bincode::de::BorrowDecoder;
use bincode::de::read::Reader;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{BorrowDecode, Encode};
use limiter::internals::MEMBERS_MAX;

use super::control::{
    Cursor, Hello, HelloAnswer, HelloOrigin, LimitParameters, RefusalReason, RefusedFrame,
};
use super::error::{PayloadError, PeerWriteError};
use super::frame::{FrameType, PeerFrameWriter};
use super::{LIMITS_MAX, PEER_FRAME_BYTES_MAX, PEER_NAME_BYTES_MAX, REFUSED_TEXT_BYTES_MAX};

/// Little-endian, variable-length integers, limited to the size of the largest frame.
fn configuration() -> impl Config {
    config::standard().with_limit::<PEER_FRAME_BYTES_MAX>()
}

/// Reads a message from the front of `bytes`.
pub(super) fn read<'b, T: BorrowDecode<'b, ()>>(bytes: &'b [u8]) -> Result<T, PayloadError> {
    match bincode::borrow_decode_from_slice(bytes, configuration()) {
        Ok((message, _)) => Ok(message),
        Err(DecodeError::LimitExceeded) => Err(PayloadError::Bound),
        Err(_) => Err(PayloadError::Malformed),
    }
}

/// Appends a frame whose payload is `message`.
pub(super) fn append(
    out: &mut Vec<u8>,
    frame_type: FrameType,
    message: impl Encode,
) -> Result<(), PeerWriteError> {
    let mut frame = PeerFrameWriter::new(out, frame_type);
    let written = encode(frame.out(), message);
    match written {
        Ok(()) => frame.finish(),
        Err(_) => frame.abandon(),
    }
    written
}

/// Encoding these messages cannot fail. If it ever does, the callers discard the partial frame.
fn encode(out: &mut Vec<u8>, message: impl Encode) -> Result<(), PeerWriteError> {
    match bincode::encode_into_std_write(message, out, configuration()) {
        Ok(_) => Ok(()),
        Err(_) => Err(PeerWriteError::TooMany),
    }
}

#[derive(Encode, BorrowDecode)]
pub(super) struct HelloBytes<'b> {
    protocol_min: u16,
    protocol_max: u16,
    capabilities: u64,
    cluster: &'b str,
    region: &'b str,
    node: &'b str,
    incarnation: u64,
    synced: bool,
    members: List<&'b str, MEMBERS_MAX>,
    members_version: u64,
    limits: List<LimitBytes, LIMITS_MAX>,
    digest: [u8; 16],
    unix_ms: u64,
    size: u32,
    origin: OriginBytes,
}

/// Fields that the first release lacks. They follow a tag, and anything else counts as absent.
struct OriginBytes(Option<HelloOrigin>);

const ORIGIN_TAG: u8 = b'o';

impl Encode for OriginBytes {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let fields = |it: HelloOrigin| (ORIGIN_TAG, it.folder, it.cluster_age_ms, it.has_stored);
        self.0.map_or(Ok(()), |origin| fields(origin).encode(encoder))
    }
}

impl<'b, C> BorrowDecode<'b, C> for OriginBytes {
    fn borrow_decode<D: BorrowDecoder<'b, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        Ok(Self(match BorrowDecode::borrow_decode(decoder) {
            Ok((ORIGIN_TAG, folder, cluster_age_ms, has_stored)) => {
                Some(HelloOrigin { folder, cluster_age_ms, has_stored })
            }
            _ => None,
        }))
    }
}

impl<'b> HelloBytes<'b> {
    pub(super) fn of(hello: &'b Hello) -> Result<Self, PeerWriteError> {
        let bytes = Self {
            protocol_min: hello.protocol_min,
            protocol_max: hello.protocol_max,
            capabilities: hello.capabilities,
            cluster: &hello.cluster,
            region: &hello.region,
            node: &hello.node,
            incarnation: hello.incarnation,
            synced: hello.synced,
            members: List::of_names(&hello.members)?,
            members_version: hello.members_version,
            limits: List::of(hello.limits.iter().map(LimitBytes::of))?,
            digest: hello.digest,
            unix_ms: hello.unix_ms,
            size: hello.size,
            origin: OriginBytes(hello.origin),
        };
        bytes.verify()?;
        Ok(bytes)
    }

    /// Checks the invariants that both the writer and the reader enforce.
    fn verify(&self) -> Result<(), PeerWriteError> {
        verify_text(self.cluster)?;
        verify_text(self.region)?;
        verify_name(self.node)?;
        verify_number(self.incarnation != 0)?;
        verify_number(self.protocol_min <= self.protocol_max)?;
        verify_size(self.size)
    }

    pub(super) fn check(self) -> Result<Hello, PayloadError> {
        self.verify()?;
        Ok(Hello {
            protocol_min: self.protocol_min,
            protocol_max: self.protocol_max,
            capabilities: self.capabilities,
            cluster: self.cluster.to_owned(),
            region: self.region.to_owned(),
            node: self.node.to_owned(),
            incarnation: self.incarnation,
            synced: self.synced,
            members: self.members.to_names()?,
            members_version: self.members_version,
            limits: self.limits.0.iter().map(LimitBytes::to_numbers).collect(),
            digest: self.digest,
            unix_ms: self.unix_ms,
            size: self.size,
            origin: self.origin.0,
        })
    }
}

/// The hello comes last, so that later versions can append fields to it.
#[derive(Encode, BorrowDecode)]
pub(super) struct AnswerBytes<'b> {
    cursor: CursorBytes,
    hello: HelloBytes<'b>,
}

impl<'b> AnswerBytes<'b> {
    pub(super) fn of(answer: &'b HelloAnswer) -> Result<Self, PeerWriteError> {
        Ok(Self { cursor: CursorBytes::of(answer.cursor), hello: HelloBytes::of(&answer.hello)? })
    }

    pub(super) fn check(self) -> Result<HelloAnswer, PayloadError> {
        Ok(HelloAnswer { hello: self.hello.check()?, cursor: self.cursor.to_cursor() })
    }
}

/// Also the whole payload of a done frame.
#[derive(Encode, BorrowDecode)]
pub(super) struct CursorBytes {
    incarnation: u64,
    next: u64,
}

impl CursorBytes {
    pub(super) fn of(cursor: Cursor) -> Self {
        Self { incarnation: cursor.incarnation, next: cursor.next }
    }

    pub(super) fn to_cursor(&self) -> Cursor {
        Cursor { incarnation: self.incarnation, next: self.next }
    }
}

#[derive(Encode, BorrowDecode)]
struct LimitBytes {
    id: u64,
    burst: u64,
    per_ns: u64,
    per_unit: u64,
}

impl LimitBytes {
    fn of(limit: &LimitParameters) -> Self {
        let LimitParameters { id, burst, per_ns, per_unit } = *limit;
        Self { id, burst, per_ns, per_unit }
    }

    fn to_numbers(&self) -> LimitParameters {
        let Self { id, burst, per_ns, per_unit } = *self;
        LimitParameters { id, burst, per_ns, per_unit }
    }
}

#[derive(Encode, BorrowDecode)]
pub(super) struct RefusedBytes<'b> {
    refusal: u8,
    text: &'b str,
    node: TrailingName<'b>,
}

/// A last field that releases up to 0.5.0 lack. Anything but a valid name counts as absent.
struct TrailingName<'b>(Option<&'b str>);

impl<'b> TrailingName<'b> {
    fn of(name: Option<&'b str>) -> Self {
        Self(name.filter(|name| verify_name(name).is_ok()))
    }
}

impl Encode for TrailingName<'_> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.map_or(Ok(()), |name| name.encode(encoder))
    }
}

impl<'d: 'b, 'b, C> BorrowDecode<'d, C> for TrailingName<'b> {
    fn borrow_decode<D: BorrowDecoder<'d, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        Ok(Self::of(<&str>::borrow_decode(decoder).ok()))
    }
}

impl<'b> RefusedBytes<'b> {
    pub(super) fn of(refusal: RefusalReason, text: &'b str, node: Option<&'b str>) -> Self {
        Self { refusal: refusal.to_u8(), text, node: TrailingName::of(node) }
    }

    pub(super) fn check(self) -> Result<RefusedFrame, PayloadError> {
        if self.text.len() > REFUSED_TEXT_BYTES_MAX {
            return Err(PayloadError::Bound);
        }
        Ok(RefusedFrame {
            refusal: RefusalReason::from_u8(self.refusal),
            text: self.text.to_owned(),
            node: self.node.0.map(str::to_owned),
        })
    }
}

#[derive(Encode, BorrowDecode)]
pub(super) struct ForgetBytes<'b> {
    name: &'b str,
}

impl<'b> ForgetBytes<'b> {
    pub(super) fn of(name: &'b str) -> Result<Self, PeerWriteError> {
        verify_name(name)?;
        Ok(Self { name })
    }

    pub(super) fn check(self) -> Result<&'b str, PayloadError> {
        verify_name(self.name)?;
        Ok(self.name)
    }
}

/// A list of at most `MAX` entries, encoded like a `Vec`.
struct List<T, const MAX: usize>(Vec<T>);

/// An element of a [`List`].
trait ListElement {
    /// The minimum encoded size.
    const BYTES_MIN: usize;
}

impl ListElement for &str {
    const BYTES_MIN: usize = 1;
}

impl ListElement for LimitBytes {
    const BYTES_MIN: usize = 4;
}

impl<T, const MAX: usize> List<T, MAX> {
    fn of(entries: impl ExactSizeIterator<Item = T>) -> Result<Self, PeerWriteError> {
        if entries.len() > MAX {
            return Err(PeerWriteError::TooMany);
        }
        Ok(Self(entries.collect()))
    }
}

impl<'b, const MAX: usize> List<&'b str, MAX> {
    /// Sorts and deduplicates the names, so that each set has one encoding.
    fn of_names(names: &'b [String]) -> Result<Self, PeerWriteError> {
        let mut list = Self::of(names.iter().map(String::as_str))?;
        list.0.sort_unstable();
        list.0.dedup();
        list.0.iter().try_for_each(|name| verify_name(name))?;
        Ok(list)
    }

    fn to_names(&self) -> Result<Vec<String>, PayloadError> {
        self.0.iter().try_for_each(|name| verify_name(name))?;
        if !self.0.is_sorted_by(|name, next| name < next) {
            return Err(PayloadError::Malformed);
        }
        Ok(self.0.iter().map(|name| (*name).to_owned()).collect())
    }
}

impl<T: Encode, const MAX: usize> Encode for List<T, MAX> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.0.len() as u64).encode(encoder)?;
        self.0.iter().try_for_each(|entry| entry.encode(encoder))
    }
}

impl<'de, C, T, const MAX: usize> BorrowDecode<'de, C> for List<T, MAX>
where
    T: BorrowDecode<'de, C> + ListElement,
{
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        let count = u64::borrow_decode(decoder)?;
        let count = usize::try_from(count).ok().filter(|count| *count <= MAX);
        let count = count.ok_or(DecodeError::LimitExceeded)?;
        // bincode's `Vec` would allocate for the claimed count without checking the input's size.
        let bytes_min = count * T::BYTES_MIN;
        if decoder.reader().peek_read(bytes_min).is_none() {
            return Err(DecodeError::UnexpectedEnd { additional: bytes_min });
        }
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            entries.push(T::borrow_decode(decoder)?);
        }
        Ok(Self(entries))
    }
}

fn verify_text(text: &str) -> Result<(), PeerWriteError> {
    if text.len() <= PEER_NAME_BYTES_MAX { Ok(()) } else { Err(PeerWriteError::Name) }
}

fn verify_name(name: &str) -> Result<(), PeerWriteError> {
    if name.is_empty() { Err(PeerWriteError::Name) } else { verify_text(name) }
}

fn verify_number(is_valid: bool) -> Result<(), PeerWriteError> {
    if is_valid { Ok(()) } else { Err(PeerWriteError::Number) }
}

fn verify_size(size: u32) -> Result<(), PeerWriteError> {
    verify_number(u64::from(size) <= MEMBERS_MAX as u64)
}
