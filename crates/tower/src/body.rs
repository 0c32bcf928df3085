//! The response body that settles its request when it ends.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use http::header::CONTENT_LENGTH;
use http::{Response, StatusCode};
use http_body::{Body, Frame, SizeHint};

use crate::attempt::Attempt;

/// The body of a response behind an [`OutcomeLayer`](crate::OutcomeLayer). It holds the request's
/// slots until it ends. Dropping it earlier counts as a hang-up.
#[derive(Debug)]
pub struct OutcomeBody<B> {
    inner: Pin<Box<B>>,
    attempt: Option<Attempt>,
    /// The rest of an announced length. A server drops the body after these bytes, without waiting
    /// for its end.
    bytes_left: Option<u64>,
}

impl<B: Body> OutcomeBody<B> {
    /// Ends `attempt` with the body of `response`, or at once if the server will send none.
    pub(crate) fn attach(response: Response<B>, attempt: Attempt, is_head: bool) -> Response<Self> {
        let status = response.status();
        let is_unsent = is_head
            || status.is_informational()
            || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        let length = response.headers().get(CONTENT_LENGTH);
        let length = length.and_then(|it| it.to_str().ok()?.parse().ok());
        response.map(|inner| {
            let bytes_left = if is_unsent { Some(0) } else { length.or(inner.size_hint().exact()) };
            let mut body = Self { inner: Box::pin(inner), attempt: Some(attempt), bytes_left };
            body.finish_at_end();
            body
        })
    }

    fn finish_at_end(&mut self) {
        if (self.bytes_left == Some(0) || self.inner.is_end_stream())
            && let Some(attempt) = self.attempt.take()
        {
            attempt.finish();
        }
    }
}

impl<B> OutcomeBody<B> {
    pub(crate) fn settled(inner: B) -> Self {
        Self { inner: Box::pin(inner), attempt: None, bytes_left: None }
    }
}

/// Lets another rate limit layer stand outside.
impl<B: From<String>> From<String> for OutcomeBody<B> {
    fn from(text: String) -> Self {
        Self::settled(text.into())
    }
}

impl<B: Default> Default for OutcomeBody<B> {
    fn default() -> Self {
        Self::settled(B::default())
    }
}

impl<B: Body> Body for OutcomeBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let polled = ready!(self.inner.as_mut().poll_frame(context));
        match polled.as_ref().map(|it| it.as_ref().map(Frame::data_ref)) {
            Some(Ok(Some(data))) => {
                let sent = data.remaining() as u64;
                self.bytes_left = self.bytes_left.map(|left| left.saturating_sub(sent));
            }
            // Nothing follows the trailers.
            Some(Ok(None)) | None => self.bytes_left = Some(0),
            Some(Err(_)) => {
                if let Some(attempt) = self.attempt.take() {
                    attempt.abort();
                }
            }
        }
        self.finish_at_end();
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
