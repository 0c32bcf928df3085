//! The service that checks each request before it calls the application.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use client::Answer;
use client::internals::clock;
use http::{Request, Response};
use tower_service::Service;

use crate::attempt::Attempt;
use crate::backend::Ruling;
use crate::cors::CrossOriginCall;
use crate::layer::RateLimitLayer;
use crate::report::Reporter;
use crate::response;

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
    ResponseBody: From<String> + 'static,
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
        let Self { inner, layer } = self.clone();
        Box::pin(async move {
            let (Served::Application(response) | Served::Refusal(response)) =
                serve(&layer, inner, request, None).await?;
            Ok(response)
        })
    }
}

/// A response, and where it comes from.
pub(crate) enum Served<B> {
    Application(Response<B>),
    Refusal(Response<B>),
}

/// Decides `request`, and calls `inner` if it passes.
pub(crate) async fn serve<S, RequestBody, ResponseBody>(
    layer: &RateLimitLayer,
    mut inner: S,
    request: Request<RequestBody>,
    mut attempt: Option<&mut Attempt>,
) -> Result<Served<ResponseBody>, S::Error>
where
    S: Service<Request<RequestBody>, Response = Response<ResponseBody>>,
    ResponseBody: From<String> + 'static,
{
    let (mut parts, body) = request.into_parts();
    let call = CrossOriginCall::of(&parts);
    let is_preflight = call.as_ref().is_some_and(|it| it.is_preflight);
    let refuse = |mut refusal: Response<String>| {
        if let Some(call) = &call {
            refusal = layer.preflights.adapt(clock::now_ns(), call, refusal);
        }
        Served::Refusal(refusal.map(ResponseBody::from))
    };
    let admitted = match layer.decide(&mut parts, is_preflight, attempt.as_deref_mut()).await {
        Ok(Some(ruling)) if !ruling.answer.allowed => {
            return Ok(refuse(layer.deny(&parts, ruling)));
        }
        Ok(admitted) => admitted,
        Err(why) => return Ok(refuse(response::failure(&why))),
    };
    let mut lines = None;
    let mut reporter = None;
    if let Some(Ruling { answer, lines: own_lines, report, .. }) = admitted {
        lines = Some(own_lines);
        reporter = Reporter::new(&layer.backend, report);
        if let Some(delay) = answer.delay.filter(|delay| !delay.is_zero()) {
            tokio::time::sleep(delay).await;
        }
        // An outer layer may have counted the request in all its limits.
        if !answer.limit_name.is_empty() || parts.extensions.get::<Answer>().is_none() {
            parts.extensions.insert(answer);
        }
    }
    if let Some(attempt) = attempt {
        attempt.start();
    }
    let respond = async {
        poll_fn(|context| inner.poll_ready(context)).await?;
        inner.call(Request::from_parts(parts, body)).await
    };
    let mut response = respond
        .await
        .inspect_err(|_| reporter.take().into_iter().for_each(Reporter::handle_error))?;
    if let Some(reporter) = reporter {
        reporter.handle_response(&mut response);
    }
    if let Some(lines) = lines {
        if layer.has_headers {
            response::add_headers(response.headers_mut(), lines);
        }
        if let Some(call) = call.filter(|it| it.is_preflight) {
            layer.preflights.remember(clock::now_ns(), call, &response);
        }
    }
    Ok(Served::Application(response))
}
