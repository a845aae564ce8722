//! RivetKit sends an event once for each WebSocket. A link carries it once, and after that only the ids of further tunnels.
//!
//! Invariant: both ends of a link add each [`Down::Message`] to their [`Recent`] in the order of the link, so the two are equal. Its
//! limits are part of the protocol.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Down;
use super::successors::Successors;
use crate::protocol::{Frame, TunnelId};

const RECENT_MAX: usize = 256;
/// The newest message may be longer.
const RECENT_BYTES: usize = 4 << 20;

/// The last messages of a link, the newest first.
#[derive(Default)]
pub(super) struct Recent {
    frames: VecDeque<Arc<Frame>>,
    bytes: usize,
    pub(super) successors: Successors,
}

impl Recent {
    pub(super) fn add(&mut self, frame: &Arc<Frame>) {
        self.bytes += frame.data.len();
        while (self.frames.len() >= RECENT_MAX || self.bytes > RECENT_BYTES)
            && let Some(oldest) = self.frames.pop_back()
        {
            self.bytes -= oldest.data.len();
        }
        self.frames.push_front(frame.clone());
    }

    pub(super) fn get(&self, age: u8) -> Option<&Arc<Frame>> {
        self.frames.get(usize::from(age))
    }

    /// Replaces the messages that the link has carried. The order of each tunnel stays.
    pub(super) fn shorten(&mut self, downs: Vec<(TunnelId, Down)>) -> Vec<(TunnelId, Down)> {
        let (mut short, mut downs) = (Vec::new(), downs.into_iter().peekable());
        while let Some((id, down)) = downs.next() {
            if let Down::Message(frame) = &down {
                if let Some((age, _)) = (0..=u8::MAX).zip(&self.frames).find(|(_, known)| *known == frame) {
                    let is_same =
                        |(_, next): &(_, Down)| matches!(next, Down::Message(next) if next == frame);
                    let more = std::iter::from_fn(|| downs.next_if(is_same)).map(|(id, _)| id.0);
                    let to = self.successors.pack([id.0].into_iter().chain(more));
                    short.push((TunnelId(0), Down::Repeat { age, to }));
                    continue;
                }
                self.add(frame);
            }
            short.push((id, down));
        }
        short
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn link_carries_an_event_once_and_each_tunnel_gets_its_own_messages_in_order() {
        let (mut sender, mut receiver) = (Recent::default(), Recent::default());
        let [mut sent, mut got] = [(); 2].map(|()| BTreeMap::<u64, Vec<Arc<Frame>>>::new());
        let mut copies = 0;
        for event in 0..300_u16 {
            // Two encodings, and two writes. Tunnel 5 gets it twice, and tunnel 7 never.
            for ids in [[9, 4, 5, 5], [8, 6, 1, u64::MAX]] {
                let downs = ids.map(|id| {
                    let frame = Arc::new(Frame {
                        data: event.to_le_bytes().into(),
                        is_binary: id == 1,
                    });
                    sent.entry(id).or_default().push(frame.clone());
                    (TunnelId(id), Down::Message(frame))
                });
                for (id, down) in sender.shorten(downs.into()) {
                    let (age, ids) = match down {
                        Down::Message(frame) => {
                            copies += 1;
                            receiver.add(&frame);
                            (0, vec![id.0])
                        }
                        Down::Repeat { age, to } => (age, receiver.successors.unpack(&to).unwrap()),
                        other => panic!("{other:?}"),
                    };
                    for id in ids {
                        got.entry(id)
                            .or_default()
                            .push(receiver.get(age).unwrap().clone());
                    }
                }
            }
        }
        assert_eq!((copies, got), (600, sent));
    }
}
