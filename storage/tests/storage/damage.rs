//! Files that change outside the program: truncation is repaired, damage is reported, and no data is silently wrong.

use std::sync::Arc;

use clinch_storage::raft::{Entry, LeaderId, Vote, log_id};
use clinch_storage::{Driver, GroupId, MemStore, OpenError, SimDisk, Storage};
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};

use crate::util::{append, apply, entries, entry, open, queue};

const A: GroupId = GroupId(1);
const B: GroupId = GroupId(2);
const FIRST: &str = "log/0000000000000001.seg";
/// Length of a frame's header, and the offsets of kind, group and index in it.
const HEADER: usize = 44;

struct Frame {
    start: usize,
    end: usize,
    kind: u8,
    group: GroupId,
    index: u64,
}

const KIND_ENTRY: u8 = 3;
const KIND_VOTE: u8 = 4;
const KIND_SYNCED: u8 = 9;

/// The frames of a complete segment.
fn frames(bytes: &[u8]) -> Vec<Frame> {
    let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap());
    let (mut out, mut start) = (Vec::new(), 0);
    while start + HEADER <= bytes.len() && u32_at(start) != 0 {
        let end = start + u32_at(start) as usize;
        let index = u64::from_le_bytes(bytes[start + 36..start + 44].try_into().unwrap());
        out.push(Frame {
            start,
            end,
            kind: bytes[start + 16],
            group: GroupId(u32_at(start + 12)),
            index,
        });
        start = end;
    }
    out
}

fn on(disk: &SimDisk) -> Result<Storage, OpenError> {
    open(Driver::Task, disk.mount(), Arc::new(MemStore::new()))
}

fn vote(term: u64) -> Vote {
    Vote {
        leader_id: LeaderId { term, voted_for: 1 },
        committed: true,
    }
}

/// A log in which every record was acknowledged: batches with one and with several entries of two groups, and votes.
async fn written() -> (SimDisk, Vec<u8>) {
    let disk = SimDisk::new(1);
    let storage = on(&disk).unwrap();
    let (mut a, ..) = storage.group(A).unwrap();
    let (mut b, ..) = storage.group(B).unwrap();
    for index in 0..4 {
        append(&mut a, vec![entry(A, 1, index, 20)]).await.unwrap();
    }
    a.save_vote(&vote(2)).await.unwrap();
    let (mut answers, mut next) = (Vec::new(), 0);
    for index in 4..7 {
        answers.push(queue(&mut a, vec![entry(A, 2, index, 30)]).await.unwrap());
        answers.push(
            queue(&mut b, vec![entry(B, 1, next, 5), entry(B, 1, next + 1, 5)])
                .await
                .unwrap(),
        );
        next += 2;
    }
    for answer in answers {
        answer.await.unwrap().unwrap();
    }
    b.save_vote(&vote(3)).await.unwrap();
    append(&mut a, vec![entry(A, 2, 7, 40)]).await.unwrap();
    drop((a, b, storage));
    // The writer ends: nothing is written afterwards.
    tokio::task::yield_now().await;
    disk.kill();
    let bytes = disk.read(FIRST).unwrap();
    (disk, bytes)
}

async fn log_of(storage: &Storage, group: GroupId) -> (Vec<Entry>, Option<Vote>) {
    let (mut log, ..) = storage.group(group).unwrap();
    (entries(&mut log).await.unwrap(), log.read_vote().await.unwrap())
}

/// The content of the frames that are complete before `cut`.
fn expected(frames: &[Frame], group: GroupId, cut: usize) -> (Vec<Entry>, Option<Vote>) {
    let (mut log, mut last_vote) = (Vec::new(), None);
    for frame in frames
        .iter()
        .filter(|frame| frame.end <= cut && frame.group == group)
    {
        match frame.kind {
            KIND_ENTRY => log.push(original(group, frame.index)),
            KIND_VOTE => last_vote = Some(vote(if group == A { 2 } else { 3 })),
            _ => {}
        }
    }
    (log, last_vote)
}

