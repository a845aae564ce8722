//! The manifest of a cut: `{"sha256":"HASH","cut":CUT}`, where the hash is that of the bytes of `CUT`.

use clinch_types::{ShardId, WallMs};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::{FORMAT, sha256, unknown_format};
use crate::protocol::{Position, Region, Saved};

const BEFORE_HASH: &[u8] = br#"{"sha256":""#;
const AFTER_HASH: &[u8] = br#"","cut":"#;

/// What a backup has of one cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub(crate) format: u8,
    /// The number of the cut in its backup, from 1.
    pub number: u64,
    /// The time of the cut. It grows with the number.
    pub at: WallMs,
    /// The id of the cluster.
    pub cluster: String,
    /// The name of the cluster.
    pub name: String,
    /// The regions with shards, the first one first.
    pub regions: Vec<Region>,
    #[serde(with = "packed")]
    pub(crate) state: Vec<u8>,
    pub(crate) shards: Vec<ShardFiles>,
}

/// The files of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ShardFiles {
    pub(crate) shard: ShardId,
    pub(crate) position: Position,
    #[serde(with = "packed")]
    pub(crate) last_record: Vec<u8>,
    /// The bytes of writes at the end of the walk.
    pub(crate) walk_bytes: u64,
    /// Earlier releases have not noted it.
    #[serde(default)]
    pub(crate) began: Began,
    /// The first one begins with the walk.
    pub(crate) runs: Vec<Run>,
}

/// When a full copy of a shard has begun.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Began {
    /// By the clock of the command.
    pub(crate) at: WallMs,
    /// The files have nothing that was erased up to this entry. 0 if the shard has kept its patches.
    pub(crate) index: u64,
}

/// The files that one command has written for one walk of a shard, and for the writes after it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Run {
    pub(crate) id: String,
    pub(crate) files: u32,
    /// The bytes of the files.
    pub(crate) bytes: u64,
    /// The bytes of their writes.
    pub(crate) write_bytes: u64,
}

impl Run {
    /// What the names of its files begin with.
    pub(crate) fn prefix(&self, shard: ShardId) -> String {
        format!("shards/{shard}/{}", self.id)
    }

    /// The name of a file, by its number from 1.
    pub(crate) fn name(&self, shard: ShardId, number: u32) -> String {
        format!("{}-{number:06}.bin", self.prefix(shard))
    }

    pub(crate) fn names(&self, shard: ShardId) -> impl Iterator<Item = String> {
        (1..=self.files).map(move |number| self.name(shard, number))
    }
}

impl ShardFiles {
    /// The names of all files, in the order of their writes.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        self.runs.iter().flat_map(|run| run.names(self.shard))
    }
}

impl Manifest {
    pub(crate) const FORMAT: u8 = FORMAT;

    /// The name of the manifest with this number.
    pub(crate) fn file(number: u64) -> String {
        format!("cuts/{number}.json")
    }

    /// The encoded cluster state.
    pub fn state(&self) -> &[u8] {
        &self.state
    }

    /// The number of shards.
    pub fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// Each shard with its last record.
    pub fn last_records(&self) -> Vec<(ShardId, &[u8])> {
        let shards = self.shards.iter();
        shards
            .map(|files| (files.shard, &files.last_record[..]))
            .collect()
    }

    pub(crate) fn runs_of(&self, shard: ShardId) -> &[Run] {
        let found = self.shards.iter().find(|files| files.shard == shard);
        found.map_or(&[][..], |files| &files.runs[..])
    }

    /// The number of a shard's files in an earlier cut, if they are its first ones in this cut.
    pub fn continues(&self, earlier: &Self, shard: ShardId) -> Option<usize> {
        let (old, new) = (earlier.runs_of(shard), self.runs_of(shard));
        let (last, before) = old.split_last()?;
        let same = new.strip_prefix(before)?.first()?;
        (same.id == last.id && same.files >= last.files)
            .then(|| old.iter().map(|run| run.files as usize).sum())
    }

    /// The bytes of the files that a restore of this cut reads.
    pub fn bytes(&self) -> u64 {
        self.runs().fold(0, |sum, (_, run)| sum.saturating_add(run.bytes))
    }

    pub(crate) fn runs(&self) -> impl Iterator<Item = (ShardId, &Run)> {
        let shards = self.shards.iter();
        shards.flat_map(|files| files.runs.iter().map(|run| (files.shard, run)))
    }

    /// What a cluster needs to know of this cut.
    pub(crate) fn saved(&self) -> Saved {
        let runs: Vec<String> = self
            .runs()
            .map(|(shard, run)| run.name(shard, run.files))
            .collect();
        let id = clinch_types::hash_128(&[&self.at.0.to_le_bytes(), &self.state, runs.join(" ").as_bytes()]);
        let (at, state) = (self.at, self.state.clone());
        Saved { id, at, state }
    }

