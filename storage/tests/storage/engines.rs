//! The production store with both engines: the choice, sled's flag, large values, migrations, and disk space.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Bound;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_storage::{Engine, FileDisk, FileStore, KeyWrite, StateStore};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;

use crate::util::folder_for_sled;

/// So 4 MiB of large values stay in sled.
const CACHE: u64 = 1 << 20;
const LARGE: usize = 64 << 10;

/// A store and what it must contain.
struct Subject {
    dir: TempDir,
    model: BTreeMap<Bytes, Bytes>,
}

impl Subject {
    fn new() -> Self {
        Self {
            dir: folder_for_sled(),
            model: BTreeMap::new(),
        }
    }

    fn open(&self, engine: Option<Engine>) -> FileStore {
        open(self.dir.path(), engine, CACHE)
    }

    /// Writes values of this size to the keys, or deletes them.
    fn write(&mut self, store: &FileStore, keys: impl IntoIterator<Item = u32>, size: Option<usize>) {
        let write = |n: u32| {
            (
                key(n),
                size.map(|size| Bytes::from(vec![(n as usize + size) as u8; size])),
            )
        };
        let writes: Vec<KeyWrite> = keys.into_iter().map(write).collect();
        for (key, value) in writes.clone() {
            match value {
                Some(value) => self.model.insert(key, value),
                None => self.model.remove(&key),
            };
        }
        writes
            .chunks(32)
            .for_each(|part| store.apply(part.to_vec()).unwrap());
        store.flush().unwrap();
    }

    #[track_caller]
    fn check(&self, store: &FileStore) {
        let found = store.scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        assert!(
            found.unwrap() == Vec::from_iter(self.model.clone()),
            "the pairs differ"
        );
        assert_eq!(store.set_aside(), None);
    }

    /// The names of the store in the data directory.
    fn names(&self) -> Vec<String> {
        let names = std::fs::read_dir(self.dir.path()).unwrap();
        let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.filter(|name| name.starts_with("state")).collect();
        names.sort();
        names
    }
}

fn open(dir: &Path, engine: Option<Engine>, cache: u64) -> FileStore {
    FileStore::open_with(&FileDisk::open(dir).unwrap(), engine, cache).unwrap()
}

fn key(n: u32) -> Bytes {
    Bytes::copy_from_slice(&n.to_be_bytes())
}

#[test]
fn sled_is_the_default_and_a_few_large_values_keep_the_released_format() {
    let mut subject = Subject::new();
    let store = subject.open(None);
    subject.write(&store, 0..5_000, Some(100));
    for round in 0..10 {
        subject.write(&store, 0..16, Some(LARGE + round));
    }
    assert_eq!(store.engine(), Some(Engine::Sled));
    assert_eq!(subject.names(), ["state"]);
}

#[test]
#[ignore = "needs the target folder on ext4 or XFS"]
fn every_file_of_sled_has_the_flag_also_in_a_folder_that_tar_has_restored() {
    let flag = |path: &Path| {
        let flags = rustix::fs::ioctl_getflags(File::open(path).unwrap());
        flags.unwrap().contains(rustix::fs::IFlags::SYNC)
    };
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let is_in_memory = rustix::fs::statfs(dir.path()).unwrap().f_type == 0x0102_1994;
    assert!(
        Engine::check_sled(dir.path()).is_ok() && !is_in_memory,
        "{} is not on ext4 or XFS",
        dir.path().display()
    );
    let mut subject = Subject {
        dir,
        model: BTreeMap::new(),
    };
    subject.write(&subject.open(None), 0..8, Some(200 << 10));
    let restore = "tar -cf all.tar state && rm -r state && tar -xf all.tar";
    let restored = Command::new("sh")
        .args(["-c", restore])
        .current_dir(&subject.dir)
        .status();
    assert!(restored.unwrap().success());
    let state = subject.dir.path().join("state");
    assert!(!flag(&state.join("db")), "tar drops the flag");
    let blobs = || {
        std::fs::read_dir(state.join("blobs"))
            .unwrap()
            .map(|blob| blob.unwrap().path())
    };
    let old: Vec<_> = blobs().collect();
    let store = subject.open(None);
    subject.write(&store, 8..12, Some(200 << 10));
    subject.check(&store);
    let new: Vec<_> = blobs().filter(|blob| !old.contains(blob)).collect();
    assert!(!new.is_empty() && new.iter().all(|blob| flag(blob)) && flag(&state.join("db")));
    subject.write(&store, 100..200, Some(LARGE));
    assert!(!flag(&state.join("large-values.redb")), "redb syncs by itself");
}

