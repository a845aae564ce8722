//! The turns of a storage actor.

use std::time::Duration;

use bytes::Bytes;
use clinch_actor::{Actor, ActorOptions, Any, Args, Ctx, Error, Hook, Input, Kv, Origin, RawHandle, Spec};
use clinch_types::{code, codec, group, hosted, limit, planted};

use super::assignment::Assignment;
use super::from_rust::{self, Finished};
use super::import::{self, turns};
use super::keys::Numbered;
use super::messages::{Adopted, Change, Claimed, Entries, FencedChange, FencedQuery, Found, Query};
use super::page_entries::PageEntries;
use super::record::{Outcome, Place, Record};
use super::snapshot::{Exports, Snapshot};
use super::supervisor::{self, Changes};
use super::{PIECE_BYTES, input};
use crate::calls::starts::Starts;
use crate::inspect;

/// The actions of both built-in actors: one argument with the bytes of a request.
pub(crate) const READ: &str = "@read";
pub(crate) const WRITE: &str = "@write";
/// The action of the schedule at the alarm.
const ALARM: &str = "@alarm";

/// The key under which RivetKit keeps the token of its inspector.
pub(crate) const INSPECTOR_TOKEN: [u8; 1] = [3];
/// Entries that are read at once. Each may have 128 KiB.
const SCAN_ENTRIES: usize = 64;
/// Entries that one turn deletes from a range.
const DELETE_ENTRIES: usize = 512;

/// What a storage actor has in memory.
#[derive(Default)]
pub(crate) struct Vars {
    pub(super) assignment: Assignment,
    pub(super) changes: Changes,
    pub(super) finished: Finished,
    pub(super) exports: Exports,
}

impl Actor for Record {
    const NAME: &'static str = "hosted";
    type Handle = RawHandle;
    type Vars = Vars;
    type ConnState = ();

    fn options() -> ActorOptions {
        let mut options = ActorOptions::default();
        // The supervisor keeps it awake while its hosted actor runs.
        options.sleep_after = Some(Duration::from_secs(2));
        options.action_timeout = from_rust::CALL_MAX + Duration::from_secs(5);
        options
    }

    fn spec() -> Spec<Self> {
        Spec::<Self>::with_create(|c, input| Box::pin(async move { Self::create(&c, &input) }))
            .vars(|_, _| Box::pin(async { Ok(Vars::default()) }))
            .shared(READ, |record, c, args| {
                Box::pin(async move { record.query(&c, request(&c, args)?) })
            })
            .shared(inspect::ACTION, |record, c, args| {
                Box::pin(async move {
                    if record.is_being_imported() {
                        return Err(import::unfinished().into());
                    }
                    inspect::answer(&Snapshot { c: &c, record }, request(&c, args)?).await
                })
            })
            .exclusive(WRITE, |record, c, args| {
                Box::pin(async move { record.change(&c, request(&c, args)?) })
            })
            .exclusive(input::REPLACE, |record, c, args| {
                Box::pin(async move { answer(&input::replace(record, &c, request(&c, args)?).await?) })
            })
            .exclusive(ALARM, |record, c, _| {
                Box::pin(async move {
                    refuse_clients(&c)?;
                    record.schedule = None;
                    record.settle(&c).map(|()| Vec::new())
                })
            })
            .exclusive(import::ACTION, |record, c, args| {
                Box::pin(async move { turns::run(record, &c, request(&c, args)?) })
            })
            .interleaved(hosted::CALL, |c, args| Box::pin(from_rust::call(c, args)))
            // Its own marks tell whether a call has reached the runner.
            .repeatable()
            .hook(Hook::OnWake, |record, c| {
                Box::pin(async move {
                    if c.origin() == Origin::Create {
                        c.vars().assignment.make(record, &c)?;
                    }
                    record.settle(&c)
                })
            })
            .hook(Hook::OnSleep, |_, c| {
                Box::pin(async move { c.vars().finished.delete_all(&c.kv()) })
            })
            // With this hook the store marks the actor while it is awake, so the next owner wakes it.
            .run(|_| Box::pin(async { Ok(()) }))
    }
}

/// Refuses a call that has come through a gateway. Gateways do not pass them on; this holds also if one lags behind the cluster.
pub(super) fn refuse_clients<A: Actor>(c: &Ctx<A>) -> Result<(), Error> {
    if c.conn().is_err() && c.headers().is_empty() {
        return Ok(());
    }
    Err(Error::new(
        group::GUARD,
        code::SERVICE_UNAVAILABLE,
        hosted::NOT_LEARNED,
    ))
}

/// Decodes the argument of [`READ`] or [`WRITE`].
pub(crate) fn request<A: Actor, T: codec::Decode<()>>(c: &Ctx<A>, mut args: Args) -> Result<T, Error> {
    refuse_clients(c)?;
    let Any(ciborium::Value::Bytes(bytes)) = args.take("request")? else {
        return Err(Error::internal("the request to a built-in actor is not bytes"));
    };
    codec::decode(&bytes).map_err(Error::internal)
}