    pub(crate) fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let cut = serde_json::to_vec(self)?;
        Ok([BEFORE_HASH, hash_of(&cut).as_bytes(), AFTER_HASH, &cut, b"}"].concat())
    }

    /// Reads a manifest, or says what is wrong with it.
    pub(crate) fn decode(file: &[u8]) -> Result<Self, String> {
        let parts = || {
            let (hash, rest) = file
                .trim_ascii_end()
                .strip_prefix(BEFORE_HASH)?
                .split_at_checked(64)?;
            Some((hash, rest.strip_prefix(AFTER_HASH)?.strip_suffix(b"}")?))
        };
        let (hash, cut) = parts().ok_or("is damaged or cut off, or is no manifest of a backup")?;
        if hash != hash_of(cut).as_bytes() {
            return Err("is damaged or cut off: its checksum is wrong".to_owned());
        }
        Self::parse(cut)
    }

    /// Reads the part of a manifest that its checksum covers.
    pub(crate) fn parse(cut: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u64,
        }
        let unreadable = |error: serde_json::Error| format!("cannot be read: {error}");
        let Versioned { format } = serde_json::from_slice(cut).map_err(unreadable)?;
        if format != u64::from(FORMAT) {
            return Err(unknown_format(format));
        }
        let manifest: Self = serde_json::from_slice(cut).map_err(unreadable)?;
        // The id is part of names, also of those that are deleted.
        let is_plain = |run: &Run| run.id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !manifest.runs().all(|(_, run)| is_plain(run)) {
            return Err("cannot be read: it names a file outside of the backup".to_owned());
        }
        Ok(manifest)
    }
}

fn hash_of(bytes: &[u8]) -> String {
    HEXLOWER.encode(&sha256(bytes))
}

/// Bytes as a `zstd` frame in base64. The slot table of a state has kilobytes of few values.
mod packed {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use clinch_types::limits::FRAME_MAX;
    use serde::de::Error as _;
    use serde::ser::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        let frame = zstd::bulk::compress(bytes, 0).map_err(S::Error::custom)?;
        serializer.serialize_str(&BASE64_STANDARD.encode(frame))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let frame = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        let bytes = zstd::bulk::decompress(&frame.map_err(D::Error::custom)?, FRAME_MAX);
        // The buffer has the capacity of the limit.
        Ok(bytes.map_err(D::Error::custom)?.as_slice().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(run: &str) -> Manifest {
        let run = Run {
            id: run.into(),
            files: 2,
            ..Run::default()
        };
        let shard = ShardFiles {
            shard: ShardId(3),
            position: Position {
                index: 9,
                digest: None,
            },
            last_record: vec![1],
            walk_bytes: 0,
            began: Began::default(),
            runs: vec![run],
        };
        Manifest {
            format: FORMAT,
            number: 1,
            at: WallMs(5),
            cluster: "c".into(),
            name: "shop".into(),
            regions: Vec::new(),
            state: vec![1, 2],
            shards: vec![shard],
        }
    }

    #[test]
    fn a_manifest_is_json_and_is_refused_after_any_change() {
        let file = manifest("ab").encode().unwrap();
        assert_eq!(Manifest::decode(&file), Ok(manifest("ab")));
        let json: serde_json::Value = serde_json::from_slice(&file).unwrap();
        assert_eq!(json["cut"]["name"], "shop");
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert!(Manifest::decode(&flipped).is_err(), "byte {at}");
            assert!(Manifest::decode(&file[..at]).is_err(), "{at} bytes");
        }
    }

    #[test]
    fn a_manifest_continues_an_earlier_one_only_with_all_its_files() {
        let (first, mut longer) = (manifest("ab"), manifest("ab"));
        longer.shards[0].runs[0].files = 5;
        longer.shards[0].runs.extend(manifest("cd").shards.remove(0).runs);
        let shared = |cut: &Manifest, earlier: &Manifest| cut.continues(earlier, ShardId(3));
        assert_eq!(
            [shared(&longer, &first), shared(&longer, &longer)],
            [Some(2), Some(7)]
        );
        assert_eq!(
            [shared(&first, &longer), shared(&manifest("cd"), &first)],
            [None, None]
        );
        assert_eq!(longer.continues(&first, ShardId(4)), None);
    }

    #[test]
    fn the_beginning_of_a_full_copy_keeps_its_bytes_and_may_be_missing() {
        let (json, began) = (
            serde_json::to_string(&manifest("ab")).unwrap(),
            r#""began":{"at":0,"index":0},"#,
        );
        assert!(json.contains(began));
        let earlier = json.replace(began, "");
        assert_eq!(Manifest::parse(earlier.as_bytes()), Ok(manifest("ab")));
    }

    #[test]
    fn a_manifest_of_a_later_format_or_with_a_foreign_path_is_refused() {
        let later = Manifest {
            format: 2,
            ..manifest("ab")
        };
        let problem = |manifest: Manifest| Manifest::decode(&manifest.encode().unwrap()).unwrap_err();
        assert!(problem(later).contains("has format 2"));
        assert!(problem(manifest("../../x")).contains("outside of the backup"));
    }
}
