//! The messages of version 8 that a runner needs to read its actors, from the runner's side.

use std::ops::RangeInclusive;

use clinch_runner::bare::{Malformed, Reader, Writer};
use clinch_types::WallMs;

pub(super) const VERSION: u16 = 8;
/// Tells the engine that this runner takes no more actors, and wants to be rid of those that it has.
pub(super) const STOPPING: [u8; 1] = [3];
/// The group and the code of the error with which all requests to actors are answered.
pub(super) const IMPORTING: (&str, &str) = ("clinch", "importing");
/// After all keys of RivetKit, which begin with a small number.
const KEYS_END: [u8; 64] = [u8::MAX; 64];

/// The place of a command or event among those of a generation.
#[derive(Clone)]
pub(super) struct Checkpoint {
    pub(super) actor: String,
    pub(super) generation: u32,
    pub(super) index: u64,
}

pub(super) enum Command {
    Start { input: Option<Vec<u8>> },
    Stop,
}

#[derive(Clone, Copy)]
pub(super) enum Event {
    Running,
    WantsSleep,
    /// Rivet 2 destroys an actor that stops without [`Event::WantsSleep`] or [`Command::Stop`] before.
    Stopped,
    Alarm(WallMs),
}

pub(super) enum Answer {
    Entries(Vec<(Vec<u8>, Vec<u8>)>),
    /// It may have more pages than were asked for.
    Pages(Vec<(u32, Option<Vec<u8>>)>),
    NoDatabase,
    Error(String),
}

pub(super) enum FromEngine {
    Init,
    Commands(Vec<(Checkpoint, Command)>),
    Answer(u32, Answer),
    Request { tunnel: u64, is_websocket: bool },
    Ping(u64),
    Other,
}

type Read<T> = Result<T, Malformed>;

pub(super) fn read(message: &[u8]) -> Read<FromEngine> {
    let r = &mut Reader::new(message);
    Ok(match r.u8()? {
        0 => FromEngine::Init,
        1 => FromEngine::Commands(r.list(command)?),
        3 => FromEngine::Answer(r.u32()?, entries(r)?),
        4 => match (r.u64()?, r.u16()?, r.u8()?) {
            (tunnel, _, tag @ (0 | 5)) => FromEngine::Request {
                tunnel,
                is_websocket: tag == 5,
            },
            _ => FromEngine::Other,
        },
        5 => FromEngine::Ping(r.u64()?),
        6 => FromEngine::Answer(r.u32()?, pages(r)?),
        _ => FromEngine::Other,
    })
}

fn bytes(r: &mut Reader<'_>) -> Read<Vec<u8>> {
    r.slice().map(<[u8]>::to_vec)
}

fn command(r: &mut Reader<'_>) -> Read<(Checkpoint, Command)> {
    let checkpoint = Checkpoint {
        actor: r.str()?.to_owned(),
        generation: r.u32()?,
        index: r.u64()?,
    };
    let is_stop = r.bool()?;
    if is_stop {
        return r.u8().map(|_reason| (checkpoint, Command::Stop));
    }
    let (_name, _key, _created) = (r.str()?, r.optional(Reader::str)?, r.u64()?);
    let (input, _hibernating) = (r.optional(bytes)?, r.list(Reader::u64)?);
    let _preloaded = r.optional(|r| {
        r.list(|r| Ok((r.slice()?, r.slice()?, r.slice()?, r.u64()?)))?;
        Ok((r.list(Reader::slice)?, r.list(Reader::slice)?))
    })?;
    Ok((checkpoint, Command::Start { input }))
}

fn entries(r: &mut Reader<'_>) -> Read<Answer> {
    match r.u8()? {
        0 => Ok(Answer::Error(r.str()?.to_owned())),
        2 => Ok(Answer::Entries(
            r.list(bytes)?.into_iter().zip(r.list(bytes)?).collect(),
        )),
        tag => Err(Malformed::Tag {
            what: "the answer to a list",
            tag,
        }),
    }
}

