//! Decides what to read ahead of a reader that goes through its keys in order, in either direction.
//!
//! The next keys are unknown, so it reads a *block*: all keys that share so many bits with the last one. A block has eight parts, which
//! are read in parallel. It shrinks if a part was too large, and grows if all were small.

use std::collections::VecDeque;

/// The limits of a part.
pub(super) const PART_PAIRS: usize = 1024;
pub(super) const PART_BYTES: usize = 256 << 10;
/// Keys with the same first bytes belong to one run. These bytes name a kind of record and an actor.
const NAME: usize = 16;
const RUNS_MAX: usize = 32;
/// Steps in one direction from which a run is read ahead. A step back costs [`STEP_BACK`] of them, so random keys do not get there.
const STREAK: i32 = 6;
const STEP_BACK: i32 = 4;
/// Waits without reading ahead, after a block that was hardly used.
const PAUSE: u32 = 32;

/// The latest runs of a group, the newest first.
#[derive(Debug, Default)]
pub(super) struct Runs(VecDeque<Run>);

#[derive(Debug, Default)]
struct Run {
    last: Vec<u8>,
    /// Positive for ascending keys.
    streak: i32,
    /// The bits that the keys of the next block share.
    bits: Option<usize>,
    /// The pairs of the last block, and those that the reader has asked for since.
    read: usize,
    used: usize,
    pause: u32,
}

impl Runs {
    fn run_of(&mut self, key: &[u8]) -> Option<&mut Run> {
        let name = key.get(..NAME)?;
        let known = self.0.iter().position(|run| run.last.starts_with(name));
        let run = known.and_then(|at| self.0.remove(at)).unwrap_or_else(|| Run {
            last: key.to_vec(),
            ..Run::default()
        });
        self.0.truncate(RUNS_MAX - 1);
        self.0.push_front(run);
        self.0.front_mut()
    }

    /// Notes a read of some pairs up to this key. Returns the first and the last key of each part to read ahead.
    pub(super) fn note(
        &mut self,
        key: &[u8],
        pairs: usize,
        has_waited: bool,
    ) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
        let run = self.run_of(key)?;
        let before = std::mem::replace(&mut run.last, key.to_vec());
        let step = key.cmp(&before) as i32;
        let length = if step * run.streak < 0 {
            STEP_BACK.min(run.streak.abs())
        } else {
            1
        };
        run.streak = (run.streak + step * length).clamp(-2 * STREAK, 2 * STREAK);
        run.used += pairs;
        if !has_waited || step * run.streak < STREAK {
            return None;
        }
        if run.used * 8 < std::mem::take(&mut run.read) {
            (run.pause, run.bits) = (PAUSE, None);
        }
        if run.pause > 0 {
            run.pause -= 1;
            return None;
        }
        let shared = (0..8 * key.len())
            .take_while(|at| bit(key, *at) == bit(&before, *at))
            .count();
        let bits = *run.bits.insert(run.bits.unwrap_or(shared - 4).max(8 * NAME));
        let own = (bits..bits + 3).fold(0, |part, at| part << 1 | bit(key, at));
        let parts = if step > 0 { own..=7 } else { 0..=own };
        let range = |part| match (edge(key, bits, part, 0), edge(key, bits, part, 1)) {
            (_, last) if part == own && step > 0 => (key.to_vec(), last),
            (first, _) if part == own => (first, key.to_vec()),
            whole => whole,
        };
        Some(parts.map(range).collect())
    }

    /// Notes the pairs and bytes that each part had.
    pub(super) fn has_read(&mut self, key: &[u8], parts: &[(usize, usize)]) {
        let Some(run) = self.run_of(key) else { return };
        let reaches = |share| {
            parts
                .iter()
                .any(|(pairs, bytes)| pairs * share >= PART_PAIRS || bytes * share >= PART_BYTES)
        };
        run.bits = run.bits.map(|bits| match (reaches(1), reaches(4)) {
            (true, _) => bits + 1,
            (false, true) => bits,
            (false, false) => bits - 2,
        });
        // The reader may need the end of a part that was too large.
        run.read = if reaches(1) {
            0
        } else {
            parts.iter().map(|(pairs, _)| pairs).sum()
        };
        run.used = 0;
    }
}

/// A bit of a key, from the left. A key continues with zeros.
fn bit(key: &[u8], at: usize) -> u8 {
    key.get(at / 8).map_or(0, |byte| byte >> (7 - at % 8) & 1)
}

/// The first bits of a key, then the three of a part, and then `fill`.
fn edge(key: &[u8], bits: usize, part: u8, fill: u8) -> Vec<u8> {
    let bit_at = |at: usize| match at.checked_sub(bits) {
        None => bit(key, at),
        Some(after @ 0..3) => part >> (2 - after) & 1,
        Some(_) => fill,
    };
    let len = (bits + 3).div_ceil(8) + 2 * usize::from(fill);
    (0..len)
        .map(|byte| (8 * byte..8 * byte + 8).fold(0, |byte, at| byte << 1 | bit_at(at)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const KEYS: u32 = 20_000;

    /// How often a reader of these numbers waits, and how many pairs are read ahead.
    fn read(key_of: fn(u32) -> Vec<u8>, numbers: impl Iterator<Item = u32>) -> (usize, usize) {
        let key_of = |number| [vec![7; NAME], key_of(number)].concat();
        let stored: BTreeSet<Vec<u8>> = (0..KEYS).map(key_of).collect();
        let (mut runs, mut cached, mut waits) = (Runs::default(), BTreeSet::new(), 0);
        for key in numbers.map(key_of) {
            let has_waited = !cached.contains(&key);
            waits += usize::from(has_waited);
            if let Some(parts) = runs.note(&key, 1, has_waited) {
                let mut found = Vec::new();
                for (first, last) in parts.into_iter().filter(|(first, last)| first <= last) {
                    let part = stored.range(first..=last).take(PART_PAIRS);
                    found.push((part.clone().count(), 0));
                    cached.extend(part);
                }
                runs.has_read(&key, &found);
            }
        }
        (waits, cached.len())
    }

    #[test]
    fn readers_in_order_seldom_wait_and_others_read_little_ahead() {
        let kinds: [fn(u32) -> Vec<u8>; 2] = [
            |n| n.to_be_bytes().to_vec(),
            |n| format!("order-{n:06}").into_bytes(),
        ];
        for key_of in kinds {
            for (waits, _) in [read(key_of, 0..KEYS), read(key_of, (0..KEYS).rev())] {
                assert!(waits < 200, "{waits} waits");
            }
            let random = (0..1000_u32).map(|n| crc32c::crc32c(&(n * n).to_be_bytes()) % KEYS);
            let (_, ahead) = read(key_of, random);
            assert!(ahead < 1000, "{ahead} pairs");
        }
    }
}
