//! Lists and maps commit and roll back with their turn, and their iterators never stop short.

use std::ops::Range;
use std::time::Duration;

use clinch::{List, Map};
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Shelf;

type Place = (String, i32, u64);

fn numbers(c: &Ctx<Shelf>) -> List<u64> {
    c.list("numbers")
}

fn places(c: &Ctx<Shelf>) -> Map<Place, String> {
    c.map("numbers")
}

#[clinch::actor(name = "shelf")]
impl Shelf {
    #[action]
    fn push(&mut self, c: &Ctx<Self>, count: u64, fails: bool) -> Result<u64> {
        let list = numbers(c);
        for _ in 0..count {
            list.push(&list.indexes()?.end)?;
        }
        if fails {
            Err(Error::user("no", "changed my mind"))
        } else {
            list.len()
        }
    }

    #[action]
    fn keep(&mut self, c: &Ctx<Self>, count: u64) -> Result<Vec<u64>> {
        c.list::<u64>("numbers").keep_last(count)?;
        c.list("numbers").iter().rev().take(3).collect()
    }

    #[action]
    fn set(&mut self, c: &Ctx<Self>, index: u64, number: u64) -> Result<Option<u64>> {
        numbers(c).set(index, &number)?;
        numbers(c).get(index)
    }

    /// Changes a list of texts and a `Vec` in the same random ways, and compares them.
    #[action]
    fn compare(&mut self, c: &Ctx<Self>, mut model: Vec<String>) -> Result<Vec<String>> {
        let list = c.list::<String>("texts");
        let text = || {
            format!("{} ", c.random_below(100)).repeat([1, 1, 30, 30, 30, 900][c.random_below(6) as usize])
        };
        for _ in 0..40 {
            let Range { start, end } = list.indexes()?;
            let [from, to] = [(); 2].map(|()| start + c.random_below(end - start + 1));
            let at = |index: u64| (index - start) as usize;
            match c.random_below(60) {
                0 => {
                    list.keep_last(end - from)?;
                    model.drain(..at(from));
                }
                1 => {
                    // Each item is read once, although the chunks are divided meanwhile.
                    for (item, index) in list.iter().rev().zip((start..end).rev()) {
                        assert_eq!(item?, std::mem::replace(&mut model[at(index)], text()));
                        list.set(index, &model[at(index)])?;
                    }
                }
                2..10 => {
                    assert_eq!(list.get(from)?.as_ref(), model.get(at(from)));
                    let part = model.get(at(from)..at(to)).unwrap_or_default();
                    assert_eq!(list.range(from..to).collect::<Result<Vec<_>>>()?, part);
                    assert!(
                        list.range(from..to)
                            .rev()
                            .map(Result::unwrap)
                            .eq(part.iter().rev().cloned())
                    );
                }
                _ => {
                    model.push(text());
                    assert_eq!(list.push(&model[at(end)])?, end);
                }
            }
        }
        assert_eq!(list.iter().collect::<Result<Vec<_>>>()?, model);
        Ok(model)
    }

    #[action]
    fn entries(&mut self, c: &Ctx<Self>, added: u32) -> Result<(usize, bool)> {
        (0..added).try_for_each(|key| c.kv().put(key.to_be_bytes(), &key))?;
        let is_refused = c
            .kv()
            .list("")
            .is_err_and(|error| error.is("kv", "range_too_large"));
        Ok((c.kv().iter("").rev().count(), is_refused))
    }

    /// Reads from both ends in turns, until they meet.
    #[action]
    fn all(&self, c: &Ctx<Self>) -> Result<(Vec<u64>, usize)> {
        let (mut items, mut front, mut back) = (numbers(c).iter(), Vec::new(), Vec::new());
        while let Some(item) = items.next() {
            front.push(item?);
            back.extend(items.next_back().transpose()?);
        }
        front.extend(back.into_iter().rev());
        assert_eq!(c.kv().iter("").count(), 0, "the application has no entries");
        let stored = [b"\xffl", b"\xffm"].map(|prefix| c.kv().iter(prefix).count());
        Ok((front, stored.iter().sum()))
    }

    #[action]
    async fn push_beside(c: Ctx<Self>) -> Result<u64> {
        numbers(&c).push(&1)
    }

    #[action]
    fn push_text(&mut self, c: &Ctx<Self>, name: usize, len: usize) -> Result<u64> {
        c.list("n".repeat(name)).push(&"x".repeat(len))
    }

