//! The layer and the service that count by outcome. They are types of their own, because they change
//! the type of the response's body.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Method, Request, Response};
use http_body::Body;
use tower_layer::Layer;
use tower_service::Service;

use crate::attempt::Attempt;
use crate::backend::LimitBackend;
use crate::body::OutcomeBody;
use crate::layer::RateLimitLayer;
use crate::local_failures::LocalFailures;
use crate::outcome::Outcome;
use crate::reservation::ReservationTerms;
use crate::service::{Served, serve};
use crate::warning::CommitWarnings;

/// A [`RateLimitLayer`] that counts by outcome. [`RateLimitLayer::outcome`] creates it.
#[derive(Clone, Debug)]
pub struct OutcomeLayer {
    limit: Arc<RateLimitLayer>,
    terms: Arc<ReservationTerms>,
}

/// # Counting by outcome
impl RateLimitLayer {
    /// Reserves one failure before the application runs, and returns it unless the response is a
    /// failure. A hang-up and an expired reservation are failures too. An error or a panic counts
    /// as the status 500; see [`Outcome::error_unit`]. Limits in other units count every request, and a concurrency
    /// limit holds its slot until the body ends.
    ///
    /// While no node answers and the policy is [unset](client::OnSilence::Unset), the layer itself
    /// allows each address five of the selected responses a minute at each endpoint.
    ///
    /// Call this after the other options. Its requests need a tokio runtime with timers.
    #[must_use]
    pub fn outcome(self, outcome: Outcome) -> OutcomeLayer {
        let backend = Arc::clone(&self.backend);
        let counts_locally = outcome.failure_unit().is_some()
            && matches!(&*backend, LimitBackend::Node(node) if node.client.is_policy_unset());
        let local_failures = counts_locally.then(LocalFailures::default);
        let warnings = CommitWarnings::default();
        let terms = ReservationTerms { backend, outcome, warnings, local_failures };
        OutcomeLayer { limit: Arc::new(self), terms: Arc::new(terms) }
    }
}

impl<S> Layer<S> for OutcomeLayer {
    type Service = OutcomeLimit<S>;

    fn layer(&self, inner: S) -> OutcomeLimit<S> {
        OutcomeLimit { inner, layer: self.clone() }
    }
}

/// Like [`RateLimit`](crate::RateLimit), for an [`OutcomeLayer`].
#[derive(Clone, Debug)]
pub struct OutcomeLimit<S> {
    inner: S,
    layer: OutcomeLayer,
}

impl<S, RequestBody, ResponseBody> Service<Request<RequestBody>> for OutcomeLimit<S>
where
    S: Service<Request<RequestBody>, Response = Response<ResponseBody>> + Clone + Send + 'static,
    S::Future: Send,
    RequestBody: Send + 'static,
    ResponseBody: Body + From<String> + 'static,
{
    type Response = Response<OutcomeBody<ResponseBody>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<RequestBody>) -> Self::Future {
        let Self { inner, layer } = self.clone();
        Box::pin(async move {
            let is_head = request.method() == Method::HEAD;
            let mut attempt = Attempt::new(layer.terms);
            match serve(&layer.limit, inner, request, Some(&mut attempt)).await {
                Ok(Served::Application(response)) => {
                    attempt.handle_response(&response);
                    Ok(OutcomeBody::attach(response, attempt, is_head))
                }
                Ok(Served::Refusal(response)) => {
                    attempt.finish();
                    Ok(response.map(OutcomeBody::settled))
                }
                Err(error) => {
                    attempt.abort();
                    Err(error)
                }
            }
        })
    }
}
