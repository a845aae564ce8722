//! The gateway's side of connections, without a real socket.

use std::sync::Arc;

use bytes::Bytes;
use clinch::{Caller, ConnId, Error, OutgoingCall};
use clinch_types::{
    CallOp, CallReply, ClientContext, ConnItem, ConnKind, ConnReply, Epoch, Key, Polled, Target, codec,
};
use serde::Serialize;
use serde_json::json;

pub fn target(name: &str, key: &str) -> Target {
    Target::Key {
        namespace: "default".into(),
        name: name.into(),
        key: Key::new([key]).expect("a short key"),
        create: Some(Default::default()),
    }
}

/// A call with every option at its default.
pub fn outgoing(target: Target, op: CallOp) -> OutgoingCall {
    OutgoingCall::new(target, op)
}

/// The gateway's side of a connection.
#[derive(Clone)]
pub struct Socket {
    /// Carries the calls of the gateway.
    way: Arc<dyn Caller>,
    pub conn: ConnId,
    pub actor: Target,
    pub seen: u64,
    pub epoch: Epoch,
}

pub fn params(user: &str) -> Option<Bytes> {
    Some(clinch::encode(&json!({ "user": user })).expect("CBOR").into())
}

impl Socket {
    pub async fn open(way: &(impl Caller + Clone), room: &Target, user: &str) -> Result<Self, Error> {
        Self::open_with(way, room, params(user), ConnKind::Events, Vec::new()).await
    }

    pub async fn open_with(
        way: &(impl Caller + Clone),
        room: &Target,
        params: Option<Bytes>,
        kind: ConnKind,
        headers: Vec<(String, String)>,
    ) -> Result<Self, Error> {
        let way: Arc<dyn Caller> = Arc::new(way.clone());
        let conn = way.draw_conn().expect("a caller with connections");
        let path = match kind {
            ConnKind::Raw => "/websocket/x?y=1",
            _ => "",
        };
        let path = path.into();
        let open = OutgoingCall {
            params,
            client: Some(Box::new(ClientContext {
                headers,
                ..ClientContext::default()
            })),
            ..outgoing(room.clone(), CallOp::Connect { conn, kind, path })
        };
        let reply = way.call(open).await?;
        Ok(Self {
            way,
            conn,
            actor: Target::Id(reply.meta.actor),
            seen: 0,
            epoch: Epoch(0),
        })
    }

    pub async fn op(&self, op: CallOp) -> Result<CallReply, Error> {
        self.way.call(outgoing(self.actor.clone(), op)).await
    }

    pub async fn subscribe(&self, event: &str) -> Result<CallReply, Error> {
        self.listen(event, true).await
    }

    pub async fn listen(&self, event: &str, on: bool) -> Result<CallReply, Error> {
        let (conn, event) = (self.conn, event.to_owned());
        self.op(CallOp::Subscribe { conn, event, on }).await
    }

    /// Calls an action over the connection. Returns its result, and the number of the last event that must be delivered
    /// before.
    pub async fn act(&self, name: &str, args: impl Serialize) -> Result<(serde_json::Value, u64), Error> {
        let args = clinch::encode(&args).expect("arguments");
        let name = name.to_owned();
        let conn = Some(self.conn);
        let routed = OutgoingCall {
            client: Some(Box::new(ClientContext {
                conn,
                ..ClientContext::default()
            })),
            ..outgoing(self.actor.clone(), CallOp::Action { name, args })
        };
        let reply = self.way.call(routed).await?;
        let reply: ConnReply = codec::decode(&reply.output).expect("an answer of a connection");
        let value = clinch::decode("the result", &reply.output).expect("a result");
        Ok((value, reply.after))
    }

    /// Polls once for new items.
    pub async fn poll(&mut self) -> Result<Vec<(u64, ConnItem)>, Error> {
        let (conn, seen, epoch) = (self.conn, self.seen, self.epoch);
        let reply = self.op(CallOp::Poll { conn, seen, epoch }).await?;
        let polled: Polled = codec::decode(&reply.output).expect("items");
        self.epoch = polled.epoch;
        self.seen = polled.items.last().map_or(self.seen, |(version, _)| *version);
        Ok(polled.items)
    }

    /// The next items, as text: `said:hello`, `text:..`, `close:1000:reason`.
    pub async fn next(&mut self) -> Vec<String> {
        loop {
            let items = self.poll().await.expect("items");
            if !items.is_empty() {
                return items.into_iter().map(|(_, item)| shown(item)).collect();
            }
        }
    }

    /// The next `count` items, as text.
    pub async fn take(&mut self, count: usize) -> Vec<String> {
        let mut all = Vec::new();
        while all.len() < count {
            all.extend(self.next().await);
        }
        all
    }

    pub async fn leave(&self) {
        self.op(CallOp::Disconnect { conn: self.conn })
            .await
            .expect("the end");
    }
}

pub fn shown(item: ConnItem) -> String {
    match item {
        ConnItem::Event { name, args } => {
            let (text,): (String,) = clinch::decode("an event", &args).expect("one text");
            format!("{name}:{text}")
        }
        ConnItem::Message { text: true, data } => format!("text:{}", String::from_utf8_lossy(&data)),
        ConnItem::Message { text: false, data } => format!("bytes:{data:?}"),
        ConnItem::Close { code, reason } => format!("close:{code}:{reason}"),
    }
}

/// Group and code of a refusal.
pub fn refusal(result: Result<impl Sized, Error>) -> String {
    match result {
        Ok(_) => panic!("the call was accepted"),
        Err(error) => format!("{}.{}", error.group(), error.code()),
    }
}
