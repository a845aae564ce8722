//! Waits for `select!` whose subject may be missing: then they never end.

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::handshake::Ending;
use crate::lapse::Lapse;
use crate::state::ConnectionContext;

/// The lapse of a socket's token, and `None` for the stop of the gateway. The set polls them only when they are woken, and not for each
/// message: all sockets share their locks.
pub(super) type Interrupts = FuturesUnordered<BoxFuture<'static, Option<Ending>>>;

pub(super) fn interrupts(lapse: Lapse, context: &ConnectionContext) -> Interrupts {
    let stop = context.stop.clone().cancelled_owned().map(|()| None);
    Interrupts::from_iter([lapse.map(|error| Some(Ending::of(&error))).boxed(), stop.boxed()])
}

/// Waits until this time.
pub(super) async fn until(time: Option<Instant>) {
    match time {
        Some(time) => Box::pin(tokio::time::sleep_until(time)).await,
        None => std::future::pending().await,
    }
}

/// Waits for the output of this future.
pub(super) async fn output_of<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
