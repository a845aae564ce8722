//! Power cuts with real files. The file operations of a program are recorded. For many points in the record, a possible
//! content of the disk after a power cut is created, opened, and compared with the data that were acknowledged by then.
//!
//! `kill -9` cannot test this, because the kernel keeps written data even if they are not synced.

mod disk;
mod load;
mod node;
mod recording;
mod store;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};
use clinch_storage::Engine;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use disk::{Cut, Disk, Image};
use load::Load;
use recording::{Event, RECORD, events};

/// Test power cuts with the real log and the real store
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Example: jepsen-like-tests power-cuts --cuts 500 --engine redb --large\n         jepsen-like-tests power-cuts --node"
)]
pub struct PowerArgs {
    /// Number of cuts; two thirds of them are at changes of the state store
    #[arg(long, default_value_t = 100)]
    cuts: usize,
    /// Seed of the cuts; default: a random one, which is printed
    #[arg(long)]
    seed: Option<u64>,
    /// Number of entries in each of two groups
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(200..))]
    entries: u64,
    /// Engine of the state store; default: sled if the folder is on ext4 or XFS, otherwise redb
    #[arg(long)]
    engine: Option<EngineArg>,
    /// Write values of 64 KiB instead of 120 bytes
    #[arg(long, conflicts_with = "node")]
    large: bool,
    /// Write the first half with sled, then migrate to redb; all cuts are in and after the migration
    #[arg(long, conflicts_with_all = ["node", "engine"])]
    migrate: bool,
    /// Folder in which the recorded program gets its data directory; default: that for temporary files
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Cut the power of a whole node under load, and restart it after each cut
    #[arg(long)]
    node: bool,
    /// Planted bug to activate (needs the feature `planted`)
    #[arg(long)]
    bug: Option<String>,
    /// Only write to this folder: for the recorded process
    #[arg(long, hide = true)]
    write_to: Option<PathBuf>,
    /// End before this entry: for the recorded process
    #[arg(long, hide = true)]
    write_upto: Option<u64>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum EngineArg {
    Sled,
    Redb,
}

/// Whether sled's flag can be recorded in a folder. It cannot in memory, where sled runs without it.
pub fn can_record_sled(dir: &Path) -> bool {
    const TMPFS: u32 = 0x0102_1994;
    Engine::check_sled(dir).is_ok() && rustix::fs::statfs(dir).is_ok_and(|found| found.f_type as u32 != TMPFS)
}

/// The variable that activates a planted bug.
const BUG_VARIABLE: &str = "PLANTED_BUG";

impl PowerArgs {
    /// Runs the test, and prints every cut that lost data.
    ///
    /// # Errors
    /// When the test itself fails.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let load = Load::new(self.entries, self.large);
        let dir = self.dir.clone().unwrap_or_else(std::env::temp_dir);
        let engine = match self.engine {
            Some(EngineArg::Sled) => Engine::Sled,
            None if self.migrate || can_record_sled(&dir) => Engine::Sled,
            Some(EngineArg::Redb) | None => Engine::Redb,
        };
        if let Some(dir) = &self.write_to {
            let record = std::env::var_os(RECORD).context("this program is not recorded")?;
            let upto = self.write_upto.unwrap_or(self.entries);
            store::write(dir, Path::new(&record), engine, load, upto)?;
            return Ok(ExitCode::SUCCESS);
        }
        let folder = tempfile::Builder::new().prefix("clinch-power-").tempdir_in(&dir);
        let folder = folder.with_context(|| format!("making a folder in {}", dir.display()))?;
        ensure!(
            engine != Engine::Sled || can_record_sled(&dir),
            "sled can be tested only on ext4 or XFS, and {} is on neither: name another folder with --dir",
            dir.display()
        );
        let seed = self.seed.unwrap_or_else(rand::random::<u64>);
        println!("power cuts: seed {seed}, {engine}");
        let mut rng = SmallRng::seed_from_u64(seed);
        let lost = if self.node {
            node::cut(folder.path(), &self, engine, &mut rng)?
        } else {
            store::cut(folder.path(), &self, engine, load, &mut rng)?
        };
        println!("{} power cuts, {lost} lost something acknowledged", self.cuts);
        Ok(match lost {
            0 => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        })
    }
}

