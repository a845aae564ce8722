//! Decodes the messages of runners.

use super::bare::{Malformed, Read, Reader};
use super::{
    Checkpoint, Close, Event, Frame, FromRunner, KvOp, KvQuery, Output, Page, Protocol, ResponseHead, SqlOp,
    SqliteOp, SqliteRequest, TunnelId,
};

/// The state in the KV entry of RivetKit up to 2.2.1. Before it are a version, the input, and whether the actor was created.
pub(crate) fn read_state(r: &mut Reader<'_>) -> Read<Vec<u8>> {
    r.u16()?;
    r.optional(Reader::slice)?;
    r.bool()?;
    r.data()
}

impl FromRunner {
    pub(crate) fn decode(protocol: Protocol, bytes: &[u8]) -> Result<Self, Malformed> {
        let r = &mut Reader::new(bytes);
        let (is_envoy, first_sql) = (protocol.is_envoy(), protocol.first_sql_tag());
        let message = match r.u8()? {
            0 => hello(protocol, r)?,
            1 => Self::Events(r.list(|r| Ok((checkpoint(r)?, event(r)?)))?),
            2 => r.list(checkpoint).map(|_| Self::AckCommands)?,
            3 => Self::Stopping,
            4 => r.i64().map(|_| Self::Pong)?,
            5 => Self::Kv {
                actor: r.text()?,
                request: r.u32()?,
                op: kv(protocol, r)?,
            },
            6 => {
                let (id, _index) = (TunnelId(r.u64()?), r.u16()?);
                Self::Tunnel(id, output(protocol, r)?)
            }
            tag if is_envoy && tag < first_sql => sqlite(tag, r)?,
            tag if is_envoy && tag < first_sql + 3 => {
                let (request, _namespace) = (request(tag, r)?, r.slice()?);
                Self::Sql {
                    request,
                    actor: r.text()?,
                    generation: r.u64()?,
                    op: SqlOp::decode(tag - first_sql, r)?,
                }
            }
            tag => return unknown("a message", tag),
        };
        r.end().map(|()| message)
    }
}

fn unknown<T>(what: &'static str, tag: u8) -> Read<T> {
    Err(Malformed::Tag { what, tag })
}

fn hello(protocol: Protocol, r: &mut Reader<'_>) -> Read<FromRunner> {
    let mut pool = None;
    if !protocol.is_envoy() {
        pool = Some((r.text()?, r.u32()?));
        let _slots = r.u32()?;
    }
    let names = r.optional(Reader::map)?.unwrap_or_default();
    Ok(FromRunner::Hello {
        pool,
        names: names.into_iter().map(|(name, _)| name).collect(),
        metadata: r.optional(Reader::text)?,
    })
}

fn checkpoint(r: &mut Reader<'_>) -> Read<Checkpoint> {
    Ok(Checkpoint {
        actor: r.text()?,
        generation: r.u32()?,
        index: r.i64()?,
    })
}

fn event(r: &mut Reader<'_>) -> Read<Event> {
    Ok(match r.u8()? {
        0 if r.bool()? => Event::WantsStop,
        0 => Event::WantsSleep,
        1 if r.bool()? => Event::Stopped {
            is_ok: !r.bool()?,
            message: r.optional(Reader::text)?,
        },
        1 => Event::Running,
        2 => Event::SetAlarm(r.optional(Reader::i64)?),
        tag => return unknown("an event", tag),
    })
}

fn kv(protocol: Protocol, r: &mut Reader<'_>) -> Read<KvOp> {
    Ok(match r.u8()? {
        0 => KvOp::Get(r.list(Reader::data)?),
        1 => KvOp::List {
            query: match r.u8()? {
                0 => KvQuery::All,
                1 => KvQuery::Range {
                    start: r.data()?,
                    end: r.data()?,
                    excludes_end: r.bool()?,
                },
                2 => KvQuery::Prefix(r.data()?),
                tag => return unknown("a KV query", tag),
            },
            is_reversed: r.optional(Reader::bool)?.unwrap_or(false),
            limit: r.optional(Reader::u64)?,
        },
        2 => KvOp::Put(r.list(Reader::data)?, r.list(Reader::data)?),
        3 => KvOp::Delete(r.list(Reader::data)?),
        4 if protocol < Protocol::Runner7 => KvOp::Drop,
        4 => KvOp::DeleteRange(r.data()?, r.data()?),
        5 if protocol >= Protocol::Runner7 => KvOp::Drop,
        tag => return unknown("a KV request", tag),
    })
}

fn output(protocol: Protocol, r: &mut Reader<'_>) -> Read<Output> {
    let tag = r.u8()?;
    // Version 8 has two more cases after the third.
    let shifted = if protocol.has_windows() || tag < 3 {
        tag
    } else {
        tag.saturating_add(2)
    };
    Ok(match shifted {
        0 => Output::Response(ResponseHead {
            status: r.u16()?,
            headers: r.map()?,
            body: r.optional(Reader::data)?.unwrap_or_default(),
            has_chunks: r.bool()?,
        }),
        1 => Output::Chunk {
            body: r.data()?,
            is_last: r.bool()?,
        },
        2 => {
            if protocol.has_windows() {
                let _reason = (r.u8()?, r.optional(Reader::slice)?);
            }
            Output::Abort
        }
        3 => Output::Window(r.u64()?),
        4 => Output::CancelBody,
        5 => Output::Opened {
            hibernates: r.bool()?,
        },
        6 => Output::Message(Frame {
            data: r.data()?,
            is_binary: r.bool()?,
        }),
        7 => Output::Ack(r.u16()?),
        8 => Output::Close {
            close: Close {
                code: r.optional(Reader::u16)?.unwrap_or(1000),
                reason: r.optional(Reader::text)?.unwrap_or_default(),
            },
            hibernates: r.bool()?,
        },
        _ => return unknown("a message of a tunnel", tag),
    })
}

fn request(tag: u8, r: &mut Reader<'_>) -> Read<SqliteRequest> {
    Ok(SqliteRequest {
        number: r.u32()?,
        tag: tag - 1,
    })
}

fn pages(r: &mut Reader<'_>) -> Read<Vec<Page>> {
    r.list(|r| Ok((r.u32()?, r.data()?)))
}

fn sqlite(tag: u8, r: &mut Reader<'_>) -> Read<FromRunner> {
    let (request, actor) = (request(tag, r)?, r.text()?);
    let number = |r: &mut Reader<'_>| r.optional(Reader::u64);
    let generation;
    let op = match tag {
        7 => {
            let pages = r.list(Reader::u32)?;
            generation = number(r)?;
            SqliteOp::GetPages {
                pages,
                head: number(r)?,
            }
        }
        8 => {
            let (pages, size, _now) = (pages(r)?, r.u32()?, r.i64()?);
            generation = number(r)?;
            SqliteOp::Commit {
                pages,
                size,
                head: number(r)?,
            }
        }
        9 => {
            generation = number(r)?;
            SqliteOp::StageBegin { head: number(r)? }
        }
        10 => {
            generation = number(r)?;
            SqliteOp::StageSegment {
                txid: r.u64()?,
                first: r.u32()?,
                pages: pages(r)?,
            }
        }
        _ => {
            generation = number(r)?;
            let (txid, size, _now) = (r.u64()?, r.u32()?, r.i64()?);
            let firsts = r.list(Reader::u32)?;
            SqliteOp::Finalize { txid, size, firsts }
        }
    };
    Ok(FromRunner::Sqlite {
        actor,
        generation,
        request,
        op,
    })
}
