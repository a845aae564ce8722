//! The KV requests of a runner, as calls to the storage actor. One that is too large for a call takes several.

use clinch_actor::KV_LIST_MAX;
use clinch_types::limits::{KV_BATCH_BYTES_MAX, KV_KEY_MAX};

use super::client::{Store, StoreError};
use super::keys::RUNNER_END;
use super::messages::{Entries, FencedChange, FencedQuery};
use crate::protocol::{KvAnswer, KvOp, KvPair, KvQuery};

/// Keys that one call reads or deletes: 512 KiB at most.
const KEYS_AT_ONCE: usize = 256;
/// Bytes of the entries in one answer to a runner.
const ANSWER_MAX: usize = 64 << 20;

impl Store {
    pub(crate) async fn kv(&self, op: KvOp) -> Result<KvAnswer, StoreError> {
        match op {
            KvOp::Get(keys) => self.get(&checked(keys)?).await.map(KvAnswer::Got),
            KvOp::List {
                query,
                is_reversed,
                limit,
            } => {
                let limit = limit.map_or(KV_LIST_MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
                self.list(range_of(query), limit, is_reversed)
                    .await
                    .map(KvAnswer::Listed)
            }
            KvOp::Put(keys, values) => {
                let bytes: usize = keys.iter().chain(&values).map(Vec::len).sum();
                if keys.len() != values.len() || bytes > KV_BATCH_BYTES_MAX {
                    return Err(StoreError::Refused(format!(
                        "a put has {} keys and {} values with {bytes} bytes: at most {KV_BATCH_BYTES_MAX} bytes are allowed, in pairs",
                        keys.len(),
                        values.len()
                    )));
                }
                let pairs = checked(keys)?.into_iter().zip(values).collect();
                self.change(FencedChange::KvPut(pairs))
                    .await
                    .map(|()| KvAnswer::Put)
            }
            KvOp::Delete(keys) => {
                for keys in checked(keys)?.chunks(KEYS_AT_ONCE) {
                    self.change::<()>(FencedChange::KvDelete(keys.to_vec())).await?;
                }
                Ok(KvAnswer::Deleted)
            }
            KvOp::DeleteRange(start, end) => self.delete_range(start, end).await.map(|()| KvAnswer::Deleted),
            KvOp::Drop => self
                .delete_range(Vec::new(), vec![RUNNER_END])
                .await
                .map(|()| KvAnswer::Dropped),
        }
    }

    pub(super) async fn get(&self, mut keys: &[Vec<u8>]) -> Result<Vec<KvPair>, StoreError> {
        let mut found = Found::default();
        while !keys.is_empty() {
            let asked = &keys[..keys.len().min(KEYS_AT_ONCE)];
            let Entries { pairs, is_cut } = self.query(FencedQuery::KvGet(asked.to_vec())).await?;
            let mut rest = asked.iter();
            for (key, _) in pairs.iter().filter(|_| is_cut) {
                rest.find(|asked| *asked == key);
            }
            keys = &keys[asked.len() - if is_cut { rest.len() } else { 0 }..];
            found.add(pairs)?;
        }
        Ok(found.pairs)
    }

    async fn list(
        &self,
        (mut start, mut end): (Vec<u8>, Vec<u8>),
        limit: usize,
        is_reversed: bool,
    ) -> Result<Vec<KvPair>, StoreError> {
        let mut found = Found::default();
        while found.pairs.len() < limit {
            let query = FencedQuery::KvList {
                start: start.clone(),
                end: end.clone(),
                limit: u32::try_from(limit - found.pairs.len()).unwrap_or(u32::MAX),
                is_reversed,
            };
            let Entries { pairs, is_cut } = self.query(query).await?;
            found.add(pairs)?;
            match found.pairs.last().filter(|_| is_cut) {
                Some((last, _)) if is_reversed => end.clone_from(last),
                Some((last, _)) => start = after(last.clone()),
                None => break,
            }
        }
        Ok(found.pairs)
    }

    async fn delete_range(&self, start: Vec<u8>, end: Vec<u8>) -> Result<(), StoreError> {
        let end = end.min(vec![RUNNER_END]);
        while self
            .change(FencedChange::KvDeleteRange(start.clone(), end.clone()))
            .await?
        {}
        Ok(())
    }
}

#[derive(Default)]
struct Found {
    pairs: Vec<KvPair>,
    bytes: usize,
}

impl Found {
    fn add(&mut self, pairs: Vec<KvPair>) -> Result<(), StoreError> {
        self.bytes += pairs
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum::<usize>();
        self.pairs.extend(pairs);
        if self.bytes > ANSWER_MAX {
            let message =
                format!("the entries have more than {ANSWER_MAX} bytes: read them in parts, with a limit");
            return Err(StoreError::Refused(message));
        }
        Ok(())
    }
}

fn checked(keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, StoreError> {
    if keys.iter().any(|key| key.first() == Some(&RUNNER_END)) {
        return Err(StoreError::Refused(format!(
            "a KV key must not begin with the byte {RUNNER_END}"
        )));
    }
    Ok(keys)
}

/// The start and the excluded end of a query.
fn range_of(query: KvQuery) -> (Vec<u8>, Vec<u8>) {
    let (start, end) = match query {
        KvQuery::All => (Vec::new(), vec![RUNNER_END]),
        KvQuery::Range {
            start,
            end,
            excludes_end,
        } => (start, if excludes_end { end } else { after(end) }),
        KvQuery::Prefix(prefix) => (prefix.clone(), after_prefix(prefix)),
    };
    (start, end.min(vec![RUNNER_END]))
}

/// The first key after this one.
fn after(mut key: Vec<u8>) -> Vec<u8> {
    if key.len() >= KV_KEY_MAX {
        return after_prefix(key);
    }
    key.push(0);
    key
}

/// The first key after all with this prefix.
fn after_prefix(mut prefix: Vec<u8>) -> Vec<u8> {
    while let Some(last) = prefix.pop() {
        if last < u8::MAX {
            prefix.push(last + 1);
            return prefix;
        }
    }
    vec![RUNNER_END]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_query_reaches_the_pages() {
        let range = |end: &[u8], excludes_end| KvQuery::Range {
            start: vec![1],
            end: end.to_vec(),
            excludes_end,
        };
        for (query, end) in [
            (KvQuery::All, vec![255]),
            (KvQuery::Prefix(vec![]), vec![255]),
            (KvQuery::Prefix(vec![255, b'p']), vec![255]),
            (KvQuery::Prefix(vec![4, 255]), vec![5]),
            (range(&[255, 255], true), vec![255]),
            (range(&[4], true), vec![4]),
            (range(&[4], false), vec![4, 0]),
        ] {
            assert_eq!(range_of(query.clone()).1, end, "{query:?}");
        }
        assert!(checked(vec![vec![1], vec![255, b'p', 0, 0, 0, 1]]).is_err());
    }
}