pub(crate) fn answer(value: &impl codec::Encode) -> Result<Vec<u8>, Error> {
    codec::encode(value).map_err(Error::internal)
}

impl Record {
    fn create(c: &Ctx<Self>, input: &Input) -> Result<Self, Error> {
        let (pool, input) = input::split(input.0.as_deref());
        if pool == turns::NO_POOL {
            return Ok(turns::reserved(turns::Import::default()));
        }
        input::store(&c.kv(), input.unwrap_or_default())?;
        Ok(Self {
            pool: pool.to_owned(),
            input_bytes: input.map(|input| input.len() as u32),
            // Its hooks for creation run also if nobody calls it.
            restart: true,
            ..Self::default()
        })
    }

    fn query(&self, c: &Ctx<Self>, query: Query) -> Result<Vec<u8>, Error> {
        let kv = c.kv();
        let query = match query {
            Query::Locate => {
                return answer(&Found {
                    pool: self.pool.clone(),
                    generation: self.generation,
                    place: self.place.clone(),
                    failure: self.failures.clone().map(|(_, message)| message),
                    owner: c.node(),
                    region: c.region(),
                });
            }
            Query::InspectorToken => return answer(&kv.get_bytes(INSPECTOR_TOKEN)?.map(Vec::from)),
            Query::Fenced(fence, query) => self.check(fence).map(|()| query)?,
        };
        match query {
            FencedQuery::Confirm => answer(&self.database.head()),
            FencedQuery::Pages { head, numbers } => answer(&self.database.read(&kv, head, numbers)?),
            FencedQuery::KvGet(keys) => {
                let get = |key: Vec<u8>| {
                    let value = match PageEntries::of(&key) {
                        Some(page) => page.read(|key| kv.get_bytes(key))?,
                        None => kv.get_bytes(&key)?,
                    };
                    Ok(value.map(|value| (key, value)))
                };
                answer(&entries(keys.into_iter().map(get).filter_map(Result::transpose))?)
            }
            FencedQuery::KvList {
                start,
                end,
                limit,
                is_reversed,
            } => {
                let most = limit!("runner.scan_entries", SCAN_ENTRIES).min(limit as usize);
                let found = kv.list_range(start, end, most, is_reversed)?;
                let is_full = found.len() == most;
                let mut entries = entries(found.into_iter().map(|entry| Ok((entry.key, entry.value))))?;
                entries.is_cut |= is_full;
                answer(&entries)
            }
            FencedQuery::Input(number) => answer(
                &kv.get_bytes(Numbered::Input.key(number))?
                    .unwrap_or_default()
                    .to_vec(),
            ),
        }
    }

    fn change(&mut self, c: &Ctx<Self>, change: Change) -> Result<Vec<u8>, Error> {
        let is_own = |namespace: &str| namespace == c.namespace() || planted!("runner-foreign-namespace");
        match change {
            Change::Claim {
                namespace,
                last,
                place,
            } => {
                let changes = self.changes;
                let is_claimed = is_own(&namespace) && c.vars().assignment.claim(self, last, place, c.now());
                if self.changes != changes {
                    self.settle(c)?;
                }
                answer(&is_claimed.then(|| self.claimed(c)))
            }
            Change::Adopt {
                namespace,
                pool,
                generation,
                place,
            } if is_own(&namespace) && generation.is_none_or(|generation| generation == self.generation) => {
                answer(&self.adopt(c, &pool, place)?)
            }
            Change::Adopt { .. } => answer(&Adopted::No),
            Change::DestroyAsleep => {
                if self.place.is_none() {
                    Starts(c).forget();
                    c.destroy();
                }
                answer(&self.place.is_none())
            }
            Change::TakePool { from, to } => {
                let is_taken = self.generation == 0 && self.pool == from && !self.is_being_imported();
                if is_taken {
                    // The change ends the task that waits for a runner of the old pool.
                    (self.pool, self.changes) = (to, self.changes + 1);
                    self.settle(c)?;
                }
                answer(&is_taken)
            }
            Change::Fenced(fence, change) => {
                self.check(fence)?;
                self.change_fenced(c, change)
            }
            Change::FencedWithToken(fence, change, token) => {
                self.check(fence)?;
                c.kv().put_bytes(INSPECTOR_TOKEN, token)?;
                self.change_fenced(c, change)
            }
        }
    }