fn pages(r: &mut Reader<'_>) -> Read<Answer> {
    let is_error = r.bool()?;
    if !is_error {
        return r.list(|r| Ok((r.u32()?, r.optional(bytes)?))).map(Answer::Pages);
    }
    Ok(match (r.str()?, r.str()?, r.str()?) {
        ("depot", "database_not_found", _) => Answer::NoDatabase,
        (group, code, message) => Answer::Error(format!("{group}.{code}: {message}")),
    })
}

fn message(tag: u8, fields: impl FnOnce(&mut Writer) -> &mut Writer) -> Vec<u8> {
    let mut out = Writer(vec![tag]);
    fields(&mut out);
    out.0
}

fn checkpoint<'w>(w: &'w mut Writer, at: &Checkpoint) -> &'w mut Writer {
    w.data(&at.actor)
        .raw(at.generation.to_le_bytes())
        .raw(at.index.to_le_bytes())
}

/// The first message, with the names of the actors that this runner takes.
pub(super) fn metadata(names: &[&String]) -> Vec<u8> {
    message(0, |w| {
        w.bool(true)
            .list(names, |w, name| w.data(name).data("{}"))
            .bool(false)
    })
}

/// Events from this checkpoint on, which is advanced.
pub(super) fn events(next: &mut Checkpoint, events: &[Event]) -> Vec<u8> {
    message(1, |w| {
        events.iter().fold(w.uint(events.len() as u64), |w, event| {
            checkpoint(w, next);
            next.index += 1;
            match event {
                Event::WantsSleep => w.tag(0).tag(0),
                Event::Running => w.tag(1).tag(0),
                Event::Stopped => w.tag(1).tag(1).tag(0).bool(false),
                Event::Alarm(at) => w.tag(2).bool(true).raw(at.0.to_le_bytes()),
            }
        })
    })
}

pub(super) fn acknowledge(command: &Checkpoint) -> Vec<u8> {
    message(2, |w| checkpoint(w.uint(1), command))
}

pub(super) fn pong(time: u64) -> Vec<u8> {
    message(4, |w| w.raw(time.to_le_bytes()))
}

/// Asks for the entries from a key on, which is included.
pub(super) fn list_entries(request: u32, actor: &str, from: Option<&[u8]>, limit: u64) -> Vec<u8> {
    message(5, |w| {
        w.data(actor).raw(request.to_le_bytes()).tag(1);
        match from {
            None => w.tag(0),
            Some(from) => w.tag(1).data(from).data(KEYS_END).bool(false),
        };
        w.bool(false).bool(true).raw(limit.to_le_bytes())
    })
}

/// Refuses a request with a status that the engine's gateway does not retry, or a WebSocket.
pub(super) fn refuse(tunnel: u64, is_websocket: bool) -> Vec<u8> {
    let (group, code) = IMPORTING;
    let error = serde_json::json!({ "group": group, "code": code, "message": "the actor is being imported into Clinch" });
    message(6, |w| {
        w.raw(tunnel.to_le_bytes()).raw(0_u16.to_le_bytes());
        if is_websocket {
            return w
                .tag(8)
                .bool(true)
                .raw(1011_u16.to_le_bytes())
                .bool(true)
                .data(format!("{group}.{code}"))
                .bool(false);
        }
        w.tag(0).raw(http::StatusCode::LOCKED.as_u16().to_le_bytes());
        w.uint(1).data("content-type").data("application/json");
        w.bool(true).data(error.to_string()).bool(false)
    })
}

pub(super) fn get_pages(request: u32, actor: &str, generation: u32, numbers: RangeInclusive<u32>) -> Vec<u8> {
    message(7, |w| {
        w.raw(request.to_le_bytes()).data(actor);
        w.list(&Vec::from_iter(numbers), |w, number| w.raw(number.to_le_bytes()));
        w.bool(true).raw(u64::from(generation).to_le_bytes()).bool(false)
    })
}
