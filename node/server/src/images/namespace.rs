//! Exports a namespace from a cut, and imports it while it is closed.
//!
//! Invariant: memory does not grow with the number of actors. The namespace is opened only after the owners have committed the whole image.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek, Write};

use anyhow::{Context as _, Result, bail, ensure};
use clinch_backup::image::Writer;
use clinch_backup::{Archive, Manifest};
use clinch_membership::ClusterState;
use clinch_shard::images::{Fill, Fold, Identity, Name, Part, Reply, Row, Summary, is_state};
use clinch_types::{ActorError, RegionId, Version, limit};
use futures_util::TryStreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;

use super::export::Replay;
use super::file::{CHANGED, Entries, Header, write_actor};
use super::{Closing, Owners, PART_BYTES, ROW_BYTES, Request};

/// Requests that are under way at one time.
const REQUESTS_MAX: usize = 8;

/// A namespace at one cut.
pub struct NamespaceCut {
    header: Header,
    pub(super) fold: Fold,
}

impl NamespaceCut {
    /// `stopped` is the import that has closed the namespace, and changes nothing at this cut.
    pub async fn read(
        archive: Archive<'_>,
        cut: &Manifest,
        namespace: &str,
        stopped: Option<Version>,
    ) -> Result<Self> {
        let state = ClusterState::decode(cut.state())?;
        ensure!(
            state.imports.get(namespace).copied().map(|import| import.version) == stopped,
            "namespace {namespace:?} was being imported at this cut: choose another one"
        );
        let (mut fold, mut replay) = (Fold::of_namespace(namespace), Replay::default());
        fold.is_intact = stopped.is_some();
        replay.advance(archive, cut, Some(namespace), &mut fold).await?;
        let header = Header {
            namespace: namespace.to_owned(),
            at: cut.at,
            highest: fold.end_namespace()?,
        };
        Ok(Self { header, fold })
    }

    /// Writes the image. Returns the actors that it lacks, because their state is damaged or an import was replacing them.
    pub fn write(&self, out: impl Write) -> Result<Vec<Name>> {
        let (mut image, mut last, mut damaged) = (Writer::new(out)?, None, Vec::new());
        self.header.write(&mut image)?;
        while let Some(actor) = self.fold.next_actor(last.as_ref())? {
            if !write_actor(&mut image, &self.fold, &actor)? {
                damaged.push(actor.identity.name.clone());
            }
            last = Some(actor);
        }
        image.finish()?;
        Ok(damaged)
    }
}

/// What the image of a namespace has.
#[derive(Debug, Default, serde::Serialize)]
pub struct Totals {
    pub actors: usize,
    pub bytes: u64,
    /// The sends that had not arrived.
    pub sends: u64,
}

/// The image of a namespace, which was read to its end.
pub struct NamespaceImage<F> {
    pub file: F,
    checksum: u128,
    pub header: Header,
    pub totals: Totals,
    /// The regions of its ids.
    regions: BTreeSet<RegionId>,
    /// An actor for each type and code version.
    types: BTreeMap<(String, u32), Identity>,
}

impl<F: Read + Seek> NamespaceImage<F> {
    /// Reads all of a file, and shows each actor to `each`. The error says what is wrong with it.
    pub fn open(mut file: F, mut each: impl FnMut(&Summary)) -> Result<Self> {
        let mut entries = Entries::new(&mut file)?;
        let header = entries
            .header
            .take()
            .context("it has single actors, and no namespace: `clinch actors import` imports it")?;
        let (mut totals, mut regions, mut types, mut last) =
            (Totals::default(), BTreeSet::new(), BTreeMap::new(), None);
        while let Some(actor) = entries.summary()? {
            let (Identity { id, name, .. }, place) = (&actor.identity, actor.identity.place());
            let fits = name.namespace == header.namespace && id.slot() == place.1;
            ensure!(
                fits && last.replace(place) < Some(place),
                "{name} does not belong there"
            );
            each(&actor);
            regions.insert(id.region());
            (totals.bytes, totals.sends) = (totals.bytes + actor.bytes, totals.sends + actor.sends);
            if let Some(code) = actor.code {
                totals.actors += 1;
                types.insert((name.actor_type.clone(), code), actor.identity);
            }
        }
        let checksum = entries.checksum();
        Ok(Self {
            file,
            checksum,
            header,
            totals,
            regions,
            types,
        })
    }

