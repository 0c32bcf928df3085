//! Reports a response to the limits that count it.

use std::sync::Arc;
use std::task::{Context, Waker};
use std::thread;

use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Response};
use limiter::internals::{ResponsePart, WantedReport};
use tokio::runtime::Handle;
use wire::forwarded::ResponseStatus;
use wire::frame::GatewayCall;

use crate::backend::LimitBackend;

/// What gateways report for a caller who has left before the response.
const HUNG_UP: u16 = 499;
const SERVER_ERROR: u16 = 500;

/// Follows a request whose answer has a token. Dropping it reports what is still unreported.
pub(crate) struct Reporter {
    backend: Arc<LimitBackend>,
    wanted: WantedReport,
    /// `None` until the head is reported.
    status: Option<u16>,
    body_bytes: u64,
}

impl Reporter {
    /// Returns `None` if no limit counts the response.
    pub(crate) fn new(backend: &Arc<LimitBackend>, wanted: WantedReport) -> Option<Self> {
        (!wanted.token.is_empty()).then(|| Self {
            backend: Arc::clone(backend),
            wanted,
            status: None,
            body_bytes: 0,
        })
    }

    /// Reports that the service has failed.
    pub(crate) fn handle_error(mut self) {
        self.report_head(SERVER_ERROR, b"");
    }

    /// Reports the head, and later the body. The size of any body but axum's is its `Content-Length`,
    /// because the layer must return the type that it has got.
    pub(crate) fn handle_response<B: 'static>(mut self, response: &mut Response<B>) {
        let grpc_status = response.headers().get("grpc-status").map(HeaderValue::as_bytes);
        self.report_head(response.status().as_u16(), grpc_status.unwrap_or_default());
        if !self.wanted.needs_bytes {
            return;
        }
        #[cfg(feature = "axum")]
        if let Some(body) = <dyn std::any::Any>::downcast_mut(response.body_mut()) {
            *body = axum::body::Body::new(counted::CountedBody(std::mem::take(body), self));
            return;
        }
        let length = response.headers().get(CONTENT_LENGTH).and_then(|it| it.to_str().ok());
        self.body_bytes = length.and_then(|it| it.parse().ok()).unwrap_or(0);
    }

    fn report_head(&mut self, status: u16, grpc_status: &[u8]) {
        self.status = Some(status);
        let statuses = &self.wanted.statuses;
        if statuses.is_empty() || statuses.contains(&status) || !grpc_status.is_empty() {
            self.send(ResponseStatus { http: status, grpc: grpc_status }, 0);
        }
    }

    /// Reports the head if `bytes` is 0.
    fn send(&self, status: ResponseStatus<'_>, bytes: u64) {
        let LimitBackend::Node(node) = &*self.backend else {
            let (limiter, now_ns) = self.backend.limiter().expect("it is in this process");
            let part = if bytes == 0 { ResponsePart::Head } else { ResponsePart::Body { bytes } };
            let counted = limiter.report_as(now_ns, &self.wanted.token, &status.counts_as(), part);
            counted.expect("this limiter has issued the token");
            return self.backend.flush_if_wanted();
        };
        let Ok(runtime) = Handle::try_current() else { return };
        let client = node.client.clone();
        let token = self.wanted.token.clone();
        let grpc_status = status.grpc.to_vec();
        let status = status.http;
        let mut report = Box::pin(async move {
            let call =
                GatewayCall::Report { token: &token, status, bytes, grpc_status: &grpc_status };
            client.report(&call).await;
        });
        // The first poll queues the frame before the response leaves, so that the caller's next request
        // cannot overtake it. The task needs no owner, because the client's time-out ends it.
        if report.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            runtime.spawn(report);
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        match self.status {
            None => self.report_head(if thread::panicking() { SERVER_ERROR } else { HUNG_UP }, b""),
            Some(http) if self.body_bytes > 0 => {
                self.send(ResponseStatus { http, grpc: b"" }, self.body_bytes);
            }
            Some(_) => {}
        }
    }
}

#[cfg(feature = "axum")]
mod counted {
    use std::pin::Pin;
    use std::task::{Context, Poll, ready};

    use bytes::Bytes;
    use http_body::{Body, Frame, SizeHint};

    /// Gives its reporter the size of what the server takes.
    pub(super) struct CountedBody(pub(super) axum::body::Body, pub(super) super::Reporter);

    impl Body for CountedBody {
        type Data = Bytes;
        type Error = axum::Error;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
            let polled = ready!(Pin::new(&mut self.0).poll_frame(context));
            let data = polled.as_ref().and_then(|it| it.as_ref().ok()?.data_ref());
            self.1.body_bytes += data.map_or(0, |it| it.len() as u64);
            Poll::Ready(polled)
        }

        fn is_end_stream(&self) -> bool {
            self.0.is_end_stream()
        }

        fn size_hint(&self) -> SizeHint {
            self.0.size_hint()
        }
    }
}
