//! The owner's side of feeds: sends the items of far connections as they are committed.
//!
//! The shards know only polls. A feed repeats the last poll of each connection after every answer, and says in it what is already on the
//! way. So all rules for polls hold for feeds.
//!
//! Invariant: a feed answers each attempt of a gateway with all items after the version in its first poll, in order, until it sends an
//! error.
//! Not here: which items a connection gets, and when a gateway has too many that it has not acknowledged (`clinch-shard`); the gateway's
//! side (`clinch-client`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use clinch_client::FeedFrame;
use clinch_shard::ReplyTo;
use clinch_transport::{InboundExchange, PeerId};
use clinch_types::{
    ActorError, CallError, CallOp, CallReply, CallRequest, ConnId, Epoch, Polled, ShardId, codec, wire,
};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::regions::Arrival;
use super::{Dispatcher, read_call};

/// How long a shard may take to answer. It answers within ten seconds, and may wait for its next owner meanwhile.
const ANSWER_MAX: Duration = Duration::from_secs(25);
/// After this time without a poll, a connection counts as given up by its gateway. A gateway polls after each answer.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Maximum number of questions to shards that one feed has open. Further polls of its gateway wait in the stream.
const QUESTIONS_MAX: usize = 1 << 17;

type Answer = Result<CallReply, CallError>;

/// The feed to one gateway.
struct Feed {
    dispatcher: Arc<Dispatcher>,
    followed: BTreeMap<ConnId, Followed>,
    /// The answers that the shards owe. `None` if another question about the connection has replaced this one.
    answers: FuturesUnordered<BoxFuture<'static, (Question, Option<Answer>)>>,
    /// The number of the last question.
    asked: u64,
}

/// A question to a shard for the items of a connection.
struct Question {
    conn: ConnId,
    attempt: u64,
    number: u64,
}

/// A connection of the gateway.
struct Followed {
    attempt: u64,
    /// The last poll of the gateway.
    poll: CallRequest,
    polled_at: Instant,
    /// The gateway has received all items up to this version.
    seen: u64,
    /// All items up to this version are on the way.
    sent: u64,
    epoch: Epoch,
    /// The number of the last question to the shard.
    asked: u64,
}

/// Serves a feed until its gateway ends it. Dropping the future ends it, too.
pub(crate) async fn serve(dispatcher: Arc<Dispatcher>, inbound: InboundExchange) {
    let InboundExchange {
        from,
        mut out,
        mut input,
        ..
    } = inbound;
    let mut feed = Feed {
        dispatcher,
        followed: BTreeMap::new(),
        answers: FuturesUnordered::new(),
        asked: 0,
    };
    let mut buffer = BytesMut::new();
    loop {
        tokio::select! {
            biased;
            Some((question, answer)) = feed.answers.next(), if !feed.answers.is_empty() => {
                if let Some(frame) = feed.answered(&question, answer)
                    && out.write(frame).await.is_err()
                {
                    return;
                }
            }
            read = input.read(), if feed.answers.len() < QUESTIONS_MAX => {
                // The gateway has no far connection left, or cannot be reached.
                let Ok(Some(bytes)) = read else { return };
                buffer.extend_from_slice(&bytes);
                if let Err(reason) = feed.read(&from, &mut buffer) {
                    return crate::warn!(%from, reason, "a feed is refused");
                }
            }
        }
    }
}

impl Feed {
    /// Takes the polls of the gateway from the buffer.
    fn read(&mut self, from: &PeerId, buffer: &mut BytesMut) -> Result<(), String> {
        while let Some(frame) = FeedFrame::take(buffer)? {
            let poll = read_call(from, &frame.body, Arrival::Aimed).map_err(|refusal| refusal.message)?;
            self.polled(frame.attempt, poll)?;
        }
        Ok(())
    }

    fn polled(&mut self, attempt: u64, poll: CallRequest) -> Result<(), String> {
        let CallOp::Poll { conn, seen, epoch } = poll.op else {
            return Err("a feed takes only polls for events".into());
        };
        let known = self.followed.get(&conn);
        let known = known.filter(|followed| followed.attempt == attempt);
        let followed = Followed {
            attempt,
            poll,
            polled_at: Instant::now(),
            seen,
            sent: known.map_or(seen, |followed| followed.sent.max(seen)),
            epoch: known.map_or(epoch, |followed| followed.epoch),
            asked: 0,
        };
        self.followed.insert(conn, followed);
        self.ask(conn);
        Ok(())
    }

    /// Asks the shard for items that are not on the way. The question also acknowledges, and replaces the one before.
    fn ask(&mut self, conn: ConnId) {
        let Some(followed) = self.followed.get_mut(&conn) else {
            return;
        };
        self.asked += 1;
        followed.asked = self.asked;
        let request = CallRequest {
            op: CallOp::Follow {
                conn,
                seen: followed.seen,
                sent: followed.sent,
                epoch: followed.epoch,
            },
            ..followed.poll.clone()
        };
        let (reply, answer) = oneshot::channel();
        let question = Question {
            conn,
            attempt: followed.attempt,
            number: self.asked,
        };
        let deadline = Instant::now() + ANSWER_MAX;
        self.dispatcher
            .route(Box::new(request), deadline, ReplyTo::Local(reply), Arrival::Aimed);
        self.answers
            .push(async move { (question, answer.await.ok().map(wire::pack_response)) }.boxed());
    }

    /// Handles the answer of a shard. Returns the frame for the gateway.
    fn answered(&mut self, question: &Question, answer: Option<Answer>) -> Option<Bytes> {
        let Question {
            conn,
            attempt,
            number,
        } = *question;
        // An earlier attempt has had items that this one has not.
        let followed = self.followed.get_mut(&conn);
        let followed = followed.filter(|followed| followed.attempt == attempt)?;
        let is_last = followed.asked == number;
        let answer = match answer {
            Some(Ok(reply)) => followed.sends(reply),
            // The question after it gets the same error, or is answered.
            _ if !is_last => return None,
            Some(Err(error)) => Err(error),
            None => Err(given_up(
                "another feed follows the connection, or the shard has closed",
            )),
        };
        let answer = answer.and_then(|reply| match followed.polled_at.elapsed() < SILENCE_MAX {
            true => Ok(reply),
            false => Err(given_up("the gateway did not poll for the connection")),
        });
        if answer.is_err() {
            self.followed.remove(&conn);
        } else if is_last {
            self.ask(conn);
        }
        let body = codec::encode(&answer).or_else(|error| {
            let error = CallError::from(ActorError::internal(&error.to_string()));
            codec::encode(&Answer::Err(error))
        });
        let body = body.ok()?.into();
        Some(FeedFrame { conn, attempt, body }.encode())
    }
}

impl Followed {
    /// Notes that the items of an answer are on the way.
    fn sends(&mut self, reply: CallReply) -> Answer {
        let polled = codec::decode::<Polled>(&reply.output)
            .map_err(|error| CallError::from(ActorError::internal(&error.to_string())))?;
        let last = polled.items.last().map_or(0, |(version, _)| *version);
        (self.sent, self.epoch) = (self.sent.max(last), polled.epoch);
        Ok(reply)
    }
}

/// The error that makes a gateway poll again, if it still needs the connection.
fn given_up(reason: &str) -> CallError {
    let (shard, reason) = (ShardId(0), reason.to_owned());
    CallError::Unavailable { shard, reason }
}
