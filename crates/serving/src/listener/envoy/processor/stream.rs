//! The gRPC framing of both directions of a stream.
//!
//! `tonic` would keep two buffers of 8 KiB for each stream, and thousands may wait for a response.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::stream::{BoxStream, Stream};
use hyper::Response;
use hyper::body::{Body, Frame};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::time::error::Elapsed;
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use super::head::Head;
use super::messages::ProcessingResponse;
use crate::listener::envoy::MESSAGE_TIMEOUT;
use crate::listener::envoy::body::{PREFIX_BYTES, SHORT_BYTES_MAX, declared_length};

/// The messages from Envoy.
pub(super) struct Heads<B> {
    body: B,
    unread: BytesMut,
}

/// Why there is no next [`Head`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NoHead {
    /// Envoy has ended the stream, as when the caller hangs up.
    Ended,
    /// The message exceeds [`SHORT_BYTES_MAX`].
    TooLong,
    /// It is compressed, or no valid protobuf.
    Malformed,
}

impl<B: Body<Data = Bytes> + Unpin> Heads<B> {
    pub(super) fn new(body: B) -> Self {
        Self { body, unread: BytesMut::new() }
    }

    pub(super) async fn next(&mut self) -> Result<Head, NoHead> {
        loop {
            let length = declared_length(&self.unread);
            if length > SHORT_BYTES_MAX as usize {
                return Err(NoHead::TooLong);
            }
            if self.unread.len() >= PREFIX_BYTES + length {
                return self.take(length);
            }
            self.read_frame().await?;
        }
    }

    /// Like [`Self::next`], for a message that may begin at any time. Once it has begun, it holds
    /// memory, and must be complete within [`MESSAGE_TIMEOUT`].
    pub(super) async fn next_in_time(&mut self) -> Result<Result<Head, NoHead>, Elapsed> {
        while self.unread.is_empty() {
            if let Err(ended) = self.read_frame().await {
                return Ok(Err(ended));
            }
        }
        tokio::time::timeout(MESSAGE_TIMEOUT, self.next()).await
    }

    async fn read_frame(&mut self) -> Result<(), NoHead> {
        let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await else {
            return Err(NoHead::Ended);
        };
        self.unread.extend_from_slice(frame.data_ref().ok_or(NoHead::Ended)?);
        Ok(())
    }

    fn take(&mut self, length: usize) -> Result<Head, NoHead> {
        let end = PREFIX_BYTES + length;
        // A stream that waits for a response must not keep the memory of its request.
        let rest = BytesMut::from(&self.unread[end..]);
        let mut message = std::mem::replace(&mut self.unread, rest).freeze();
        if message[0] != UNCOMPRESSED {
            return Err(NoHead::Malformed);
        }
        message.truncate(end);
        message.advance(PREFIX_BYTES);
        Head::decode(message).map_err(|_| NoHead::Malformed)
    }
}

/// The messages to Envoy: one about the request, and perhaps one about its response.
pub(super) struct Replies {
    first: Option<Bytes>,
    rest: Option<BoxStream<'static, ProcessingResponse>>,
    has_ended: bool,
}

impl Replies {
    pub(super) fn new(first: &ProcessingResponse) -> Self {
        Self { first: Some(framed(first)), rest: None, has_ended: false }
    }

    /// Keeps the stream open until `rest` has ended.
    pub(super) fn followed_by(
        self,
        rest: impl Stream<Item = ProcessingResponse> + Send + 'static,
    ) -> Self {
        Self { rest: Some(Box::pin(rest)), ..self }
    }

    pub(super) fn into_http(self) -> Response<tonic::body::Body> {
        let mut response = Response::new(tonic::body::Body::new(self));
        response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        response
    }
}

impl Body for Replies {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        if let Some(rest) = &mut self.rest {
            if let Some(reply) = ready!(rest.as_mut().poll_next(cx)) {
                return Poll::Ready(Some(Ok(Frame::data(framed(&reply)))));
            }
            self.rest = None;
        }
        if std::mem::replace(&mut self.has_ended, true) {
            return Poll::Ready(None);
        }
        let ok = (Status::GRPC_STATUS, HeaderValue::from_static("0"));
        Poll::Ready(Some(Ok(Frame::trailers(HeaderMap::from_iter([ok])))))
    }
}

fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(UNCOMPRESSED);
    bytes.put_u32(length.try_into().expect("a reply has a few kilobytes"));
    message.encode(&mut bytes).expect("a vector has room");
    bytes.into()
}

/// The first byte of a message's prefix.
const UNCOMPRESSED: u8 = 0;

#[cfg(test)]
mod tests {
    use super::super::messages::{HttpHeaders, ProcessingRequest};
    use super::*;

    fn heads(bytes: &[u8], chunk_len: usize) -> Heads<axum::body::Body> {
        let chunks: Vec<_> =
            bytes.chunks(chunk_len).map(|it| Ok::<_, Infallible>(it.to_vec())).collect();
        Heads::new(axum::body::Body::from_stream(futures_util::stream::iter(chunks)))
    }

    #[tokio::test]
    async fn messages_are_read_however_they_are_cut() {
        let headers = || Some(HttpHeaders::default());
        let request = ProcessingRequest { request_headers: headers(), ..Default::default() };
        let response = ProcessingRequest { response_headers: headers(), ..Default::default() };
        let bytes = [framed(&request), framed(&()), framed(&response)].concat();
        for chunk_len in 1..=bytes.len() {
            let mut heads = heads(&bytes, chunk_len);
            assert!(matches!(heads.next().await, Ok(Head::Request(_))));
            assert!(matches!(heads.next().await, Ok(Head::Other)));
            assert!(matches!(heads.next().await, Ok(Head::Response(_))));
            assert_eq!(heads.next().await.unwrap_err(), NoHead::Ended);
        }
    }

    /// An incomplete second message used to keep its memory for as long as its connection lasted.
    #[tokio::test(start_paused = true)]
    async fn a_message_has_a_deadline_only_once_it_has_begun() {
        let slow_response = 100 * MESSAGE_TIMEOUT;
        let trickle = futures_util::stream::unfold(0, move |sent| async move {
            let (pause, chunk) = match sent {
                0 => (slow_response, vec![0, 0, 0, 1, 0]),
                _ => (MESSAGE_TIMEOUT / 4, vec![0]),
            };
            tokio::time::sleep(pause).await;
            Some((Ok::<_, Infallible>(chunk), sent + 1))
        });
        let began = crate::node::scripted::virtual_now();
        assert!(Heads::new(axum::body::Body::from_stream(trickle)).next_in_time().await.is_err());
        assert_eq!(began.elapsed().as_secs(), (slow_response + MESSAGE_TIMEOUT).as_secs());
    }

    #[tokio::test]
    async fn a_faulty_message_has_no_head() {
        for (bytes, fault) in [
            (&[0, 0, 4, 0, 0][..], NoHead::Ended),
            (&[0, 0, 4, 0, 1], NoHead::TooLong),
            (&[1, 0, 0, 0, 0], NoHead::Malformed),
            (&[0, 0, 0, 0, 1, 0xff], NoHead::Malformed),
        ] {
            assert_eq!(heads(bytes, 9).next().await.unwrap_err(), fault);
        }
    }
}
