//! Answers that wait for a quorum. They do so outside of their lane, so that other requests go on.

use super::{Call, deliver, resume};
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors::{self, ApiError};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a quorum may take; less than the request timeout of clients.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Call<'_> {
    /// Runs `ask` unless too many requests wait, and answers with `then` once a quorum has confirmed.
    /// If `ask` returns nothing to wait for, that is at once.
    pub(super) fn answer_with_quorum<T: Send + 'static>(
        &self,
        kind: &'static str,
        ask: impl FnOnce() -> Result<(T, Option<oneshot::Receiver<()>>), ApiError>,
        then: impl FnOnce(&Call<'_>, T) -> Answer + Send + 'static,
    ) -> Answer {
        let ticket = self.account.requests.backlog.admit(self.request);
        let ticket = ticket.ok_or(errors::STREAM_TOO_MANY_REQUESTS)?;
        let (value, confirmed) = ask()?;
        let Some(confirmed) = confirmed else { return then(self, value) };
        let (account, request, delivery_pause) =
            (self.account.clone(), self.request.clone(), self.delivery_pause.take());
        self.account.ctx.tasks.spawn_abortable(async move {
            let confirmed = account.ctx.hub.env.clock().timeout(TIMEOUT, confirmed).await;
            let owner = account.clone();
            let answer = async move {
                drop(ticket);
                let call = Call::new(&owner, &request);
                let answer = match confirmed {
                    Some(Ok(())) => then(&call, value),
                    _ => Err(errors::CLUSTER_NOT_AVAIL),
                };
                deliver(&call, kind, answer);
                drop(delivery_pause);
            };
            resume(&account, answer).await;
        });
        self.answer_later()
    }
}
