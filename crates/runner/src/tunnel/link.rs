//! All tunnels from the gateway of one node to the runners of another share one exchange, because a peer may have only so many.
//!
//! Bytes: for each message its length (32 bits, little endian), then the id of its tunnel and the message. The node of the runners first
//! sends one byte, which shows that it serves links.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use clinch_transport::{Exchange, InStream, InboundExchange, OutStream};
use clinch_types::codec::{self, Decode, Encode};
use clinch_types::{NodeId, kind};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::repeats::Recent;
use super::{Down, DownTo, Downlink, Open, TunnelId, Up, client_gone};
use crate::directory::LIST_LASTS;
use crate::runners::Runners;
use crate::socket::Inbox;

/// Timeout for the beginning of a link.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Time between two checks whether the other node is alive.
const SILENCE_LOOK: Duration = Duration::from_millis(100);
/// Bytes of one message, with its headers.
const LINK_MESSAGE_MAX: usize = crate::MESSAGE_MAX + (1 << 20);
/// Bytes after which a write is not joined with further messages.
const WRITE_BYTES: usize = 256 << 10;
/// Messages that are taken from the queue at once.
const BATCH_MAX: usize = 1024;
/// The header of a link. Without it, release 0.1.3 sends no [`Down::Repeat`].
const READS_REPEATS: &[u8] = &[1];

/// The links of this node's gateway.
#[derive(Default)]
pub(crate) struct Links(Mutex<BTreeMap<NodeId, Slot>>);

/// Locked while its link begins.
type Slot = Arc<tokio::sync::Mutex<Option<Arc<Link>>>>;

/// The end of a link at the gateway.
pub(super) struct Link {
    up: mpsc::UnboundedSender<(TunnelId, Up)>,
    /// `None` when the link has ended.
    tunnels: Mutex<Option<BTreeMap<TunnelId, mpsc::UnboundedSender<Down>>>>,
    /// Whether the other node may be dead. Then no tunnel begins.
    is_silent: AtomicBool,
}

impl Links {
    pub(super) async fn to(&self, runners: &Runners, node: NodeId) -> Result<Arc<Link>, String> {
        let slot = self.0.lock().entry(node).or_default().clone();
        let link = async {
            let mut slot = slot.lock().await;
            if let Some(link) = slot.as_ref().filter(|link| link.tunnels.lock().is_some()) {
                return Ok(link.clone());
            }
            let exchange = runners.transport.exchange(
                node,
                kind::TUNNELS,
                Bytes::from_static(READS_REPEATS),
                CONNECT_MAX,
            );
            let mut exchange = exchange.await.map_err(|error| error.to_string())?;
            exchange.input.read().await.map_err(|error| error.to_string())?;
            let (up, ups) = mpsc::unbounded_channel();
            let tunnels = Mutex::new(Some(BTreeMap::new()));
            let link = Arc::new(Link {
                up,
                tunnels,
                is_silent: AtomicBool::new(false),
            });
            runners
                .tasks
                .spawn_until_stop(EndsLink(link.clone()).run(exchange, ups));
            Ok(slot.insert(link).clone())
        };
        let link = tokio::time::timeout(CONNECT_MAX, Box::pin(link)).await;
        link.unwrap_or_else(|_| Err(format!("node {node}, which has the runner, does not answer")))
    }
}

impl Link {
    pub(super) fn open(
        &self,
        id: TunnelId,
        open: Open,
        down: mpsc::UnboundedSender<Down>,
    ) -> Result<(), String> {
        if self.is_silent.load(Ordering::Relaxed) {
            return Err("the node of the runner does not answer".into());
        }
        let mut tunnels = self.tunnels.lock();
        tunnels
            .as_mut()
            .ok_or("the link to the node of the runner has ended")?
            .insert(id, down);
        drop(self.up.send((id, Up::Open(Box::new(open)))));
        Ok(())
    }

    pub(super) fn send(&self, id: TunnelId, up: Up) {
        if let (Up::Close(_), Some(tunnels)) = (&up, &mut *self.tunnels.lock()) {
            tunnels.remove(&id);
        }
        // If the link has ended, the tunnel learns it from its receiver.
        drop(self.up.send((id, up)));
    }

    /// `None` if the link must end, because the other node repeats what this one does not know.
    fn deliver(&self, recent: &mut Recent, id: TunnelId, down: Down) -> Option<()> {
        let mut tunnels = self.tunnels.lock();
        let tunnels = tunnels.as_mut()?;
        match &down {
            Down::Message(frame) => recent.add(frame),
            Down::Repeat { age, to } => {
                let (ids, frame) = (recent.successors.unpack(to)?, recent.get(*age)?);
                for tunnel in ids.into_iter().filter_map(|id| tunnels.get(&TunnelId(id))) {
                    drop(tunnel.send(Down::Message(frame.clone())));
                }
                return Some(());
            }
            _ => {}
        }
        let is_last = down.is_last();
        drop(tunnels.get(&id).map(|tunnel| tunnel.send(down)));
        if is_last {
            tunnels.remove(&id);
        }
        Some(())
    }
}

/// Ends all tunnels of a link when it is dropped.
struct EndsLink(Arc<Link>);

