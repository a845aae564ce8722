//! Finds actors by their committed states.
//!
//! The task of the shard only confirms that it is the owner, as for any read. Then another thread reads a page from the applied store.
//! Invariant: nothing here wakes an actor, writes, or reads the store in the task of the shard.
//!
//! - `feed`: the log and the actors, for a step of a feed;
//! - `walk`, `order`, `pace`: the actors of a page, in the order of the search, and its pauses;
//! - `matches`: what a page has of them;
//! - `actor`: the state, the runs and the rows of one actor, at one moment;
//! - `item`, `filter`: values in CBOR, and the conditions on them;
//! - `rows`: the values of SQL;
//! - `past`: the same search in a cut of a backup.
//!
//! Not here: the messages (`clinch-types`), the order of the shards (`clinch-client`).

mod actor;
mod feed;
mod filter;
mod item;
mod matches;
mod order;
mod pace;
pub(crate) mod past;
pub(crate) mod rows;
mod walk;

use std::sync::Arc;

use clinch_actor::stored::{from_cbor, to_cbor};
use clinch_types::find::{Request, invalid};
use clinch_types::{CallError, CallOp, CallReply, CallResponse, wire};
use tokio::time::Instant;

use self::walk::Walk;
use crate::regions::copies::Serving;
use crate::{Context, RemoteCaller, ReplyTo};

/// Why this shard cannot search a namespace.
pub(crate) fn refusal(serving: &Serving<'_>, namespace: &str) -> Option<CallError> {
    serving
        .not_served(namespace)
        .or_else(|| serving.awaits_records(namespace))
        .map(|error| match wire::redirect_in(&error) {
            // A position in this region means nothing in another one.
            Some(_) => CallError::Unavailable {
                shard: serving.context.id,
                reason: format!("namespace {namespace:?} lives in another region"),
            },
            None => error,
        })
}

/// For a search or a feed, returns a receiver that adds the page to the owner's empty answer. For other operations, returns `reply`.
#[inline]
pub(crate) fn with_page(reply: ReplyTo, op: &CallOp, context: &Arc<Context>, deadline: Instant) -> ReplyTo {
    let (CallOp::Find { namespace, request } | CallOp::Changes { namespace, request }) = op else {
        return reply;
    };
    let search = Search {
        context: context.clone(),
        namespace: namespace.clone(),
        request: request.clone(),
        is_feed: matches!(op, CallOp::Changes { .. }),
    };
    ReplyTo::Remote(Box::new(Waiting {
        search,
        deadline,
        reply,
    }))
}

struct Search {
    context: Arc<Context>,
    namespace: String,
    request: Vec<u8>,
    is_feed: bool,
}

impl Search {
    /// Reads on another thread. `None` after a panic.
    async fn on_thread(self) -> Option<Result<Vec<u8>, CallError>> {
        let store = self.context.reader.clone();
        if !self.is_feed {
            return store.search(move || self.page()).await;
        }
        let request: clinch_types::feed::Request = match from_cbor(&self.request) {
            Ok(request) => request,
            Err(error) => return Some(Err(invalid(format!("the step cannot be read: {error}")).into())),
        };
        let walks = feed::walks(&request);
        let step = move || feed::reply(&self.context, &self.namespace, request);
        if walks {
            store.search(step).await
        } else {
            store.follow(step).await
        }
    }

    fn page(&self) -> Result<Vec<u8>, CallError> {
        let request: Request = from_cbor(&self.request)
            .map_err(|error| invalid(format!("the search cannot be read: {error}")))?;
        let page = Walk::new(&self.context, &self.namespace, &request.query, true)?.page(&request);
        page.map(|page| to_cbor(&page))
            .map_err(|error| CallError::Unavailable {
                shard: self.context.id,
                reason: format!("the store cannot be searched: {error}"),
            })
    }
}

/// A search that waits for the confirmation of the owner.
struct Waiting {
    search: Search,
    deadline: Instant,
    reply: ReplyTo,
}

impl RemoteCaller for Waiting {
    fn answer(self: Box<Self>, confirmed: CallResponse) {
        let Self {
            search,
            deadline,
            reply,
        } = *self;
        let Some(meta) = confirmed.reply().map(|empty| empty.meta) else {
            return reply.respond(confirmed);
        };
        let context = search.context.clone();
        let page = search.on_thread();
        context.tasks.spawn_until_stop(async move {
            let page = tokio::time::timeout_at(deadline, page)
                .await
                .ok()
                .flatten()
                .unwrap_or_else(|| {
                    let reason = "a page of the search was not read in time".into();
                    Err(CallError::Unavailable {
                        shard: meta.shard,
                        reason,
                    })
                });
            reply.send(page.map(|output| CallReply { meta, output }));
        });
    }
}
