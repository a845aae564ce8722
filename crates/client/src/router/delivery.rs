//! The attempts of a call: straight to an owner that is known, or after a search for its shard and region.
//!
//! Invariant: a first attempt that fails continues in the retry loop, under the same request id.
//! Nearly all calls end with their first attempt. Everything else is boxed, so that their futures are small.
//! Not here: the retry loop (`router`), the search in regions (`regions::homes`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::OutgoingCall;
use clinch_types::{
    CallError, CallOp, CallReply, CallRequest, CallResponse, NodeId, PlainCall, ShardId, Slot, kind, planted,
    wire,
};
use tokio::time::Instant;

use super::call::Patience;
use super::failure::Attempt;
use super::ordering::Place;
use super::regions::homes::Search;
use super::request::{To, encode, encode_for, kind_for};
use super::{LocalShards, RoutedCall, Router};

impl Router {
    /// Delivers a request that has its id.
    pub(crate) async fn deliver(
        &self,
        request: &mut CallRequest,
        now: Instant,
        (deadline, patience): (Instant, Patience),
    ) -> CallResponse {
        if let Err(error) = request.check() {
            return CallResponse::failed(error);
        }
        self.keep_fresh(now);
        request.region_hint = None;
        let has_conn = request
            .client
            .as_ref()
            .is_some_and(|client| client.conn.is_some());
        let may_be_direct = !has_conn && !matches!(request.op, CallOp::Poll { .. });
        let Some((shard, node)) = self.known_way(request.target.slot()).filter(|_| may_be_direct) else {
            return Box::pin(self.search_and_send(request, (deadline, patience))).await;
        };
        let first = match self.local_at(node) {
            Some(local) => Ok(local.call(request.clone(), deadline).await),
            None => {
                let left = deadline.saturating_duration_since(now);
                self.call_node((shard, node), request, encode_for(shard, request), left)
                    .await
            }
        };
        match self.if_final(shard, node, first) {
            Ok(response) => response,
            Err(first) => Box::pin(self.go_on(request, (deadline, patience), (shard, node), first)).await,
        }
    }

    /// As [`Router::call`], for an action of a handle without options.
    pub(crate) async fn call_plain(
        &self,
        call: PlainCall,
        timeout: Option<Duration>,
    ) -> Result<CallReply, CallError> {
        let general = |call| RoutedCall::of(OutgoingCall::plain(call, timeout));
        let is_remote = |(_, node): &(ShardId, NodeId)| self.local_at(*node).is_none();
        let Some((shard, node)) = self.known_way(call.slot()).filter(is_remote) else {
            return Box::pin(self.call(general(call))).await;
        };
        let (now, limit) = (Instant::now(), self.time_limit(timeout));
        self.keep_fresh(now);
        let (ticket, floor) = self.inner.near.open(now);
        let body = encode(&call.request(ticket.request(), floor));
        let first = self
            .remote(node, kind::CALL, body, limit)
            .await
            .map(CallResponse::from);
        match self.if_final(shard, node, first) {
            Ok(response) => response.into_result(),
            Err(first) => {
                Box::pin(async {
                    let mut call = general(call);
                    call.request.set_id(ticket.request(), floor);
                    self.go_on(
                        &call.request,
                        (now + limit, call.patience()),
                        (shard, node),
                        first,
                    )
                    .await
                    .into_result()
                })
                .await
            }
        }
    }

    /// One attempt at another node. `body` is the encoded request.
    async fn call_node(
        &self,
        (shard, node): (ShardId, NodeId),
        request: &CallRequest,
        body: Bytes,
        left: Duration,
    ) -> Attempt {
        let packed = self.remote(node, kind_for(shard, request), body, left).await?;
        Ok(wire::unpack_response(packed, request))
    }

    /// The shard and the node of the first attempt, if the call needs no search.
    fn known_way(&self, slot: Slot) -> Option<(ShardId, NodeId)> {
        let way = self.inner.known.only_way(slot);
        way.filter(|(shard, node)| shard.is_in_first_region() && !self.is_cut_off(*node))
    }

    fn local_at(&self, node: NodeId) -> Option<&Arc<dyn LocalShards>> {
        self.inner.local.as_ref().filter(|local| local.node() == node)
    }

    /// The response to a first attempt, if nothing is left to do.
    fn if_final(&self, shard: ShardId, node: NodeId, first: Attempt) -> Result<CallResponse, Box<Attempt>> {
        match first {
            Ok(response) if response.reply().is_some() && !is_carried(shard, &response) => {
                self.inner.known.answered(shard, node);
                Ok(response)
            }
            other => Err(Box::new(other)),
        }
    }