fn original(group: GroupId, index: u64) -> Entry {
    match (group, index) {
        (A, 0..4) => entry(A, 1, index, 20),
        (A, 7) => entry(A, 2, index, 40),
        (A, _) => entry(A, 2, index, 30),
        (_, _) => entry(B, 1, index, 5),
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_cut_at_any_byte_has_every_record_before_the_cut_and_nothing_else() {
    let (_, whole) = written().await;
    let frames = frames(&whole);
    let data_end = frames.last().unwrap().end;
    for cut in 0..=data_end {
        for zeroed in [false, true] {
            let mut bytes = whole[..cut].to_vec();
            if zeroed {
                bytes.resize(whole.len(), 0);
            }
            let disk = SimDisk::new(2);
            disk.overwrite(FIRST, bytes);
            let storage = on(&disk).unwrap_or_else(|e| panic!("cut at {cut}: {e}"));
            for group in [A, B] {
                let found = log_of(&storage, group).await;
                assert_eq!(
                    found,
                    expected(&frames, group, cut),
                    "cut at {cut}, group {group}"
                );
            }
            // The log continues from there. Truncated data never reappears.
            let (mut log, ..) = storage.group(A).unwrap();
            let (mut all, _) = log_of(&storage, A).await;
            all.push(entry(A, 9, all.len() as u64, 3));
            append(&mut log, vec![all.last().unwrap().clone()]).await.unwrap();
            disk.crash();
            drop((log, storage));
            let storage = on(&disk).unwrap_or_else(|e| panic!("cut at {cut}, second start: {e}"));
            assert_eq!(log_of(&storage, A).await.0, all, "cut at {cut}, second start");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn after_any_flipped_byte_every_acknowledged_record_is_there_or_the_damage_is_reported() {
    let (_, whole) = written().await;
    let frames = frames(&whole);
    let data_end = frames.last().unwrap().end;
    let (mut reported, mut healed) = (0, 0);
    for at in 0..data_end + 60 {
        for flip in [1u8 << (at % 8), 0xff] {
            let mut bytes = whole.clone();
            bytes[at] ^= flip;
            let disk = SimDisk::new(2);
            disk.overwrite(FIRST, bytes);
            match on(&disk) {
                Ok(storage) => {
                    healed += 1;
                    for group in [A, B] {
                        let found = log_of(&storage, group).await;
                        assert_eq!(
                            found,
                            expected(&frames, group, data_end),
                            "byte {at}, group {group}"
                        );
                    }
                }
                Err(OpenError::Damaged { file, offset, .. }) => {
                    reported += 1;
                    assert_eq!(file, FIRST);
                    let hit = frames
                        .iter()
                        .find(|frame| frame.end > at)
                        .map_or(0, |frame| frame.start);
                    assert_eq!(
                        offset, hit as u64,
                        "the report names the frame that holds byte {at}"
                    );
                }
                Err(other) => panic!("byte {at}: {other}"),
            }
        }
    }
    let last = frames.last().unwrap();
    assert_eq!(last.kind, KIND_SYNCED);
    // Damage may go unreported only where there is no record: in the last mark and after it.
    assert_eq!(
        (reported, healed),
        (2 * last.start, 2 * (data_end + 60 - last.start))
    );
}

/// A device may write the parts of an unfinished batch in any order. The result is a torn tail, not damage.
#[tokio::test(start_paused = true)]
async fn a_hole_in_the_last_batch_is_damage_only_if_the_batch_was_synced() {
    let (_, whole) = written().await;
    let frames = frames(&whole);
    // The batch of nine entries, which is the longest run of entries.
    let first = frames
        .windows(3)
        .position(|w| w.iter().all(|f| f.kind == KIND_ENTRY))
        .unwrap();
    let end = frames[first..].iter().position(|f| f.kind != KIND_ENTRY).unwrap() + first;
    assert_eq!(frames[end].kind, KIND_SYNCED);
    let hole = &frames[first + 2];
    for keep_mark in [false, true] {
        let mut bytes = whole.clone();
        bytes[hole.start..hole.end].fill(0);
        let cut = if keep_mark {
            frames[end].end
        } else {
            frames[end].start
        };
        bytes[cut..].fill(0);
        let disk = SimDisk::new(2);
        disk.overwrite(FIRST, bytes);
        match on(&disk) {
            Ok(storage) => {
                assert!(!keep_mark, "the mark proves that the batch was synced");
                for group in [A, B] {
                    assert_eq!(
                        log_of(&storage, group).await,
                        expected(&frames, group, hole.start)
                    );
                }
                let rest = disk.read(FIRST).unwrap();
                assert!(
                    rest[hole.start + HEADER..].iter().all(|&b| b == 0),
                    "frames after the hole are erased"
                );
            }
            Err(error) => {
                assert!(keep_mark, "{error}");
                assert!(
                    error.to_string().contains("a bad frame with valid ones after it"),
                    "{error}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn damage_in_an_older_segment_and_a_lost_segment_are_reported() {
    let disk = SimDisk::new(1);
    let storage = on(&disk).unwrap();
    let (mut log, ..) = storage.group(A).unwrap();
    for index in 0..60 {
        append(&mut log, vec![entry(A, 1, index, 400)]).await.unwrap();
    }
    drop((log, storage));
    tokio::task::yield_now().await;
    disk.kill();
    // With them, a frame that is no entry could be replaced.
    disk.mount().remove("log.bounds").unwrap();
    let second = "log/0000000000000002.seg";
    let bytes = disk.read(second).unwrap();
    for frame in frames(&bytes) {
        let damaged = disk.fork(2);
        let mut bytes = bytes.clone();
        bytes[frame.start + 30] ^= 1;
        damaged.overwrite(second, bytes);
        let error = on(&damaged).unwrap_err();
        assert!(
            matches!(&error, OpenError::Damaged { file, .. } if file == second),
            "{error}"
        );
    }
    let lost = disk.fork(3);
    let mounted = lost.mount();
    mounted.remove(second).unwrap();
    let error = on(&lost).unwrap_err();
    assert!(error.to_string().contains("is missing"), "{error}");
    assert!(on(&disk).is_ok(), "the original is whole");
}

/// The creation of a segment is interrupted at every byte. Nothing in the segment was acknowledged, and everything
/// before it is recovered.
#[tokio::test(start_paused = true)]
async fn a_segment_whose_creation_was_cut_short_is_dropped() {
    let disk = SimDisk::new(1);
    let storage = on(&disk).unwrap();
    let (mut log, ..) = storage.group(A).unwrap();
    log.save_vote(&vote(4)).await.unwrap();
    let second = "log/0000000000000002.seg";
    let (mut index, mut end) = (0, Vec::new());
    while disk.read(second).is_none() {
        end = disk.read("log/end").unwrap();
        append(&mut log, vec![entry(A, 1, index, 400)]).await.unwrap();
        index += 1;
    }
    drop((log, storage));
    tokio::task::yield_now().await;
    disk.kill();
    let bytes = disk.read(second).unwrap();
    let first_entry = frames(&bytes)
        .into_iter()
        .find(|frame| frame.kind == KIND_ENTRY)
        .unwrap();
    for cut in 0..first_entry.end {
        let torn = disk.fork(2);
        torn.overwrite(second, bytes[..cut].to_vec());
        let after_the_answer = on(&torn);
        assert!(
            matches!(after_the_answer, Err(OpenError::Damaged { .. })),
            "cut at {cut}"
        );
        torn.overwrite("log/end", end.clone());
        let storage = on(&torn).unwrap_or_else(|e| panic!("cut at {cut}: {e}"));
        let (found, found_vote) = log_of(&storage, A).await;
        assert_eq!(found.len() as u64, index - 1, "cut at {cut}");
        assert_eq!(found_vote, Some(vote(4)));
        let (mut log, ..) = storage.group(A).unwrap();
        append(
            &mut log,
            vec![entry(A, 1, index - 1, 400), entry(A, 1, index, 400)],
        )
        .await
        .unwrap();
        torn.crash();
        drop((log, storage));
        let storage = on(&torn).unwrap_or_else(|e| panic!("cut at {cut}, second start: {e}"));
        assert_eq!(
            log_of(&storage, A).await.0.last().unwrap().log_id,
            log_id(1, index)
        );
    }
}

/// If recovery keeps a part of a batch, that part counts as complete from then on, even if nothing is written after it.
#[tokio::test(start_paused = true)]
async fn a_batch_cut_short_is_no_damage_once_the_next_segment_has_begun() {
    let (_, whole) = written().await;
    let frames = frames(&whole);
    let first = frames
        .windows(3)
        .position(|w| w.iter().all(|f| f.kind == KIND_ENTRY))
        .unwrap();
    let disk = SimDisk::new(2);
    disk.overwrite(FIRST, whole[..frames[first + 1].end + 5].to_vec());
    let storage = on(&disk).unwrap();
    let (mut log, ..) = storage.group(A).unwrap();
    let mut all = entries(&mut log).await.unwrap();
    // The entry does not fit into the rest of the segment.
    all.push(entry(A, 5, all.len() as u64, 7800));
    append(&mut log, vec![all.last().unwrap().clone()]).await.unwrap();
    assert!(disk.names().contains(&"log/0000000000000002.seg".to_string()));
    disk.crash();
    let storage = on(&disk).unwrap();
    assert_eq!(log_of(&storage, A).await.0, all);
}

#[tokio::test(start_paused = true)]
async fn a_log_whose_files_are_all_emptied_or_deleted_counts_as_lost_unless_it_is_a_copy() {
    let (disk, _) = written().await;
    let storage = on(&disk).unwrap();
    storage.note_replicated(true).unwrap();
    storage.mark_place().unwrap();
    for is_deleted in [false, true] {
        let harmed = disk.image();
        for name in [FIRST, "log/end"] {
            harmed.overwrite(name, Vec::new());
            if is_deleted {
                harmed.mount().remove(name).unwrap();
            }
        }
        assert!(on(&harmed.fork(7)).unwrap().is_copy().unwrap());
        let repaired = on(&harmed).unwrap();
        assert!(repaired.has_lost_log() || repaired.may_lack_more());
    }
}

/// A running node with 60 entries in four segments, of which the state store has this many.
async fn stored(count: usize) -> (SimDisk, Storage, Vec<Entry>) {
    let disk = SimDisk::new(1);
    let storage = crate::machine::on(&disk);
    let (mut log, mut machine, _) = storage.group(A).unwrap();
    let all: Vec<Entry> = (0..60).map(|index| entry(A, 1, index, 400)).collect();
    append(&mut log, all.clone()).await.unwrap();
    log.save_vote(&vote(4)).await.unwrap();
    apply(&mut machine, all[..count].to_vec()).await.unwrap();
    storage.checkpoint_blocking().unwrap();
    (disk, storage, all)
}

fn with_store(disk: &SimDisk) -> Result<Storage, OpenError> {
    open(
        Driver::Task,
        disk.mount(),
        Arc::new(clinch_storage::DiskStore::open(disk.mount()).unwrap()),
    )
}

#[tokio::test(start_paused = true)]
async fn damage_of_entries_that_the_store_has_loses_nothing() {
    let (disk, storage, all) = stored(58).await;
    assert_eq!(storage.log_segments(), [1, 2, 3, 4]);
    for seq in 1..=4 {
        let name = format!("log/{seq:016}.seg");
        let whole = disk.read(&name).unwrap();
        for frame in frames(&whole).iter().filter(|frame| frame.kind == KIND_ENTRY) {
            for is_body in [false, true] {
                let (harmed, mut bytes) = (disk.image(), whole.clone());
                bytes[if is_body { frame.end - 1 } else { frame.start }] ^= 1;
                harmed.overwrite(&name, bytes);
                let is_harmless = frame.index < 58;
                for _start in 0..2 {
                    let opened = with_store(&harmed);
                    assert_eq!(opened.is_ok(), is_harmless, "entry {}, {is_body}", frame.index);
                    if let Ok(storage) = opened {
                        assert_eq!(log_of(&storage, A).await, (all[58..].to_vec(), Some(vote(4))));
                        assert_eq!(storage.needs_rebuild(), []);
                        storage.sync_log().await.unwrap();
                    }
                    harmed.crash();
                }
            }
        }
    }
}

/// The start purges the damaged entries, and the power fails before that is durable. The last stored entry shows that the next
/// term continues the state, so its segment must still be there.
#[tokio::test(start_paused = true)]
async fn a_crash_right_after_a_start_with_damaged_entries_loses_nothing() {
    let disk = SimDisk::new(1);
    let storage = crate::machine::on(&disk);
    let (mut log, mut machine, _) = storage.group(A).unwrap();
    let all: Vec<_> = (0..4).map(|index| entry(A, 1 + index / 3, index, 5000)).collect();
    append(&mut log, all.clone()).await.unwrap();
    apply(&mut machine, all[..3].to_vec()).await.unwrap();
    storage.checkpoint_blocking().unwrap();
    let harmed = disk.image();
    let mut bytes = harmed.read(FIRST).unwrap();
    bytes[1000] ^= 1;
    harmed.overwrite(FIRST, bytes);
    let _first = with_store(&harmed).unwrap();
    harmed.crash();

    let second = with_store(&harmed).unwrap();
    assert_eq!(log_of(&second, A).await.0, all[3..]);
    second.sync_log().await.unwrap();
    assert_eq!(harmed.read("log/0000000000000003.seg"), None);
}

#[tokio::test(start_paused = true)]
async fn the_scrub_saves_the_votes_of_a_damaged_segment() {
    let newest = "log/0000000000000004.seg";
    for content in [None, Some(Vec::new()), Some(vec![7; 8 << 10])] {
        let (disk, storage, _) = stored(60).await;
        let scrub = async || {
            for seq in storage.log_segments() {
                std::iter::successors(Some(0), |offset| storage.scrub_log(seq, *offset)).for_each(drop);
            }
            storage.sync_log().await.unwrap();
        };
        scrub().await;
        assert_eq!(storage.log_segments(), [1, 2, 3, 4]);
        match content {
            Some(bytes) => disk.overwrite(newest, bytes),
            None => disk.mount().remove(newest).unwrap(),
        }
        assert!(with_store(&disk.image()).is_err());
        scrub().await;
        disk.crash();
        assert_eq!(
            with_store(&disk).unwrap().standing(A),
            (Some(vote(4)), Some(log_id(1, 59)))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn two_logs_with_damage_at_different_entries_complete_each_other() {
    let (disk, storage, all) = stored(10).await;
    storage.note_replicated(true).unwrap();
    let last = log_id(1, 59);
    let [one, other] = [2, 3].map(|seq| {
        let harmed = disk.image();
        harmed.overwrite(&format!("log/{seq:016}.seg"), Vec::new());
        let storage = with_store(&harmed).unwrap();
        assert_eq!(storage.lacking_entries(), [(A, last)].into());
        assert!(!storage.has_lost_log() && !storage.may_lack_more());
        assert_eq!(
            storage.node_meta_get("lost-log").unwrap(),
            [1],
            "release 0.1.1 reads this"
        );
        assert_eq!(
            storage.node_meta_get("lacking-entries").unwrap(),
            b"\x01\x01\x01\x01\x3b\0\x0dlog.damaged-1"
        );
        storage
    });
    for source in [&one, &other].repeat(10) {
        let found = source.entries_between(A, other.last_entry(A), last).unwrap();
        if !found.is_empty() {
            other.restore_entries(A, found).await.unwrap();
        }
    }
    assert_eq!(log_of(&other, A).await, (all[10..].to_vec(), Some(vote(4))));
}

#[tokio::test(start_paused = true)]
async fn a_log_whose_own_records_are_lost_or_old_counts_as_lost() {
    let (disk, storage, _) = stored(10).await;
    storage.note_replicated(true).unwrap();
    let closed = storage.closed();
    drop(storage);
    closed.await;
    let (old, storage) = (disk.read("log.bounds").unwrap(), with_store(&disk).unwrap());
    storage.group(A).unwrap().0.save_vote(&vote(5)).await.unwrap();

    let emptied = disk.image();
    emptied.overwrite("log/end", Vec::new());
    emptied.overwrite("log.bounds", Vec::new());
    assert!(with_store(&emptied).unwrap().has_lost_log());

    let newest = disk
        .names()
        .into_iter()
        .filter(|name| name.starts_with("log/0"))
        .max()
        .unwrap();
    let stale = disk.image();
    stale.overwrite("log.bounds", old);
    stale.overwrite(&newest, Vec::new());
    assert!(with_store(&stale).unwrap().has_lost_log());
}

#[tokio::test(start_paused = true)]
async fn a_node_without_peers_does_not_start_without_its_log() {
    let (disk, storage, all) = stored(10).await;
    let (mut log, mut machine, _) = storage.group(GroupId::CONTROL).unwrap();
    crate::util::append(&mut log, all[..1].to_vec()).await.unwrap();
    crate::util::apply(&mut machine, all[..1].to_vec()).await.unwrap();
    storage.checkpoint_blocking().unwrap();
    storage.mark_place().unwrap();
    for lost in ["log/", "log"] {
        for harmed in [disk.image(), disk.fork(2)] {
            for name in disk.names().iter().filter(|name| name.starts_with(lost)) {
                harmed.mount().remove(name).unwrap();
            }
            assert!(matches!(with_store(&harmed), Err(OpenError::Damaged { .. })));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_without_peers_gives_up_damaged_entries_only_when_told_to() {
    let (disk, storage, all) = stored(10).await;
    storage.mark_place().unwrap();
    for seq in 1..=4 {
        let name = format!("log/{seq:016}.seg");
        let whole = disk.read(&name).unwrap();
        for frame in frames(&whole)
            .iter()
            .filter(|frame| frame.kind == KIND_ENTRY && frame.index >= 10)
        {
            for harmed in [disk.image(), disk.fork(2)] {
                let mut bytes = whole.clone();
                bytes[frame.end - 1] ^= 1;
                harmed.overwrite(&name, bytes);
                assert!(
                    with_store(&harmed)
                        .unwrap_err()
                        .to_string()
                        .contains("--lose-log")
                );
                let mut options = crate::util::small_options(Driver::Task);
                options.lose_log_with = Some(("lost", vec![1]));
                let store = clinch_storage::DiskStore::open(harmed.mount()).unwrap();
                drop(Storage::open(options, harmed.mount(), Arc::new(store)).unwrap());
                harmed.crash();
                let storage = with_store(&harmed).unwrap();
                assert_eq!(storage.node_meta_get("lost"), Some(vec![1]));
                assert_eq!(
                    log_of(&storage, A).await,
                    (all[10..frame.index as usize].to_vec(), Some(vote(4)))
                );
            }
        }
    }
}
