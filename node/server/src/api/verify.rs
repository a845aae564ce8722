//! Compares the replicas of a shard: each reads all its records, and then gives its digest at one log index.
//!
//! Not here: the part of each node (`rpc::verify`).

use std::time::Duration;

use clinch_gateway::RouteRequest;
use clinch_raft::kinds;
use clinch_storage::GroupId;
use clinch_transport::Class;
use clinch_types::{ActorError, NodeId, ShardId, code, codec, group};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::model::{Verdict, Verification, VerifiedReplica};
use super::{NodeBackend, invalid};
use crate::health::ProblemKind;
use crate::rpc::verify::{Answer, Question};

/// Timeout of one question, and the time in which the replicas must reach one index.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// Reads for about a second. Compares the replicas if that was enough.
pub(super) async fn step(node: &NodeBackend, request: &RouteRequest) -> Result<Verification, ActorError> {
    let shard = request.placeholder(0, "the shard")?;
    let (group, nodes) = replicas_of(node, &shard)?;
    let number = request
        .parameter("cursor")?
        .unwrap_or_else(|| node.rng.u128() as u64);
    let mut answers = join_all(
        nodes
            .iter()
            .map(|to| ask(node, *to, group, Question::Read(number))),
    )
    .await;
    let is_running = answers
        .iter()
        .any(|answer| answer.error.is_none() && !answer.is_read);
    let (mut index, until) = (None, Instant::now() + ANSWER_MAX);
    let lacks_digest = |answer: &Answer| answer.error.is_none() && answer.digest.is_none();
    while !is_running && answers.iter().any(lacks_digest) && Instant::now() < until {
        let at = *index.insert(
            answers
                .iter()
                .filter_map(|answer| answer.applied)
                .max()
                .unwrap_or(0),
        );
        let sound = nodes
            .iter()
            .zip(&mut answers)
            .filter(|(_, answer)| answer.error.is_none());
        let mut asked = Vec::new();
        for (to, answer) in sound {
            asked.push(async move {
                *answer = Answer {
                    read: answer.read,
                    ..ask(node, *to, group, Question::DigestAt(at)).await
                }
            });
        }
        join_all(asked).await;
    }
    let digests: Vec<_> = answers.iter().filter_map(|answer| answer.digest).collect();
    let result = if answers.iter().any(|answer| answer.is_damaged)
        || digests.iter().any(|digest| *digest != digests[0])
    {
        Verdict::Different
    } else if is_running {
        Verdict::Running
    } else if digests.len() == nodes.len() {
        Verdict::Equal
    } else {
        Verdict::Incomplete
    };
    let replicas = nodes.into_iter().zip(answers).map(|(node, answer)| {
        let is_behind = !is_running && lacks_digest(&answer);
        VerifiedReplica {
            node,
            read_bytes: answer.read,
            bytes: answer.digest.map_or(answer.size, |digest| digest.bytes),
            records: answer.digest.map(|digest| digest.records),
            digest: answer.digest.map(|digest| format!("{:016x}", digest.hash)),
            error: answer
                .error
                .or(is_behind.then(|| "it has not caught up with the others".into())),
        }
    });
    let cursor = (result == Verdict::Running).then(|| number.to_string());
    Ok(Verification {
        shard,
        result,
        cursor,
        index,
        replicas: replicas.collect(),
    })
}

fn replicas_of(node: &NodeBackend, shard: &str) -> Result<(GroupId, Vec<NodeId>), ActorError> {
    let state = node.control.state();
    let state =
        state.ok_or_else(|| ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, node.lacks_state()))?;
    if shard == "control" {
        let present = state.real_nodes().filter(|node| !node.state.is_gone());
        return Ok((GroupId::CONTROL, present.map(|node| node.id).collect()));
    }
    let found = shard
        .parse()
        .ok()
        .and_then(|id| state.shards.get_key_value(&ShardId(id)));
    let (id, at) =
        found.ok_or_else(|| invalid(format!("there is no shard {shard:?}: `clinch shards` lists them")))?;
    Ok((
        GroupId::shard(*id),
        if at.actual.is_empty() {
            &at.desired
        } else {
            &at.actual
        }
        .clone(),
    ))
}

async fn ask(node: &NodeBackend, to: NodeId, group: GroupId, question: Question) -> Answer {
    let failed = |error: String| Answer {
        error: Some(error),
        ..Answer::default()
    };
    let mut problems = node.health.problems(to).into_iter();
    if let Some(stalled) = problems.find(|problem| problem.kind == ProblemKind::DiskStalled) {
        return failed(stalled.found);
    }
    if let Some(verifier) = node.overview.dispatcher.verifier().filter(|_| to == node.node) {
        return verifier.answer(group, question).await;
    }
    let body = codec::encode(&(group.0, question)).unwrap_or_default();
    match node
        .transport
        .call(to, Class::Control, kinds::VERIFY, body.into(), ANSWER_MAX)
        .await
    {
        Ok(bytes) => codec::decode(&bytes).unwrap_or_else(|error| failed(error.to_string())),
        Err(error) => failed(format!("it does not answer: {error}")),
    }
}
