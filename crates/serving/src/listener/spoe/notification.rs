//! Tells HAProxy's messages apart, and parses those of `contrib/haproxy/forward.conf`. Parsing is pure.
//!
//! It leaves the meaning of a request to the node, so no caller can make a message invalid.

use wire::forwarded::{Pair, RawRequest};
use wire::spop::{self, Arguments, SpopValue};

use super::message::{InvalidMessage, Text, to_text, to_whole};

/// What a frame asks of the node.
#[derive(Clone, Debug)]
pub enum Notification<'f> {
    /// To answer late.
    Wait(WaitMessage<'f>),
    /// To read and decide a request.
    Request(RequestMessage<'f>),
    /// To count a response.
    Report(ReportMessage<'f>),
}

impl<'f> Notification<'f> {
    /// Reads the arguments. The first one says which kind of message this is.
    ///
    /// # Errors
    /// An argument is malformed or unknown.
    pub fn parse(arguments: Arguments<'f>) -> Result<Self, InvalidMessage> {
        match arguments.clone().next() {
            Some(Ok((b"target", _))) => RequestMessage::parse(arguments).map(Self::Request),
            Some(Ok((b"report", _))) => ReportMessage::parse(arguments).map(Self::Report),
            Some(Ok((b"delay_ms", _))) => WaitMessage::parse(arguments).map(Self::Wait),
            Some(Err(_)) => Err(InvalidMessage::Malformed),
            _ => Err(InvalidMessage::Unknown),
        }
    }

    /// HAProxy's credential.
    pub(super) fn token(&self) -> Option<&[u8]> {
        match self {
            Self::Wait(message) => message.token.as_deref(),
            Self::Request(message) => message.token.as_deref(),
            Self::Report(message) => message.token.as_deref(),
        }
    }
}

/// A forwarded request.
#[derive(Clone, Debug, Default)]
pub struct RequestMessage<'f> {
    method: Text<'f>,
    target: Text<'f>,
    address: Text<'f>,
    host: Text<'f>,
    headers: Vec<Pair<'f>>,
    added: Vec<(&'f [u8], Text<'f>)>,
    token: Option<Text<'f>>,
}

impl<'f> RequestMessage<'f> {
    fn parse(arguments: Arguments<'f>) -> Result<Self, InvalidMessage> {
        let mut message = Self::default();
        for argument in arguments {
            let (name, value) = argument.map_err(|_| InvalidMessage::Malformed)?;
            let Some(text) = to_text(value) else { continue };
            match (name, value) {
                (b"method", _) => message.method = text,
                (b"target", _) => message.target = text,
                (b"address", _) => message.address = text,
                (b"host", _) => message.host = text,
                (b"token", _) => message.token = Some(text),
                (b"headers", SpopValue::Bytes(lines)) => {
                    message.headers =
                        spop::decode_header_lines(lines).ok_or(InvalidMessage::Malformed)?;
                }
                // The site writes the name, so the first `=` is its own.
                (b"add", SpopValue::Bytes(pair))
                    if let Some(at) = pair.iter().position(|byte| *byte == b'=') =>
                {
                    message.added.push((&pair[..at], pair[at + 1..].into()));
                }
                // The node warns of a name that it does not know.
                _ => message.added.push((name, text)),
            }
        }
        Ok(message)
    }

    /// Lends the request to `read`.
    pub fn with_request<T>(&self, read: impl FnOnce(&RawRequest<'_>) -> T) -> T {
        let added: Vec<Pair<'_>> =
            self.added.iter().map(|(name, value)| (*name, &**value)).collect();
        read(&RawRequest {
            method: &self.method,
            target: &self.target,
            address: &self.address,
            host: &self.host,
            headers: &self.headers,
            added: &added,
            wants_statuses: false,
        })
    }
}

/// The response to a request whose answer has asked for a report.
#[derive(Clone, Debug, Default)]
pub struct ReportMessage<'f> {
    /// The variable `report` of that answer.
    pub(super) report: Text<'f>,
    pub(super) status: u16,
    pub(super) grpc_status: Text<'f>,
    pub(super) bytes: u64,
    token: Option<Text<'f>>,
}

impl<'f> ReportMessage<'f> {
    fn parse(arguments: Arguments<'f>) -> Result<Self, InvalidMessage> {
        let mut message = Self::default();
        for argument in arguments {
            let (name, value) = argument.map_err(|_| InvalidMessage::Malformed)?;
            let Some(text) = to_text(value) else { continue };
            match name {
                b"report" => message.report = text,
                b"status" => message.status = to_number(&text)?,
                b"grpc_status" => message.grpc_status = text,
                b"bytes" => message.bytes = to_number(&text)?,
                b"token" => message.token = Some(text),
                _ => return Err(InvalidMessage::Report),
            }
        }
        Ok(message)
    }
}

/// The wait of a queued request for its turn.
#[derive(Clone, Debug, Default)]
pub struct WaitMessage<'f> {
    pub(super) delay_ms: u64,
    token: Option<Text<'f>>,
}

impl<'f> WaitMessage<'f> {
    fn parse(arguments: Arguments<'f>) -> Result<Self, InvalidMessage> {
        let mut message = Self::default();
        for argument in arguments {
            let (name, value) = argument.map_err(|_| InvalidMessage::Malformed)?;
            let Some(text) = to_text(value) else { continue };
            match name {
                b"delay_ms" => message.delay_ms = to_whole(&text).unwrap_or(0),
                b"token" => message.token = Some(text),
                _ => return Err(InvalidMessage::Malformed),
            }
        }
        Ok(message)
    }
}

fn to_number<T: TryFrom<u64>>(text: &[u8]) -> Result<T, InvalidMessage> {
    to_whole(text).and_then(|number| number.try_into().ok()).ok_or(InvalidMessage::Report)
}
