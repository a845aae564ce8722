//! What the user sees of an import: its progress, each actor that needs attention, the table of ids, and the totals.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clinch::cli::extension::{Failure, Outcome, Progress, ResultExt as _, grouped, print};
use clinch_runner::import::Piece;
use clinch_types::{ActorId, text};
use serde::Serialize;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::problem::Result;
use super::rivet::Actor;

/// What has become of an actor in this run.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Imported,
    /// Rivet has the data that an earlier run has imported.
    Unchanged,
    /// It was destroyed in the cluster after an earlier run.
    Destroyed,
    Failed,
}

#[derive(Default, Serialize)]
struct Totals {
    imported: u64,
    unchanged: u64,
    destroyed: u64,
    failed: u64,
    /// Read from Rivet.
    bytes: u64,
}

/// A pass over the actors.
struct Phase {
    name: &'static str,
    done: u64,
    total: Option<u64>,
}

pub(super) struct Report {
    path: PathBuf,
    ids: File,
    totals: RefCell<Totals>,
    phase: RefCell<Option<Phase>>,
    progress: RefCell<Progress>,
}

impl Report {
    /// Rows are appended to the table of an earlier run, so that an interruption loses none.
    pub(super) fn new(path: &Path) -> Outcome<Self> {
        let ids = File::options().create(true).append(true).open(path);
        Ok(Self {
            ids: ids.with_context(|| format!("--ids {}", path.display())).usage()?,
            path: path.to_owned(),
            totals: RefCell::default(),
            phase: RefCell::default(),
            progress: RefCell::default(),
        })
    }

    /// Keeps only the last row of each actor.
    pub(super) fn compact_ids(&self) {
        let compact = || {
            let path = self.path.canonicalize()?;
            let rows = || std::io::Result::Ok(BufReader::new(File::open(&path)?).split(b'\n').enumerate());
            let old_id = |row: &[u8]| {
                Some(
                    serde_json::from_slice::<Value>(row).ok()?["old"]
                        .as_str()?
                        .to_owned(),
                )
            };
            let (mut last, mut count) = (BTreeMap::new(), 0);
            for (number, row) in rows()? {
                last.extend(old_id(&row?).map(|id| (id, number)));
                count += 1;
            }
            if last.len() == count || last.is_empty() {
                return Ok(());
            }
            let new = NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
            new.as_file()
                .set_permissions(self.ids.metadata()?.permissions())?;
            let mut file = BufWriter::new(new);
            for (number, row) in rows()? {
                let row = row?;
                if old_id(&row).is_some_and(|id| last.get(&id) == Some(&number)) {
                    file.write_all(&row)?;
                    file.write_all(b"\n")?;
                }
            }
            let new = file.into_inner()?;
            new.as_file().sync_all()?;
            new.persist(&path)?;
            std::io::Result::Ok(())
        };
        if self.ids.metadata().is_ok_and(|file| file.is_file())
            && let Err(error) = compact()
        {
            self.say(&format!(
                "warning: {} keeps the rows of earlier runs, so use the last row of each actor: {error}",
                self.path.display()
            ));
        }
    }

    pub(super) fn say(&self, line: &str) {
        self.progress.borrow_mut().line(&text::visible(line));
    }

    pub(super) fn begin(&self, name: &'static str, total: Option<u64>) {
        self.phase.replace(Some(Phase { name, done: 0, total }));
        if total.is_some() {
            self.show();
        }
    }

    pub(super) fn count_actor(&self) {
        if let Some(phase) = &mut *self.phase.borrow_mut() {
            phase.done += 1;
        }
    }

    pub(super) fn count_bytes(&self, piece: &Piece) {
        let bytes = match piece {
            Piece::Input(_, bytes) => bytes.len(),
            Piece::Entries(pairs) => pairs.iter().map(|(key, value)| key.len() + value.len()).sum(),
            Piece::Pages(pages) => pages.iter().map(|(_, page)| page.len()).sum(),
        };
        self.totals.borrow_mut().bytes += bytes as u64;
    }

    pub(super) async fn show_progress(&self) -> ! {
        let pause = Duration::from_millis(if self.progress.borrow().is_live() {
            200
        } else {
            2000
        });
        loop {
            tokio::time::sleep(pause).await;
            self.show();
        }
    }

    fn show(&self) {
        let Some(Phase { name, done, total }) = *self.phase.borrow() else {
            return;
        };
        let total = total
            .map(|total| format!(" of {}", grouped(total)))
            .unwrap_or_default();
        let read = match self.totals.borrow().bytes {
            0 => String::new(),
            bytes => format!(", {:.1} MB", bytes as f64 / 1e6),
        };
        self.progress
            .borrow_mut()
            .update(&format!("{name}: {}{total} actors{read}", grouped(done)));
    }

    /// Notes the result for an actor. Fails if that ends the import.
    pub(super) fn record(&self, actor: &Actor, id: Option<ActorId>, result: Result<Status>) -> Outcome {
        let (status, error) = match result {
            Ok(status) => (status, None),
            Err(problem) if problem.ends_import() => return Err(problem.into()),
            Err(problem) => (Status::Failed, Some(problem.to_string())),
        };
        match (&error, status) {
            (Some(error), _) => self.fail(&format!("{actor}: {error}")),
            (None, Status::Imported) => self.totals.borrow_mut().imported += 1,
            (None, Status::Destroyed) => {
                self.totals.borrow_mut().destroyed += 1;
                self.say(&format!(
                    "left out: {actor}: it was destroyed at Clinch. `--again {}` imports it again",
                    actor.actor_id
                ));
            }
            (None, _) => self.totals.borrow_mut().unchanged += 1,
        }
        let row = json!({
            "namespace": actor.namespace, "name": actor.name, "key": actor.key(),
            "old": actor.actor_id, "new": id.map(|id| id.to_string()), "status": status, "error": error,
        });
        let written = (&self.ids).write_all(format!("{row}\n").as_bytes());
        Ok(written.with_context(|| format!("--ids {}", self.path.display()))?)
    }

    pub(super) fn fail(&self, what: &str) {
        self.totals.borrow_mut().failed += 1;
        self.say(&format!("failed: {what}"));
    }

    /// Prints the totals. Fails if anything has.
    pub(super) fn finish(self, as_json: bool) -> Outcome {
        drop(self.progress);
        let totals = self.totals.into_inner();
        let [imported, unchanged, destroyed, failed] =
            [totals.imported, totals.unchanged, totals.destroyed, totals.failed].map(grouped);
        print(&match as_json {
            true => json!(totals).to_string(),
            false => format!(
                "{imported} imported and compared, {unchanged} unchanged since an earlier run, {destroyed} left out, {failed} failed\n\
                 old and new ids: {}",
                self.path.display()
            ),
        })?;
        match totals.failed {
            0 => Ok(()),
            _ => Err(Failure::failed(
                "the import is not complete: see the lines that begin with `failed:`, and then run it again",
            )),
        }
    }
}