#[test]
fn pages_of_sqlite_take_little_more_than_their_size() {
    use std::os::unix::fs::MetadataExt as _;
    let mut subject = Subject::new();
    let store = subject.open(Some(Engine::Redb));
    subject.write(&store, 0..20, Some(4101));
    subject.write(&store, 10..2000, Some(4101));
    let used = subject.dir.path().join("state.redb").metadata().unwrap().blocks() * 512;
    assert!(used < 2000 * 4101 * 3 / 2, "{used} bytes");
    // Values with and without a tail replace each other.
    for size in [4076, 4077, 100, 5100, 5101, 8192, 4101] {
        subject.write(&store, 5..30, Some(size));
        subject.write(&store, 25..35, None);
        subject.check(&store);
    }
    drop(store);
    subject.check(&subject.open(None));
}

#[test]
fn check_of_the_files_finds_damage_that_the_cache_hides() {
    use std::os::unix::fs::FileExt as _;
    for (engine, file) in [(Engine::Sled, "state/db"), (Engine::Redb, "state.redb")] {
        let mut subject = Subject::new();
        let store = subject.open(Some(engine));
        subject.write(&store, 0..100, Some(100));
        store.check_files().unwrap();
        assert_eq!(subject.names().len(), 1, "the copy is deleted");
        // The next check may be skipped otherwise.
        drop(store);
        let store = subject.open(Some(engine));
        subject.check(&store);
        let path = subject.dir.path().join(file);
        let (bytes, file) = (
            std::fs::read(&path).unwrap(),
            File::options().write(true).open(path).unwrap(),
        );
        for (at, _) in bytes
            .windows(100)
            .enumerate()
            .filter(|(_, value)| *value == [150; 100])
        {
            file.write_all_at(&[151], at as u64).unwrap();
        }
        subject.check(&store);
        let error = store.check_files().unwrap_err();
        assert!(store.is_damaged(), "{engine}: {error}");
    }
}

#[test]
fn a_reader_finds_a_whole_value_while_large_values_are_replaced() {
    let mut subject = Subject::new();
    let store = subject.open(None);
    subject.write(&store, 0..100, Some(LARGE));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let pairs = store.scan(Bound::Unbounded, Bound::Unbounded, 100, true).unwrap();
                assert_eq!(pairs.len(), 100);
                assert!(
                    pairs
                        .iter()
                        .all(|(key, value)| value[0] == key[3].wrapping_add(value.len() as u8))
                );
            }
        });
        for size in [10, 513, 512, LARGE, 3_000].repeat(6) {
            subject.write(&store, 0..100, Some(size));
        }
        is_over.store(true, Ordering::Relaxed);
    });
    assert!(
        store.bytes().unwrap() < 48 << 20,
        "replaced values are not deleted"
    );
    drop(store);
    subject.check(&subject.open(None));
}

#[test]
fn a_database_that_lacks_a_file_is_set_aside() {
    for file in ["state/large-values.redb", "state/db"] {
        let mut subject = Subject::new();
        subject.write(&subject.open(None), 0..100, Some(LARGE));
        std::fs::remove_file(subject.dir.path().join(file)).unwrap();
        assert!(subject.open(None).set_aside().is_some(), "{file}");
        assert_eq!(subject.names(), ["state", "state.damaged-1"]);
    }
}

/// The test starts itself with a limit for the size of files, so that a write of sled fails while a flush waits for it.
#[test]
fn a_failed_write_of_sled_ends_the_flush_that_waits_for_it() {
    const CHILD: &str = "FILES_ARE_LIMITED";
    if std::env::var_os(CHILD).is_none() {
        let script = r#"trap '' XFSZ; ulimit -f 2048; exec timeout 120 "$0" a_failed_write_of_sled"#;
        let mut child = Command::new("sh");
        child.args(["-c", script]).arg(std::env::current_exe().unwrap());
        let output = child.env(CHILD, "1").output().unwrap();
        return assert!(output.status.success(), "{output:?}");
    }
    for keys in (1_000..4_000).step_by(100) {
        let subject = Subject::new();
        let store = subject.open(None);
        let mut checkpoints = (0..).map(|round| {
            let writes = (0..keys).map(|n| (key(round * keys + n), Some(Bytes::from(vec![1; 200]))));
            store.apply(writes.collect()).and_then(|()| store.flush())
        });
        let error = checkpoints.find_map(Result::err).unwrap();
        assert!(error.to_string().contains("File too large"), "{error}");
    }
}

#[test]
fn the_blobs_of_an_earlier_release_leave_sled_at_the_start() {
    let mut subject = Subject::new();
    // With this cache, all values stay in sled, as in the earlier releases.
    subject.write(&open(subject.dir.path(), None, 1 << 30), 0..640, Some(LARGE));
    subject.check(&subject.open(None));
    assert_eq!(subject.names(), ["state"]);
    let blobs = std::fs::read_dir(subject.dir.path().join("state/blobs")).unwrap();
    let bytes: u64 = blobs.map(|blob| blob.unwrap().metadata().unwrap().len()).sum();
    assert!(bytes < 12 << 20, "{bytes} bytes of blobs");
}