    #[action]
    fn put(&mut self, c: &Ctx<Self>, put: Vec<Place>, removed: Vec<Place>) -> Result<u64> {
        for place in put {
            places(c).insert(&place, &place.0)?;
        }
        for (city, floor, id) in removed {
            places(c).remove((city.as_str(), floor, id))?;
        }
        places(c).len()
    }

    #[action]
    fn find(&self, c: &Ctx<Self>) -> Result<Vec<Vec<u64>>> {
        let map = places(c);
        assert_eq!(map.get(("Oslo", 2, 3))?.as_deref(), Some("Oslo"));
        let found = [
            map.iter(),
            map.prefix(("Oslo",)),
            map.prefix(("Oslo", 2)),
            map.range(("Oslo", 0, 0)..=("Oslo2", 0, 5)),
        ];
        found
            .into_iter()
            .map(|entries| entries.map(|entry| Ok(entry?.0.2)).collect())
            .collect()
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Shelf>()
}

#[tokio::test(start_paused = true)]
async fn a_list_commits_with_its_turn_reads_all_items_and_shrinks_by_itself() {
    let engine = Engine::start(registry());
    let shelf = engine.get::<Shelf>("a");
    assert_eq!(shelf.push(17_000, false).await.unwrap(), 17_000);
    shelf.push(5, true).await.unwrap_err();
    engine.restart(registry()).await;
    assert_eq!(
        shelf.all().await.unwrap(),
        ((0..17_000).collect(), 17_000 / 32 + 1)
    );

    assert_eq!(shelf.keep(2).await.unwrap(), [16_999, 16_998]);
    assert_eq!(shelf.set(16_998, 7).await.unwrap(), Some(7));
    let dropped = shelf.set(16_997, 7).await.unwrap_err();
    assert_eq!(
        dropped.message(),
        "list \"numbers\" has no item 16997, its indexes are 16998..17000: `push` adds an item"
    );
    assert_eq!(shelf.push(1, false).await.unwrap(), 3);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(shelf.all().await.unwrap(), (vec![7, 16_999, 17_000], 1));
}

#[tokio::test(start_paused = true)]
async fn a_list_refuses_what_could_lose_an_item() {
    let engine = Engine::start(registry());
    let shelf = engine.get::<Shelf>("a");
    let beside = shelf.push_beside().await.unwrap_err();
    assert!(
        beside.message().ends_with("change it inside `c.try_update`"),
        "{beside}"
    );
    let long = shelf.push_text(1, 128 << 10).await.unwrap_err();
    assert_eq!(
        long.message(),
        "an item of list \"n\" has 131077 bytes, at most 131072 are allowed: store it as several items"
    );
    assert_eq!(shelf.push_text(256, 1).await.unwrap_err().code(), "key_too_large");
    assert_eq!(shelf.all().await.unwrap(), (Vec::new(), 0));
}

#[tokio::test(start_paused = true)]
async fn a_map_is_ordered_by_its_keys_and_leaves_nothing_when_it_is_empty() {
    let engine = Engine::start(registry());
    let shelf = engine.get::<Shelf>("a");
    let all = [
        ("Oslo2", 0, 5),
        ("Oslo", 10, 4),
        ("Oslo", 2, 3),
        ("Oslo", -1, 2),
        ("", 0, 1),
        ("Rome", 0, 6),
    ];
    let all: Vec<Place> = all.map(|(city, floor, id)| (city.to_owned(), floor, id)).into();
    assert_eq!(shelf.put(all.clone(), Vec::new()).await.unwrap(), 6);
    assert_eq!(
        shelf.put(all.clone(), vec![("Bern".into(), 0, 0)]).await.unwrap(),
        6
    );
    let found = shelf.find().await.unwrap();
    assert_eq!(
        found,
        [vec![1, 2, 3, 4, 5, 6], vec![2, 3, 4], vec![3], vec![3, 4, 5]]
    );
    assert_eq!(shelf.put(Vec::new(), all).await.unwrap(), 0);
    assert_eq!(shelf.all().await.unwrap(), (Vec::new(), 0));
}

#[tokio::test(start_paused = true)]
async fn a_list_of_items_of_all_sizes_behaves_as_a_vec() {
    let engine = Engine::start_with(registry(), true);
    let mut model = Vec::new();
    for _ in 0..60 {
        model = engine.get::<Shelf>("a").compare(model).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_kv_iterator_reads_more_entries_than_a_listing_has() {
    let engine = Engine::start(registry());
    let shelf = engine.get::<Shelf>("a");
    assert_eq!(shelf.entries(20_000).await.unwrap(), (20_000, true));
    assert_eq!(shelf.entries(0).await.unwrap(), (20_000, true));
}
