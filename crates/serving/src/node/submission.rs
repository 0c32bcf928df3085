//! The answer to a request: decided now, or deferred until the peers have acknowledged.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use limiter::Decision;

/// The result of submitting a request whose answer is a `T`.
pub enum Submission<'n, T, Now = T> {
    /// The node decided at once.
    Decided(Now),
    /// The node deferred the request. The future counts its own outcome. Dropping it cancels the
    /// request, which then spends nothing.
    Deferred(BoxFuture<'n, T>),
}

/// The submission of a check in a batch. It borrows its decision, because moving that through the
/// callbacks would take longer than encoding it.
pub type BatchSubmission<'n, 'd> = Submission<'n, Decision<'n>, &'d Decision<'n>>;

impl<'n, T: 'n> Submission<'n, T> {
    /// Waits for the answer, if necessary.
    pub async fn decided(self) -> T {
        match self {
            Self::Decided(answer) => answer,
            Self::Deferred(deferred) => deferred.await,
        }
    }

    /// Converts the answer, whenever it comes.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U + Send + 'n) -> Submission<'n, U> {
        match self {
            Self::Decided(answer) => Submission::Decided(convert(answer)),
            Self::Deferred(deferred) => Submission::Deferred(deferred.map(convert).boxed()),
        }
    }
}

impl<'n, T: Clone> Submission<'n, T, &T> {
    /// Copies a borrowed answer.
    pub fn cloned(self) -> Submission<'n, T> {
        match self {
            Self::Decided(answer) => Submission::Decided(answer.clone()),
            Self::Deferred(deferred) => Submission::Deferred(deferred),
        }
    }
}
