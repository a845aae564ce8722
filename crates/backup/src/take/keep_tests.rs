//! Deletions in long histories of cuts, in a target in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use std::{fmt, io};

use bytes::Bytes;
use clinch_types::{Clock, ShardId, WallMs};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::keep::Keep;
use super::leftovers::Leftovers;
use crate::files::data;
use crate::files::manifest::{Run, ShardFiles};
use crate::protocol::Position;
use crate::target::{Listed, Target};
use crate::{Archive, BackupOptions, Error, Manifest, Thin};

#[derive(Default)]
struct Memory {
    files: Mutex<BTreeMap<String, Bytes>>,
    locked: Vec<String>,
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("memory")
    }
}

impl Target for Memory {
    fn create<'a>(&'a self, _: &'a str, _: Bytes) -> BoxFuture<'a, io::Result<()>> {
        panic!("a deletion must also work in a full target")
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            Ok(self
                .files
                .lock()
                .get(name)
                .ok_or(io::ErrorKind::NotFound)?
                .clone())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<Listed>>> {
        let listed = |name| Listed {
            name,
            bytes: 0,
            written: WallMs(0),
        };
        Box::pin(async move { Ok(self.names(folder).into_iter().map(listed).collect()) })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            if self.locked.iter().any(|locked| locked == name) {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            self.files.lock().remove(name);
            Ok(())
        })
    }
}

impl Memory {
    fn names(&self, folder: &str) -> BTreeSet<String> {
        let files = self.files.lock();
        files
            .keys()
            .filter(|name| name.starts_with(folder))
            .cloned()
            .collect()
    }

    /// Stores cut N, of second N, with a file for each shard. Shard S begins a new run at every S-th cut.
    fn add(&self, number: u32) -> Manifest {
        let mut files = self.files.lock();
        let shards = [3, 17, 1000].map(|every| {
            let (shard, id) = (ShardId(every), ((number - 1) / every).to_string());
            let run = Run {
                id,
                files: (number - 1) % every + 1,
                ..Run::default()
            };
            let name = run.name(shard, run.files);
            files.insert(name.clone(), data::encode("c", &name, &[]).unwrap().into());
            let position = Position {
                index: 0,
                digest: None,
            };
            ShardFiles {
                shard,
                position,
                last_record: Vec::new(),
                walk_bytes: 0,
                began: Default::default(),
                runs: vec![run],
            }
        });
        let cut = Manifest {
            format: Manifest::FORMAT,
            number: number.into(),
            at: WallMs(u64::from(number) * 1000),
            cluster: "c".into(),
            name: "shop".into(),
            regions: Vec::new(),
            state: Vec::new(),
            shards: shards.into(),
        };
        files.insert(Manifest::file(cut.number), cut.encode().unwrap().into());
        cut
    }

    /// Stores 200 cuts, with a pass after every `step` of them. Returns the damage that the last pass has found.
    async fn run(&self, step: u32, lost: &str) -> Option<Error> {
        let thin = [(5, 10), (50, 40)].map(|(after, period)| Thin {
            after: Duration::from_secs(after),
            period: Duration::from_secs(period),
        });
        let options = BackupOptions {
            follows: false,
            every: None,
            keep: Some(Duration::from_secs(160)),
            thin: thin.into(),
            is_full: false,
            without: Vec::new(),
            bytes_per_second: 1..=1,
            patience: Duration::ZERO,
            random: 0,
            clock: &FarAhead,
            checks_time: false,
        };
        let (mut keep, mut damage) = (Keep::new(Archive::new(self), &options, &|_| {}, &[]), None);
        for number in 1..=200 {
            let cut = self.add(number);
            self.files.lock().remove(lost);
            if number % step == 0 {
                damage = keep.make_room(&cut).await;
            }
        }
        damage
    }

    /// The cuts. The target must have exactly their files.
    async fn cuts(&self) -> Vec<u64> {
        let (archive, mut needed) = (Archive::new(self), BTreeSet::new());
        let numbers = archive.cuts().await.unwrap();
        for number in &numbers {
            let cut = archive.manifest(*number).await.unwrap();
            needed.extend(cut.shards.iter().flat_map(ShardFiles::names));
        }
        assert_eq!(self.names("shards"), needed);
        numbers
    }
}

/// A wrong clock, which must not make cuts old.
struct FarAhead;

impl Clock for FarAhead {
    fn mono(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }

    fn wall(&self) -> WallMs {
        WallMs(1 << 50)
    }
}

const KEPT: [u64; 14] = [40, 80, 120, 150, 160, 170, 180, 190, 195, 196, 197, 198, 199, 200];

#[tokio::test]
async fn thinning_leaves_the_same_cuts_however_often_it_runs() {
    for step in [1, 8, 200] {
        let target = Memory::default();
        assert_eq!(target.run(step, "").await, None);
        assert_eq!(target.cuts().await, KEPT, "{step}");
    }
}

#[tokio::test]
async fn locked_cut_keeps_its_files_and_no_other_cut() {
    let locked = [2, 32, 33];
    let target = Memory {
        locked: locked.map(Manifest::file).into(),
        ..Memory::default()
    };
    assert_eq!(target.run(200, "").await, None);
    assert_eq!(target.cuts().await, [&locked[..], &KEPT].concat());
}

#[tokio::test]
async fn thinning_spares_the_last_intact_cut() {
    let target = Memory::default();
    assert!(target.run(200, "shards/1000/0-000100.bin").await.is_some());
    let verified = Archive::new(&target).verify(&|_| {}).await.unwrap();
    assert_eq!(verified.newest.unwrap().number, 99);
    assert_eq!(
        (verified.damaged.len(), verified.lost),
        (1, (100..=200).collect())
    );
}

#[tokio::test]
async fn verify_takes_no_deletion_for_damage() {
    for delay in 0..20 {
        let target = Memory::default();
        let verify = async {
            for _ in 0..delay {
                tokio::task::yield_now().await;
            }
            Archive::new(&target).verify(&|_| {}).await.unwrap()
        };
        let (_, verified) = tokio::join!(target.run(200, ""), verify);
        assert_eq!(verified.damaged, []);
        assert_eq!(verified.newest.unwrap().number, 200);
    }
}

#[tokio::test]
async fn leftovers_are_the_old_files_that_no_cut_names() {
    for last in 1..40 {
        let target = Memory::default();
        let archive = Archive::new(&target);
        for number in 1..=40 {
            target.add(number);
            if number > last || number % 7 > 2 {
                target.files.lock().remove(&Manifest::file(number.into()));
            }
        }
        assert!(
            Leftovers::of_others(archive, WallMs(1000))
                .await
                .unwrap()
                .0
                .is_empty()
        );
        target.files.lock().insert(Manifest::file(41), "damaged".into());
        assert!(Leftovers::of_others(archive, FarAhead.wall()).await.is_none());
        target.files.lock().remove(&Manifest::file(41));
        let left = Leftovers::of_others(archive, FarAhead.wall()).await.unwrap();
        assert!(left.delete(archive).await);
        target.cuts().await;
    }
}
