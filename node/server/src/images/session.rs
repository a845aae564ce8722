//! The steps of one export or import of an actor.

use std::time::Duration;

use anyhow::{Result, bail};
use clinch_shard::images::{HOLD_MAX, Name, Reply, Row, Step};
use clinch_types::{ActorError, ActorId, code, group};

use super::{Owners, PART_BYTES, ROW_BYTES, Request, may_pass};

/// How long a command that has failed tries to tell the owner. Otherwise its export or stage expires.
const CANCEL_MAX: Duration = Duration::from_secs(2);
/// How often an export or a hold begins. Each change of owner ends it.
pub const ATTEMPTS: usize = 10;

/// See the module.
pub struct Session<'a> {
    owners: &'a dyn Owners,
    name: &'a Name,
    ticket: u128,
}

impl<'a> Session<'a> {
    pub fn new(owners: &'a dyn Owners, name: &'a Name) -> Self {
        Self {
            owners,
            name,
            ticket: owners.draw_ticket(),
        }
    }

    pub async fn ask(&self, step: Step) -> Result<Reply, ActorError> {
        let (name, ticket) = (self.name.clone(), self.ticket);
        Request::Actor { name, ticket, step }.ask(self.owners).await
    }

    pub async fn cancel(&self) {
        drop(tokio::time::timeout(CANCEL_MAX, self.ask(Step::Cancel)).await);
    }

    /// Sends all rows, and returns their number.
    pub async fn stage(&self, rows: impl Iterator<Item = Result<Row>>) -> Result<u64> {
        let (mut part, mut bytes, mut sent, mut count) = (Vec::new(), 0, 0, 0);
        for row in rows {
            let row = row?;
            let size = ROW_BYTES + row.0.len() + row.1.len();
            if bytes + size > PART_BYTES && !part.is_empty() {
                self.ask(Step::Stage(sent, std::mem::take(&mut part))).await?;
                (bytes, sent) = (0, count);
            }
            (bytes, count) = (bytes + size, count + 1);
            part.push(row);
        }
        self.ask(Step::Stage(sent, part)).await?;
        Ok(count)
    }

    /// Stops the present actor, and keeps it so during some work, which must not block. Returns the number of the hold, too.
    pub async fn hold<T>(&self, work: impl Future<Output = Result<T>>) -> Result<(u128, T)> {
        let Reply::Held(number) = self.ask(Step::Hold).await? else {
            bail!("the owner has not stopped {}", self.name);
        };
        let renewing = async {
            loop {
                tokio::time::sleep(HOLD_MAX / 5).await;
                if let Err(error) = self.ask(Step::Hold).await {
                    return error;
                }
            }
        };
        tokio::select! {
            biased;
            error = renewing => Err(error.into()),
            done = Box::pin(work) => Ok((number, done?)),
        }
    }

    /// Replaces the actor by so many staged rows. `None` if that needs a hold which has ended.
    pub async fn finish(&self, rows: u64, hold: Option<u128>) -> Result<Option<ActorId>> {
        match self
            .ask(hold.map_or(Step::Finish(rows), |hold| Step::FinishHeld(rows, hold)))
            .await
        {
            Ok(Reply::Done(id)) => Ok(Some(id)),
            Ok(Reply::Missing) => Ok(None),
            Ok(other) => bail!("the owner has answered the end of an import with {other:?}"),
            Err(error) if may_pass(&error) => {
                let message = format!(
                    "the cluster may or may not finish the import of {}: {}",
                    self.name, error.message
                );
                Err(ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, message).into())
            }
            Err(error) => Err(error.into()),
        }
    }
}