impl EndsLink {
    async fn run(self, exchange: Exchange, mut ups: mpsc::UnboundedReceiver<(TunnelId, Up)>) {
        let (link, silent_for) = (self.0.clone(), exchange.silent_for());
        // Open tunnels cannot be repeated at another node, so they outlast a short silence.
        let silence = async move {
            loop {
                let silent = silent_for();
                if silent.is_some_and(|time| time >= LIST_LASTS) {
                    return;
                }
                link.is_silent.store(silent.is_some(), Ordering::Relaxed);
                tokio::time::sleep(SILENCE_LOOK).await;
            }
        };
        let ((out, input), mut recent) = (exchange.split(), Recent::default());
        tokio::select! {
            biased;
            _ = read(input, |(id, down)| self.0.deliver(&mut recent, id, down)) => {}
            _ = write(out, &mut ups, |ups| (ups, ())) => {}
            () = silence => {}
        }
    }
}

impl Drop for EndsLink {
    fn drop(&mut self) {
        *self.0.tunnels.lock() = None;
    }
}

/// The tunnels of a link at the node of the runners. Dropping it closes them.
#[derive(Default)]
struct Served(Mutex<BTreeMap<TunnelId, Inbox>>);

impl Drop for Served {
    fn drop(&mut self) {
        for (id, inbox) in std::mem::take(self.0.get_mut()) {
            inbox.up(id, client_gone());
        }
    }
}

impl Runners {
    /// Serves the link of another node's gateway until it breaks.
    pub async fn serve_link(self: Arc<Self>, gateway: NodeId, exchange: InboundExchange) {
        let InboundExchange { mut out, input, .. } = exchange;
        if out.write(Bytes::from_static(&[codec::FORMAT])).await.is_err() {
            return;
        }
        let (served, (sender, mut downs)) = (Served::default(), mpsc::unbounded_channel());
        let reading = read(input, |(id, up)| {
            let mut served = served.0.lock();
            match up {
                Up::Open(open) => {
                    let downlink = Downlink::new(id, gateway, DownTo::Link(sender.clone()));
                    served.extend(self.sockets.open(*open, downlink).map(|inbox| (id, inbox)));
                }
                Up::Close(_) => served
                    .remove(&id)
                    .into_iter()
                    .zip([up])
                    .for_each(|(inbox, up)| inbox.up(id, up)),
                up => served
                    .get(&id)
                    .into_iter()
                    .zip([up])
                    .for_each(|(inbox, up)| inbox.up(id, up)),
            }
            Some(())
        });
        let mut recent = Recent::default();
        let writing = write(out, &mut downs, |batch| {
            let (downs, shares): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .map(|(id, down, share)| ((id, down), share))
                .unzip();
            for (id, _) in downs.iter().filter(|(_, down)| down.is_last()) {
                served.0.lock().remove(id);
            }
            (recent.shorten(downs), shares)
        });
        tokio::select! {
            biased;
            _ = reading => {}
            _ = writing => {}
        }
    }
}

/// Reads messages until the stream breaks or has something else, or `take` returns `None`.
async fn read<T: Decode<()>>(mut input: InStream, mut take: impl FnMut(T) -> Option<()>) -> Option<()> {
    let mut buffer = BytesMut::new();
    loop {
        buffer.extend_from_slice(&input.read().await.ok()??);
        while let Some((len, rest)) = buffer.split_first_chunk() {
            let len = Some(u32::from_le_bytes(*len) as usize).filter(|len| *len <= LINK_MESSAGE_MAX)?;
            let Some(message) = rest.get(..len) else { break };
            // The limit of `codec` is lower.
            let decoded = bincode::decode_from_slice(
                message,
                bincode::config::standard().with_limit::<LINK_MESSAGE_MAX>(),
            );
            take(decoded.ok().filter(|(_, read)| *read == len)?.0)?;
            buffer.advance(size_of::<u32>() + len);
            if len > 4 * WRITE_BYTES {
                // Frees the memory of a long message.
                buffer = BytesMut::from(&buffer[..]);
            }
        }
    }
}

/// Writes messages until the stream breaks. Those that wait share a write. `messages_of` also returns what is held until they are written.
async fn write<T, M: Encode, H>(
    mut out: OutStream,
    items: &mut mpsc::UnboundedReceiver<T>,
    mut messages_of: impl FnMut(Vec<T>) -> (Vec<M>, H),
) -> Option<()> {
    loop {
        let (mut batch, mut bytes) = (Vec::new(), Vec::new());
        if items.recv_many(&mut batch, BATCH_MAX).await == 0 {
            return None;
        }
        let (messages, _held) = messages_of(batch);
        for message in messages {
            if bytes.len() >= WRITE_BYTES {
                out.write(std::mem::take(&mut bytes).into()).await.ok()?;
            }
            let at = bytes.len();
            bytes.extend_from_slice(&[0; size_of::<u32>()]);
            codec::encode_into(&message, &mut bytes).ok()?;
            let (len, message) = bytes[at..].split_first_chunk_mut()?;
            *len = (message.len() as u32).to_le_bytes();
        }
        out.write(bytes.into()).await.ok()?;
    }
}