#[test]
fn migration_to_redb_keeps_all_pairs_and_redb_stays_with_any_setting() {
    let mut subject = Subject::new();
    let store = subject.open(None);
    subject.write(&store, 0..5_000, Some(100));
    subject.write(&store, 0..100, Some(LARGE));
    subject.write(&store, 200..210, Some(0));
    drop(store);
    for wanted in [Some(Engine::Redb), None, Some(Engine::Sled)] {
        let store = subject.open(wanted);
        subject.check(&store);
        assert_eq!(store.engine(), Some(Engine::Redb));
        assert_eq!(subject.names(), ["state.redb"]);
    }
}

#[test]
fn a_changed_byte_in_redb_is_an_error_and_a_damaged_file_is_set_aside() {
    let subject = Subject::new();
    let store = subject.open(Some(Engine::Redb));
    store
        .apply(vec![(key(1), Some("a value to find".into()))])
        .unwrap();
    store.flush().unwrap();
    drop(store);
    let path = subject.dir.path().join("state.redb");
    let mut file = std::fs::read(&path).unwrap();
    let at = file.windows(15).position(|bytes| bytes == b"a value to find");
    file[at.unwrap()] ^= 1;
    std::fs::write(&path, &file).unwrap();
    let store = subject.open(Some(Engine::Redb));
    let error = store.get(&key(1)).unwrap_err().to_string();
    assert!(
        error.contains("checksum") && error.contains("When the node starts"),
        "{error}"
    );
    drop(store);
    // The digests of the groups tell which of them can be kept.
    assert!(subject.open(Some(Engine::Redb)).is_damaged(), "at the next start");
    std::fs::write(&path, vec![7; 100_000]).unwrap();
    let store = subject.open(Some(Engine::Redb));
    assert!(store.set_aside().is_some());
    assert_eq!(store.get(&key(1)).unwrap(), None);
}

/// Deletes most pairs, and goes on writing all over the database while it is copied.
fn gives_disk_space_back(engine: Engine, keys: u32, size: usize) {
    let mut subject = Subject::new();
    let store = subject.open(Some(engine));
    subject.write(&store, 0..keys, Some(size));
    let full = store.bytes().unwrap();
    subject.write(&store, (0..keys).filter(|n| n % 10 < 3), None);
    store.shrink(Duration::MAX).unwrap();
    assert!(
        store.bytes().unwrap() > full / 2,
        "a copy of most of the data is not worth its cost"
    );
    subject.write(&store, (0..keys).filter(|n| n % 10 < 9), None);
    let (mut rng, mut steps_in_copy) = (SmallRng::seed_from_u64(1), 0);
    for _ in 0..100 {
        store.shrink(Duration::ZERO).unwrap();
        if subject.names().len() > 1 {
            steps_in_copy += 1;
            let mut some = || [0; 4].map(|_| rng.random_range(0..keys / 10) * 10 + 9);
            subject.write(&store, some(), Some(size + 1));
            subject.write(&store, some(), None);
        }
    }
    assert!(
        steps_in_copy > 1 && subject.names().len() == 1,
        "{steps_in_copy} steps"
    );
    let left = store.bytes().unwrap();
    assert!(left < full / 2, "{left} of {full} bytes");
    subject.write(&store, 0..10, Some(size));
    subject.check(&store);
    drop(store);
    subject.check(&subject.open(None));
}

#[test]
fn sled_gives_disk_space_back() {
    gives_disk_space_back(Engine::Sled, 40_000, 400);
    gives_disk_space_back(Engine::Sled, 1_000, LARGE);
}

#[test]
fn redb_gives_disk_space_back() {
    gives_disk_space_back(Engine::Redb, 40_000, 400);
    gives_disk_space_back(Engine::Redb, 1_000, LARGE);
}

#[test]
fn disk_space_comes_back_also_if_the_node_restarts_after_the_deletions() {
    let mut subject = Subject::new();
    let store = subject.open(None);
    subject.write(&store, 0..1_000, Some(LARGE));
    subject.write(&store, 0..990, None);
    drop(store);
    let store = subject.open(None);
    store.shrink(Duration::MAX).unwrap();
    assert!(store.bytes().unwrap() < 8 << 20);
    subject.check(&store);
}

#[test]
fn a_copy_that_cannot_be_written_leaves_the_store_as_it_is() {
    let mut subject = Subject::new();
    let store = subject.open(None);
    subject.write(&store, 0..40_000, Some(400));
    subject.write(&store, 10_000..40_000, None);
    while subject.names().len() == 1 {
        store.shrink(Duration::ZERO).unwrap();
    }
    std::fs::remove_dir_all(subject.dir.path().join("state.new")).unwrap();
    store.shrink(Duration::MAX).unwrap();
    subject.write(&store, 0..10, Some(5));
    subject.check(&store);
    assert_eq!(subject.names(), ["state"]);
}