    /// Continues a call after a first attempt that is not final.
    async fn go_on(
        &self,
        request: &CallRequest,
        (deadline, patience): (Instant, Patience),
        (shard, node): (ShardId, NodeId),
        first: Box<Attempt>,
    ) -> CallResponse {
        let (to, first) = (To::actor(shard, request), Some((node, first)));
        let response = self
            .send_to(to, request, (deadline, patience), &mut None, first)
            .await;
        if is_carried(shard, &response) {
            Box::pin(self.learn_homes(deadline)).await;
        }
        response
    }

    async fn search_and_send(
        &self,
        request: &mut CallRequest,
        (deadline, patience): (Instant, Patience),
    ) -> CallResponse {
        let conn = request.client.as_ref().and_then(|client| client.conn);
        let mut place = conn.map(|conn| self.inner.order.enter(conn));
        let shard = self.shard_of(&request.target, deadline).await;
        let (shard, search) = match shard.and_then(|shard| Ok((shard, self.search(request)?))) {
            Ok(found) => found,
            Err(error) => return CallResponse::failed(error),
        };
        let Some(search) = search else {
            let to = To::actor(shard, request);
            let response = self
                .send_to(to, request, (deadline, patience), &mut place, None)
                .await;
            if is_carried(shard, &response) {
                Box::pin(self.learn_homes(deadline)).await;
            }
            return response;
        };
        Box::pin(self.send_along(search, shard, request, (deadline, patience), &mut place)).await
    }

    /// Sends a call from region to region, until one has the answer. `shard` is that of the first region.
    pub(crate) async fn send_along(
        &self,
        mut search: Search,
        shard: ShardId,
        request: &mut CallRequest,
        (deadline, patience): (Instant, Patience),
        place: &mut Option<Place<'_>>,
    ) -> CallResponse {
        loop {
            let to = self.stop_of(&search, shard, request);
            let patience = (deadline, search.patience(patience));
            let called = self.send_to(to, request, patience, place, None).await;
            if let Some(result) = self.follow(&mut search, request, called, deadline).await {
                return result;
            }
        }
    }

    /// Sends a call to the owner of a shard, with retries. `first` is the first attempt, if it is over.
    fn send_to(
        &self,
        to: To<'_>,
        request: &CallRequest,
        (deadline, patience): (Instant, Patience),
        place: &mut Option<Place<'_>>,
        first: Option<(NodeId, Box<Attempt>)>,
    ) -> impl Future<Output = CallResponse> {
        // Most attempts send the same bytes.
        let mut encoded: Option<((u8, bool), Bytes)> = None;
        self.route(
            to,
            (deadline, patience),
            place,
            first,
            move |node, shard, is_unsure| {
                let form = (kind_for(shard, request), is_unsure);
                let local = self.local_at(node);
                let body = match (&local, &encoded) {
                    (Some(_), _) => Bytes::new(),
                    (None, Some((known, body))) if *known == form => body.clone(),
                    (None, _) if is_unsure => encoded
                        .insert((form, encode_for(shard, &request.as_uncertain_retry())))
                        .1
                        .clone(),
                    (None, _) => encoded.insert((form, encode_for(shard, request))).1.clone(),
                };
                let body = if planted!("retry-under-new-id") {
                    let mut anew = request.clone();
                    anew.id = self.inner.near.open(Instant::now()).0.request();
                    encode_for(shard, &anew)
                } else {
                    body
                };
                async move {
                    if let Some(local) = local {
                        let request = if is_unsure {
                            request.as_uncertain_retry()
                        } else {
                            request.clone()
                        };
                        return Ok(local.call(request, deadline).await);
                    }
                    if let Some(poll) = self.far_poll(node, request)
                        && let Some(answer) = Box::pin(self.poll_feed(node, poll, deadline)).await
                    {
                        return answer;
                    }
                    let left = deadline.saturating_duration_since(Instant::now());
                    self.call_node((shard, node), request, body, left).await
                }
            },
        )
    }
}

/// Whether a node has carried the call to another region. With newer routes, the next call goes there at once.
fn is_carried(shard: ShardId, response: &CallResponse) -> bool {
    shard.is_in_first_region()
        && response
            .reply()
            .is_some_and(|reply| !reply.meta.shard.is_in_first_region())
}
