//! Copies one actor, or compares it with what an earlier run has copied.

use clinch_runner::import::{Finish, Piece, Reservation, Step};
use clinch_types::ActorId;

use super::cluster::Cluster;
use super::problem::{Problem, Result, retry};
use super::report::{Report, Status};
use super::rivet::{Actor, Data, Pool};

/// The import of one actor.
pub(super) struct Transfer<'a> {
    pub(super) actor: &'a Actor,
    pub(super) pool: &'a Pool<'a>,
    pub(super) cluster: &'a Cluster,
    pub(super) report: &'a Report,
}

impl Transfer<'_> {
    pub(super) async fn run(&self) -> Result<Status> {
        // Each attempt asks anew, because the one before may have finished without an answer.
        retry(async || match self.cluster.reserve(self.actor, false).await? {
            Reservation::Ours { id, checksum } => self.update(id, checksum).await,
            Reservation::Destroyed(_) => Ok(Status::Destroyed),
            Reservation::Taken(id) => Err(taken(id)),
        })
        .await
    }

    async fn update(&self, id: ActorId, imported: Option<u64>) -> Result<Status> {
        let data = self.pool.open(self.actor).await?;
        if imported.is_some() && imported == Some(self.read(&data, async |_, _| Ok(())).await?) {
            return Ok(Status::Unchanged);
        }
        let (namespace, writer) = (&self.actor.namespace, super::draw());
        if !self
            .cluster
            .step::<bool>(
                namespace,
                &Step::Begin {
                    id,
                    writer,
                    replaces: imported,
                },
            )
            .await?
        {
            return Err(Problem::Refused(format!(
                "it has changed at Rivet since its import, and has run at Clinch, whose data are kept. To take those of Rivet, \
                 remove it with `clinch actors destroy {id}`, and import with `--again {}`",
                self.actor.actor_id
            )));
        }
        let write = async |piece, checksum| match self
            .cluster
            .step::<u64>(namespace, &Step::Write { id, writer, piece })
            .await?
            == checksum
        {
            true => Ok(()),
            false => Err(Problem::Refused(
                "what Clinch has stored differs from what Rivet has sent".into(),
            )),
        };
        let finish = Finish {
            checksum: self.read(&data, write).await?,
            input_bytes: data.input_bytes(),
            alarm: data.alarm,
        };
        self.cluster
            .step::<()>(namespace, &Step::Finish { id, writer, finish })
            .await?;
        Ok(Status::Imported)
    }

    /// Passes on each piece with its checksum, and returns the checksum of all.
    async fn read(&self, data: &Data<'_>, take: impl AsyncFn(Piece, u64) -> Result) -> Result<u64> {
        let mut sum = 0_u64;
        data.each_piece(async |piece: Piece| {
            let checksum = piece.checksum();
            sum = sum.wrapping_add(checksum);
            self.report.count_bytes(&piece);
            take(piece, checksum).await
        })
        .await?;
        Ok(sum)
    }
}

pub(super) fn taken(id: ActorId) -> Problem {
    Problem::Refused(format!(
        "its key belongs to another actor of Clinch, which is kept. To replace that, remove it with `clinch actors destroy {id}`, and import again"
    ))
}
