//! Waits for a change of the leadership of a group.
//!
//! The server metrics of a follower change with each append, which would wake the task of the shard in each round. So a follower
//! watches only the vote. Its tick notices the rest, such as a leader that has left the group.

use clinch_storage::TypeConfig;
use clinch_storage::raft::Vote;
use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::VoteProgress;
use openraft::type_config::alias::WatchReceiverOf;

/// Returns when `server` may show another leadership. Cancel-safe.
///
/// # Errors
/// When the group has ended.
pub(super) async fn next(
    server: &mut WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    votes: &mut VoteProgress<TypeConfig>,
    followed: Option<Vote>,
) -> Result<(), ()> {
    if followed.is_some() {
        votes.wait_until(|vote| *vote != followed).await.map_err(drop)?;
    }
    server.changed().await.map_err(drop)
}
