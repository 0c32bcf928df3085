//! The service that checks each request before it calls the application.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tower_service::Service;

use crate::cors::CrossOriginCall;
use crate::layer::RateLimitLayer;
use crate::{clock, response};

/// Limits the requests to the service `S`. [`RateLimitLayer`] creates it.
///
/// The application finds the decision as an [`Answer`](crate::Answer) in the request's extensions.
#[derive(Clone, Debug)]
pub struct RateLimit<S> {
    pub(crate) inner: S,
    pub(crate) layer: Arc<RateLimitLayer>,
}

impl<S, RequestBody, ResponseBody> Service<Request<RequestBody>> for RateLimit<S>
where
    S: Service<Request<RequestBody>, Response = Response<ResponseBody>> + Clone + Send + 'static,
    S::Future: Send,
    RequestBody: Send + 'static,
    ResponseBody: From<String>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    /// Always ready. The inner service may reserve something when it becomes ready, such as the permit
    /// of a concurrency limit. A request that is queued or denied must not hold that.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<RequestBody>) -> Self::Future {
        let (mut inner, layer) = (self.inner.clone(), Arc::clone(&self.layer));
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            let call = CrossOriginCall::of(&parts);
            let is_preflight = call.as_ref().is_some_and(|it| it.is_preflight);
            let refuse = |refusal| match &call {
                Some(call) => layer.preflights.adapt(clock::now_ns(), call, refusal),
                None => refusal,
            };
            let admitted = match layer.decide(&mut parts, is_preflight).await {
                Ok(Some((answer, fields))) if !answer.allowed => {
                    return Ok(refuse(response::denial(&answer, fields)));
                }
                Ok(admitted) => admitted,
                Err(why) => return Ok(refuse(response::failure(&why))),
            };
            if let Some((answer, _)) = &admitted {
                if let Some(delay) = answer.delay.filter(|delay| !delay.is_zero()) {
                    tokio::time::sleep(delay).await;
                }
                parts.extensions.insert(answer.clone());
            }
            poll_fn(|context| inner.poll_ready(context)).await?;
            let mut response = inner.call(Request::from_parts(parts, body)).await?;
            if let Some((answer, fields)) = admitted {
                response::add_headers(response.headers_mut(), &answer, fields);
                if let Some(call) = call.filter(|it| it.is_preflight) {
                    layer.preflights.remember(clock::now_ns(), call, &response);
                }
            }
            Ok(response)
        })
    }
}
