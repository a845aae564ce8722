//! Logs of shards that commit 9d212a0e has written at layouts 5 to 7, where work has no causes. No later code can write them: never
//! change the files.

use clinch::Registry;
use clinch_engine_tests::Engine;
use clinch_storage::Batch;
use clinch_types::codec;

/// A call of the world outside: the number of batches that were committed before it, the work, and its key.
type Call = (u32, String, String);

pub(crate) struct Log {
    pub(crate) batches: Vec<Batch>,
    calls: Vec<Call>,
}

/// The logs in a file of this folder.
pub(crate) fn logs(name: &str) -> Vec<Log> {
    let file = std::fs::File::open(format!("{}/old_work/{name}.zst", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let logs: Vec<(Vec<Vec<u8>>, Vec<Call>)> = codec::decode(&zstd::decode_all(file).unwrap()).unwrap();
    assert!(!logs.is_empty());
    let batch = |bytes: Vec<u8>| Batch::from_bytes(bytes.into()).unwrap();
    let log = |(batches, calls): (Vec<_>, _)| Log {
        batches: batches.into_iter().map(batch).collect(),
        calls,
    };
    logs.into_iter().map(log).collect()
}

impl Log {
    /// The shard after an upgrade.
    pub(crate) async fn open(&self, registry: Registry) -> Engine {
        Engine::start_on(&self.batches, registry).await
    }

    /// The work, with its key, that may have reached the world outside if the log ends after so many batches.
    pub(crate) fn calls_until(&self, batches: usize) -> Vec<(String, String)> {
        let made = self.calls.iter().filter(|call| call.0 as usize <= batches);
        made.map(|(_, work, key)| (work.clone(), key.clone())).collect()
    }
}
