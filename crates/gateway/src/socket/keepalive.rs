//! Pings that detect a lost client.
//!
//! Invariant: a client is lost after a number of unanswered pings, not after a time. So a process that was suspended
//! sends a ping before it closes a connection.

use tokio::time::{Interval, MissedTickBehavior};
use tokio_tungstenite::tungstenite::Message;

use super::client_socket::ClientSocket;
use crate::state::ConnectionContext;

pub(super) struct KeepAlive {
    pings: Interval,
    /// Pings since the last activity of the client.
    unanswered: u32,
    /// The number of unanswered pings after which the client is lost.
    max: u32,
}

impl KeepAlive {
    pub(super) fn new(context: &ConnectionContext) -> Self {
        let (ping, silence) = (context.ping, context.silence);
        let mut pings = tokio::time::interval(ping);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        pings.reset();
        let max = silence.as_millis().div_ceil(ping.as_millis().max(1));
        Self {
            pings,
            unanswered: 0,
            max: u32::try_from(max).unwrap_or(u32::MAX),
        }
    }

    /// Waits until the next ping is due.
    pub(super) fn due(&mut self) -> impl Future<Output = ()> + Unpin {
        std::future::poll_fn(|cx| self.pings.poll_tick(cx).map(drop))
    }

    /// Sends a ping; `false` when the client is lost. While the socket is not read (`reads` is false), silence does not
    /// count.
    pub(super) fn ping(&mut self, socket: &mut ClientSocket, reads: bool) -> bool {
        if socket.was_active() || !reads {
            self.unanswered = 0;
        }
        if self.unanswered >= self.max.saturating_mul(socket.timeouts()) {
            return false;
        }
        self.unanswered += 1;
        if socket.is_idle() {
            socket.send(Message::Ping(Default::default()));
        }
        true
    }
}