    /// Checks that the cluster has the types of the image.
    pub async fn check(&self, owners: &dyn Owners) -> Result<Closing> {
        let Header {
            namespace, highest, ..
        } = self.header.clone();
        let closing = Closing {
            namespace,
            region: self.regions.first().copied().filter(|_| self.regions.len() == 1),
            image: self.checksum,
            highest,
        };
        for ((_, code), actor) in &self.types {
            Request::Fill(actor.id.slot(), Fill::Check(actor.name.clone(), *code))
                .ask(owners)
                .await?;
        }
        Ok(closing)
    }

    /// Closes the namespace after that check. Returns the version of the import.
    pub async fn close(&self, owners: &dyn Owners) -> Result<Version> {
        version_in(Request::Close(self.check(owners).await?).ask(owners).await?)
    }

    /// Sends all records, and opens the namespace. `progress` gets the number of actors that were read.
    pub async fn fill(
        &mut self,
        owners: &dyn Owners,
        version: Version,
        mut progress: impl FnMut(usize),
    ) -> Result<()> {
        let (mut entries, mut count) = (Entries::new(&mut self.file)?, 0);
        let mut sender = Sender {
            owners,
            version,
            parts: Vec::new(),
            bytes: 0,
            sent: FuturesUnordered::new(),
        };
        while let Some(mut actor) = entries.actor()? {
            let mut state = None;
            while let Some(row) = entries.row(&mut actor)? {
                match is_state(&row.0) {
                    true => state = Some(row),
                    false => sender.add(&actor, row).await?,
                }
            }
            if let Some(state) = state {
                sender.add(&actor, state).await?;
                count += 1;
                progress(count);
            }
        }
        sender.flush(0).await?;
        ensure!(entries.checksum() == self.checksum, CHANGED);
        Request::Open(self.header.namespace.clone(), Some(version))
            .ask(owners)
            .await?;
        Ok(())
    }
}

pub(super) fn version_in(reply: Reply) -> Result<Version> {
    match reply {
        Reply::Version(version) => Ok(version),
        other => bail!("the gateway has answered the beginning of an import with {other:?}"),
    }
}

/// Gathers rows into requests, each for one slot.
struct Sender<'a> {
    owners: &'a dyn Owners,
    version: Version,
    parts: Vec<Part>,
    bytes: usize,
    sent: FuturesUnordered<BoxFuture<'a, Result<Reply, ActorError>>>,
}

impl Sender<'_> {
    async fn add(&mut self, actor: &Summary, row: Row) -> Result<()> {
        let (new, size) = (&actor.identity, ROW_BYTES + row.0.len() + row.1.len());
        if let Some(Part { actor: last, .. }) = self.parts.last() {
            let ends_living = new.is_destroyed() != last.is_destroyed();
            if ends_living
                || new.id.slot() != last.id.slot()
                || self.bytes + size > limit!("images.part_bytes", PART_BYTES)
            {
                // A state must not arrive before the other rows of its actor, nor the send of a destroyed actor before its target.
                let must_wait = ends_living || new.id == last.id;
                self.flush(if must_wait { 0 } else { REQUESTS_MAX - 1 }).await?;
            }
        }
        let mut part = self
            .parts
            .pop_if(|part| part.actor.id == new.id)
            .unwrap_or_else(|| {
                self.bytes += new.name.to_string().len();
                Part {
                    actor: new.clone(),
                    rows: Vec::new(),
                    kv_bytes: 0,
                }
            });
        part.rows.push(row);
        (part.kv_bytes, self.bytes) = (actor.kv_bytes, self.bytes + size);
        self.parts.push(part);
        Ok(())
    }

    /// Sends the gathered rows, and waits until at most so many requests are under way.
    async fn flush(&mut self, most: usize) -> Result<()> {
        if let Some(id) = self.parts.first().map(|part| part.actor.id) {
            let request = Request::Fill(
                id.slot(),
                Fill::Write(self.version, std::mem::take(&mut self.parts)),
            );
            self.sent.push(Box::pin(request.ask(self.owners)));
            self.bytes = 0;
        }
        while self.sent.len() > most {
            self.sent.try_next().await?;
        }
        Ok(())
    }
}