/// Checks that a record is complete: it must lead to the files that exist.
fn ensure_whole(record: &[u8], folder: &Path) -> anyhow::Result<()> {
    let mut disk = Disk::default();
    for (_, event) in events(record)? {
        disk.apply(&event)?;
    }
    for (name, expected) in disk.now() {
        let path = folder.join(&name);
        let is_same = match expected {
            Some(bytes) => std::fs::read(&path).is_ok_and(|found| found == bytes),
            None => path.is_dir(),
        };
        ensure!(
            is_same,
            "{name} differs from its record: the record is incomplete"
        );
    }
    Ok(())
}

/// Simulates `cuts` power cuts at different points of a record, after its first `from` bytes. `survives` checks the remaining files in
/// `image`; its parameter is the length of the record at the cut. Returns the number of cuts that lost data.
fn cut_power(
    record: &[u8],
    from: u64,
    cuts: usize,
    image: &Path,
    rng: &mut SmallRng,
    mut survives: impl FnMut(u64) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    let events = events(record)?;
    let moments = moments(&events, from, cuts, rng);
    let mut disk = Disk::default();
    let mut lost = 0;
    for (number, (position, event)) in events.iter().enumerate() {
        disk.apply(event)?;
        for _ in moments.iter().filter(|moment| **moment == number) {
            let cut = Cut::any(rng);
            lay_out(&disk.after(cut, rng), image)?;
            if let Err(error) = survives(*position) {
                lost += 1;
                println!("after event {number} of {} ({cut:?}): {error:#}", events.len());
            }
            std::fs::remove_dir_all(image)?;
        }
    }
    Ok(lost)
}

/// Chooses the events after which the power is cut. A third of them are any events, and a third are writes to the state store. The others
/// come just after the changes of names by which a copy replaces a database; these are taken in turn.
fn moments(events: &[(u64, Event<'_>)], from: u64, cuts: usize, rng: &mut SmallRng) -> Vec<usize> {
    let is_store = |name: &str| name.starts_with("state");
    let is_step = |name: &str| !name.contains('/') && (is_store(name) || name == "layout");
    let mut stores = BTreeSet::new();
    let (mut writes, mut steps) = (Vec::new(), Vec::new());
    for (number, (_, event)) in events.iter().enumerate() {
        if let Event::File { inode, name } = *event {
            stores.remove(&inode);
            stores.extend(is_store(name).then_some(inode));
        }
        match *event {
            Event::Write { inode, .. } if stores.contains(&inode) => writes.push(number),
            Event::File { name, .. }
            | Event::Folder { name, .. }
            | Event::Remove { name }
            | Event::Rename { to: name, .. }
                if is_step(name) =>
            {
                steps.push(number);
            }
            _ => {}
        }
    }
    let first = events.partition_point(|(position, _)| *position <= from);
    writes.retain(|number| *number >= first);
    steps.retain(|number| *number >= first);
    steps.shuffle(rng);
    let moment = |cut: usize| match cut % 3 {
        0 if !writes.is_empty() => writes[rng.random_range(0..writes.len())],
        1 if !steps.is_empty() => {
            (steps[cut / 3 % steps.len()] + rng.random_range(0..4)).min(events.len() - 1)
        }
        _ => rng.random_range(first..events.len()),
    };
    (0..cuts).map(moment).collect()
}

fn lay_out(image: &Image, folder: &Path) -> anyhow::Result<()> {
    std::fs::create_dir(folder)?;
    for (name, content) in image {
        let path = folder.join(name);
        // Names are sorted, so a folder comes before its content. Its own creation may be lost.
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }
        match content {
            Some(bytes) => std::fs::write(&path, bytes)?,
            None => std::fs::create_dir_all(&path)?,
        }
    }
    Ok(())
}
