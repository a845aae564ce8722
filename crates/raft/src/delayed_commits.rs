//! Delays appends that only announce a commit, so that the next append with entries can replace them.
//!
//! A follower learns of a commit from the next append. When a batch commits, openraft at once sends an append without
//! entries, and a group has only one append to each follower in flight. When clients call in loops, each batch would
//! cost a second round of messages, and the next batch would wait for it. So an append without entries waits a short
//! time for one with entries. No caller waits for it: only the follower applies its entries later, and heartbeats
//! announce commits, too.
//! Invariant: the order of the appends stays, and no append with entries is dropped.
//! Not here: the control group, whose appends are never delayed (`network`).

use std::time::Duration;

use clinch_storage::TypeConfig;
use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

type Append = AppendEntriesRequest<TypeConfig>;

/// Longest delay of a commit. A machine with any work sends the next entries sooner.
const ABOARD_MAX: Duration = Duration::from_millis(20);

/// The appends of one session in order, without those that only announced a commit and were replaced by a later append.
/// The answer to the later append also answers the ones that it replaced.
pub(crate) fn commits_aboard(
    appends: impl Stream<Item = Append> + Send + Unpin + 'static,
) -> impl Stream<Item = Append> + Send + Unpin + 'static {
    // The first append of a session may ask how far the follower's log goes. The leader waits for the answer.
    let session = stream::unfold((appends.fuse(), true), async |(mut appends, first)| {
        let mut append = appends.next().await?;
        if !first && append.entries.is_empty() {
            let until = Instant::now() + ABOARD_MAX;
            while append.entries.is_empty() {
                match timeout_at(until, appends.next()).await {
                    Ok(Some(later)) => append = later,
                    Ok(None) | Err(_) => break,
                }
            }
        }
        Some((append, (appends, false)))
    });
    Box::pin(session)
}

#[cfg(test)]
mod tests {
    use clinch_storage::raft::{Entry, EntryPayload, Vote, log_id};
    use tokio::sync::mpsc;

    use super::*;

    /// An append with this number of entries, after the entry at `prev`.
    fn append(prev: u64, entries: u64) -> Append {
        let entry = |index| Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Blank,
        };
        Append {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(1, prev)),
            entries: (prev + 1..=prev + entries).map(entry).collect(),
            leader_commit: Some(log_id(1, prev)),
        }
    }

    /// The next append that is sent: the index of the entry before it, and its number of entries.
    async fn next(sent: &mut (impl Stream<Item = Append> + Unpin)) -> Option<(u64, usize)> {
        let append = sent.next().await?;
        Some((append.prev_log_id?.index, append.entries.len()))
    }

    /// A channel for appends, and the stream that is sent of them.
    fn session() -> (mpsc::Sender<Append>, impl Stream<Item = Append> + Unpin) {
        let (tx, rx) = mpsc::channel(8);
        let appends = stream::unfold(rx, async |mut rx| Some((rx.recv().await?, rx)));
        (tx, commits_aboard(Box::pin(appends)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_travels_with_the_entries_after_it() {
        let (tx, mut sent) = session();
        for append in [append(4, 0), append(4, 1), append(5, 0), append(5, 2)] {
            tx.send(append).await.unwrap();
        }
        let begun = Instant::now();
        assert_eq!(
            next(&mut sent).await,
            Some((4, 0)),
            "the first append is not delayed"
        );
        assert_eq!(next(&mut sent).await, Some((4, 1)));
        assert_eq!(
            next(&mut sent).await,
            Some((5, 2)),
            "this append announces the commit of 5"
        );
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn last_commit_is_sent_in_time_and_before_the_end() {
        let (tx, mut sent) = session();
        for append in [append(4, 1), append(5, 0), append(5, 0)] {
            tx.send(append).await.unwrap();
        }
        assert_eq!(next(&mut sent).await, Some((4, 1)));
        let begun = Instant::now();
        assert_eq!(
            next(&mut sent).await,
            Some((5, 0)),
            "the second append without entries replaces the first"
        );
        assert_eq!(begun.elapsed(), ABOARD_MAX);
        tx.send(append(5, 0)).await.unwrap();
        drop(tx);
        assert_eq!(next(&mut sent).await, Some((5, 0)));
        assert_eq!(next(&mut sent).await, None);
        assert_eq!(
            begun.elapsed(),
            ABOARD_MAX,
            "the end of the session ends the delay"
        );
    }
}
