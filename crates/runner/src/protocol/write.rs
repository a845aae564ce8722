//! Encodes the messages to runners.

use super::bare::Writer;
use super::{Checkpoint, Input, KvAnswer, KvPair, Protocol, Recipient, SqliteAnswer, ToRunner};

/// The group of errors about SQLite's pages.
const DEPOT: &str = "depot";
/// The reason of an abort: the client has cancelled its request.
const CANCELLED: u8 = 1;

impl ToRunner {
    pub(crate) fn encode(&self, protocol: Protocol) -> Vec<u8> {
        let mut w = Writer::default();

        match self {
            Self::Init {
                runner,
                lost_ms,
                stop_ms,
                response_max,
            } => {
                let (lost, stop) = (lost_ms.to_le_bytes(), stop_ms.to_le_bytes());
                match protocol {
                    Protocol::Runner5 => w.tag(0).data(runner).raw(lost),
                    Protocol::Runner6 | Protocol::Runner7 => {
                        w.tag(0).data(runner).raw(lost).raw(stop).bool(false)
                    }
                    Protocol::Envoy6 | Protocol::Envoy8 | Protocol::Envoy9 => {
                        w.tag(0).raw(lost).raw(stop).raw(response_max.to_le_bytes())
                    }
                };
            }
            Self::Start(at, start) => {
                alone(&mut w, 1, at)
                    .tag(0)
                    .data(&start.name)
                    .bool(true)
                    .data(&start.key);
                w.raw(start.created.to_le_bytes())
                    .optional(start.input.as_ref(), Writer::data);
                w.list(&start.hibernating, |w, id| w.raw(id.0.to_le_bytes()));
                if protocol.is_envoy() {
                    // No KV entries are sent in advance.
                    w.bool(false);
                }
                if protocol >= Protocol::Envoy9 {
                    w.optional(start.fork.as_ref(), |w, fork| {
                        w.data(fork.number.to_le_bytes())
                            .data(&fork.actor)
                            .bool(true)
                            .data(&fork.key);
                        // With an empty list of earlier forks, RivetKit keeps the one in the copied database.
                        w.raw(start.created.to_le_bytes()).raw([0])
                    });
                }
            }
            Self::Stop(at, reason) => {
                alone(&mut w, 1, at).tag(1);
                if protocol.is_envoy() {
                    w.tag(*reason as u8);
                }
            }
            Self::AckEvents(at) => {
                alone(&mut w, 2, at);
            }
            Self::Kv(request, answer) => kv(w.tag(3).raw(request.to_le_bytes()), answer),
            Self::Tunnel { id, index, input } => {
                w.tag(4).raw(id.0.to_le_bytes()).raw(index.to_le_bytes());
                tunnel(&mut w, protocol.has_windows(), input);
            }
            Self::Ping(time) => {
                w.tag(5).raw(time.to_le_bytes());
            }
            Self::Sqlite(request, answer) => {
                sqlite(w.tag(request.tag).raw(request.number.to_le_bytes()), answer)
            }
        }
        if protocol >= Protocol::Envoy9 {
            w.raw(self.fields_of_version_9());
        }
        w.0
    }

    /// Version 9 appends an optional group, which stays empty.
    fn fields_of_version_9(&self) -> &'static [u8] {
        match self {
            Self::Start(..)
            | Self::Stop(..)
            | Self::Tunnel {
                input: Input::Request { .. } | Input::Open { .. },
                ..
            } => &[0],
            _ => &[],
        }
    }
}

/// Begins a message whose list has one item.
fn alone<'w>(w: &'w mut Writer, tag: u8, at: &Checkpoint) -> &'w mut Writer {
    w.raw([tag, 1]).data(&at.actor);
    w.raw(at.generation.to_le_bytes()).raw(at.index.to_le_bytes())
}

fn kv(w: &mut Writer, answer: &KvAnswer) {
    fn pairs<'w>(w: &'w mut Writer, pairs: &[KvPair]) -> &'w mut Writer {
        w.list(pairs, |w, (key, _)| w.data(key))
            .list(pairs, |w, (_, value)| w.data(value));
        // The version and the time of an entry are not recorded.
        w.list(pairs, |w, _| w.data([]).raw(0_i64.to_le_bytes()))
    }
    match answer {
        KvAnswer::Error(message) => w.tag(0).data(message),
        KvAnswer::Got(found) => pairs(w.tag(1), found),
        KvAnswer::Listed(found) => pairs(w.tag(2), found),
        KvAnswer::Put => w.tag(3),
        KvAnswer::Deleted => w.tag(4),
        KvAnswer::Dropped => w.tag(5),
    };
}

fn sqlite(w: &mut Writer, answer: &SqliteAnswer) {
    match answer {
        SqliteAnswer::Pages { pages, head } => {
            w.tag(0).list(pages, |w, (page, bytes)| {
                w.raw(page.to_le_bytes()).optional(bytes.as_ref(), Writer::data)
            });
            w.bool(true).raw(head.to_le_bytes())
        }
        SqliteAnswer::Committed { head } => w.tag(0).bool(true).raw(head.to_le_bytes()),
        #[cfg(feature = "sql")]
        SqliteAnswer::Rows(rows) => w.tag(0).raw(rows),
        SqliteAnswer::Number(number) => w.tag(0).raw(number.to_le_bytes()),
        SqliteAnswer::Error { code, message } => w.tag(1).data(DEPOT).data(code).data(message),
    };
}

fn tunnel(w: &mut Writer, has_windows: bool, input: &Input) {
    let recipient = |w: &mut Writer, (actor, generation): &Recipient| {
        w.data(actor);
        if has_windows {
            // No runner has the generation 0.
            w.optional((*generation > 0).then_some(generation), |w, generation| {
                w.raw(generation.to_le_bytes())
            });
        }
    };
    // Version 8 has two more cases before those of WebSockets.
    let of_socket = if has_windows { 5 } else { 3 };
    match input {
        Input::Request { to, head, body } => {
            recipient(w.tag(0), to);
            w.data(&head.method).data(&head.path).map(&head.headers);
            let whole = body.as_ref().filter(|body| !body.is_empty());
            w.optional(whole, Writer::data).bool(body.is_none());
            if has_windows {
                // The response may be streamed.
                w.bool(true);
            }
        }
        Input::Chunk { body, is_last } => {
            w.tag(1).data(body).bool(*is_last);
        }
        Input::Abort(to) => {
            w.tag(2);
            if has_windows {
                recipient(w.bool(true), to);
                w.tag(CANCELLED).bool(false);
            }
        }
        Input::Window(consumed) => {
            w.tag(4).raw(consumed.to_le_bytes());
        }
        Input::Open { to, path, headers } => {
            recipient(w.tag(of_socket), to);
            w.data(path).map(headers);
        }
        Input::Message(frame) => {
            w.tag(of_socket + 1).data(&frame.data).bool(frame.is_binary);
        }
        Input::Close(close) => {
            w.tag(of_socket + 2).bool(true).raw(close.code.to_le_bytes());
            w.bool(true).data(&close.reason);
        }
    }
}