    fn change_fenced(&mut self, c: &Ctx<Self>, change: FencedChange) -> Result<Vec<u8>, Error> {
        self.is_assigned = false;
        c.vars().exports.note(&change, c.now());
        let (kv, database) = (c.kv(), &mut self.database);
        match change {
            FencedChange::Commit { head, pages, size } => {
                return answer(&database.commit(&kv, head, pages, size)?);
            }
            FencedChange::Stage { head, pages } => database.stage(&kv, head, pages)?,
            FencedChange::Finish { head, size } => return answer(&database.finish(head, size)?),
            FencedChange::Tidy => return database.tidy(&kv).and_then(|()| answer(&database.is_untidy())),
            FencedChange::KvPut(pairs) => {
                for (key, value) in pairs {
                    match PageEntries::of(&key) {
                        Some(page) => page.put_whole(&kv, value)?,
                        None => kv.put_bytes(key, value)?,
                    }
                }
            }
            FencedChange::KvDelete(keys) => keys.into_iter().try_for_each(|key| kv.delete(key))?,
            FencedChange::KvDeleteRange(start, end) => return answer(&delete_some(&kv, &start, &end)?),
            FencedChange::SetAlarm(alarm) => self.alarm = alarm,
            FencedChange::End(Outcome::Destroyed) => {
                Starts(c).forget();
                c.destroy();
            }
            FencedChange::End(outcome) => self.end_and_settle(c, outcome)?,
        }
        answer(&())
    }

    pub(super) fn end_and_settle(&mut self, c: &Ctx<Self>, outcome: Outcome) -> Result<(), Error> {
        let had_failed = self.failures.is_some();
        self.end(outcome, c.now());
        match self.failures() {
            Some(failures) => Starts(c).failed(&failures),
            None if had_failed => Starts(c).forget(),
            None => {}
        }
        self.settle(c)
    }

    /// Gives the place to the socket of a runner that has the generation.
    fn adopt(&mut self, c: &Ctx<Self>, pool: &str, place: Place) -> Result<Adopted, Error> {
        let is_durable = self.place.as_ref().is_some_and(|old| old.is_durable);
        let adopted = match self.place.as_ref().map(|old| &old.runner) {
            Some(None) if pool == self.pool => Adopted::Starting,
            // Its callers have their errors. So no commit may come by another socket.
            Some(runner) if *runner == place.runner && is_durable => {
                return self.end_and_settle(c, Outcome::Lost).map(|()| Adopted::No);
            }
            Some(runner) if *runner == place.runner || planted!("runner-fence-without-key") => {
                Adopted::Leftover
            }
            _ => return Ok(Adopted::No),
        };
        self.set_place(Some(place));
        self.settle(c)?;
        Ok(adopted(self.claimed(c)))
    }

    fn claimed(&mut self, c: &Ctx<Self>) -> Claimed {
        if let Some(runners) = crate::Runners::of(c) {
            for (id, gateway) in std::mem::take(&mut self.dropped) {
                runners.wake_websockets(gateway, self.generation, vec![id]);
            }
        }
        let hibernating = match self.place.as_ref().and_then(|place| place.runner.as_ref()) {
            Some(_) => std::mem::take(&mut self.hibernating),
            None => self.hibernating.clone(),
        };
        Claimed {
            generation: self.generation,
            name: hosted::shown_name(c.name()).to_owned(),
            key: c.key().escaped(),
            created: c.created(),
            input_bytes: self.input_bytes,
            alarm: self.alarm,
            hibernating,
            is_untidy: self.database.is_untidy(),
        }
    }

    /// Makes the schedule and the supervisor fit the place. An actor that runs has its own timers.
    pub(super) fn settle(&mut self, c: &Ctx<Self>) -> Result<(), Error> {
        let alarm = self
            .alarm
            .filter(|alarm| self.place.is_none() && *alarm > c.now());
        match (alarm, self.schedule) {
            (Some(alarm), None) => self.schedule = Some(c.me().action::<()>(ALARM, ()).at(alarm)?),
            (None, Some(schedule)) if self.place.is_some() => {
                c.schedules().cancel(schedule)?;
                self.schedule = None;
            }
            _ => {}
        }
        supervisor::spawn(self, c);
        Ok(())
    }
}

/// The first entries that fit an answer.
fn entries(found: impl Iterator<Item = Result<(Vec<u8>, Bytes), Error>>) -> Result<Entries, Error> {
    let (mut entries, mut bytes) = (Entries::default(), 0);
    for entry in found {
        let (key, value) = entry?;
        bytes += key.len() + value.len() + 8;
        if bytes > PIECE_BYTES {
            entries.is_cut = true;
            break;
        }
        entries.pairs.push((key, value.into()));
    }
    Ok(entries)
}

/// Deletes the first entries of a range. Returns whether more may be left.
fn delete_some(kv: &Kv<'_>, start: &[u8], end: &[u8]) -> Result<bool, Error> {
    let (most, mut from) = (limit!("runner.scan_entries", SCAN_ENTRIES), start.to_vec());
    for _ in 0..DELETE_ENTRIES / SCAN_ENTRIES {
        let mut found = kv.list_range(&from, end, most, false)?;
        found.iter().try_for_each(|entry| kv.delete(&entry.key))?;
        match found.pop() {
            Some(last) if found.len() + 1 == most => from = last.key,
            _ => return Ok(false),
        }
    }
    Ok(true)
}
