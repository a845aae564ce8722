//! What the code of actors writes to the log: each line names its actor, and a flood of panics is cut short.
//!
//! Invariant: a turn that logs nothing pays nothing for this. A span would cost every turn.
//! Not here: the lines about failures (`clinch_actor::trouble`).

use std::fmt;
use std::sync::Once;
use std::time::Duration;

use clinch_shard::with_running_turn;
use clinch_types::text;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// So many panics of actors are printed in this time. Each is also a failure, with a line of its own.
const PANICS_MAX: (u32, Duration) = (20, Duration::from_secs(10));

/// The usual format, followed by the type, key and action of the turn that logs.
pub(super) struct WithActor(Format);

/// The format of the log. From now on, the panics of actors are limited.
pub(super) fn format(colours: bool) -> WithActor {
    static LIMITED: Once = Once::new();
    LIMITED.call_once(limit_panics);
    WithActor(Format::default().with_ansi(colours))
}

impl<S, N> FormatEvent<S, N> for WithActor
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let names = with_running_turn(|turn| {
            let actor = &turn.actor;
            format!(
                "type={} key={} action={}",
                actor.name,
                text::field(&actor.key.escaped()),
                text::field(turn.what)
            )
        });
        let Some(names) = names.filter(|_| event.metadata().target() != clinch_actor::trouble::LOG) else {
            return self.0.format_event(context, out, event);
        };
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        writeln!(out, "{} {names}", line.trim_end())
    }
}

fn limit_panics() {
    let (print, window) = (std::panic::take_hook(), Mutex::new(None::<(Instant, u32)>));
    let has_room = move || {
        let (now, mut window) = (Instant::now(), window.lock());
        window.take_if(|(began, _)| now - *began >= PANICS_MAX.1);
        let (_, panics) = window.get_or_insert((now, 0));
        *panics = panics.saturating_add(1);
        *panics <= PANICS_MAX.0
    };
    std::panic::set_hook(Box::new(move |panic| {
        if with_running_turn(|_| ()).is_none() || has_room() {
            print(panic);
        }
    }));
}
