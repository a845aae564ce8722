//! A50: a region that is cut off goes on with all that is local, and the others reach each other. A51: keyed retries across regions.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_test_support::HttpRequest;
use clinch_types::limits::OUTBOX_MAX;
use clinch_types::probe;
use serde_json::{Value, json};

use super::{NAMES, NOTICED, REQUEST_MAX, Regions, action};
use crate::sim::Broken;

/// Sends of a shard in flight, and the actors that send across the partition.
const PLACES: usize = 4;
const SENDERS: usize = 2 * PLACES;

/// The laws that a seed breaks.
pub(in crate::sim) fn broken(seed: u64) -> impl Iterator<Item = Broken> {
    let (count, size) = [(2, 3), (3, 1), (2, 1)][(seed / 16 % 3) as usize];
    let laws = [
        (
            "A50 a region that is cut off goes on with all that is local",
            local_work_goes_on(seed, count, size),
        ),
        (
            "A51 a keyed retry takes effect once, from any region (G5)",
            keyed_retries_count_once(seed),
        ),
    ];
    laws.into_iter().filter_map(|(law, result)| {
        Some(Broken {
            law: law.into(),
            text: format!("{:#}", result.err()?),
        })
    })
}

fn request(key: &str, name: &str, args: &Value) -> HttpRequest {
    action(("default", "courier", key), name, args)
}

/// Creates an actor in the pinned namespace of a region, which has a copy.
fn pinned_request(regions: &Regions, region: usize) -> HttpRequest {
    action(
        (
            NAMES[region],
            "courier",
            &regions.sim.now().as_millis().to_string(),
        ),
        "add",
        &json!([1]),
    )
}

fn count_of(regions: &mut Regions, region: usize, key: &str) -> anyhow::Result<u64> {
    regions.served(region, request(key, "add", &json!([0])))?["output"]
        .as_u64()
        .context("no count")
}

fn until_count(
    regions: &mut Regions,
    (region, key): (usize, &str),
    count: u64,
    patience: Duration,
) -> anyhow::Result<()> {
    let until = regions.sim.now() + patience;
    loop {
        let found = count_of(regions, region, key)?;
        if found == count {
            return Ok(());
        }
        ensure!(
            regions.sim.now() < until,
            "{key} has counted {found} instead of {count}"
        );
        regions.sim.advance(Duration::from_millis(200));
    }
}

/// Cuts off each of `count` regions with `size` nodes in turn.
///
/// # Errors
/// What has not worked.
pub fn local_work_goes_on(seed: u64, count: usize, size: usize) -> anyhow::Result<()> {
    probe::lower_limits(Some(Box::new(|name| {
        if name == "outbox.in_flight" {
            PLACES
        } else {
            usize::MAX
        }
    })));
    let regions = &mut Regions::start(seed, count, size)?;
    for (region, name) in NAMES.iter().enumerate().take(count) {
        regions.administer(
            &format!("PUT /namespaces/{name}/copy"),
            &json!({ "region": NAMES[(region + 1) % count] }),
        )?;
    }
    (0..count)
        .map(|step| (seed as usize + step) % count)
        .try_for_each(|region| {
            cut_off(regions, region, count).with_context(|| format!("with {} cut off", NAMES[region]))
        })
}

fn cut_off(regions: &mut Regions, region: usize, count: usize) -> anyhow::Result<()> {
    let next = (region + 1) % count;
    let pairs = Vec::from_iter(
        (0..SENDERS).map(|number| ["near", "far"].map(|side| format!("{side}-{region}-{number}"))),
    );
    for [near, far] in &pairs {
        count_of(regions, region, near)?;
        count_of(regions, next, far)?;
    }
    regions.cut_off(region);
    // The first sender reaches its limit.
    let sends = |number| if number == 0 { OUTBOX_MAX } else { 1 };
    for (number, [near, far]) in pairs.iter().enumerate() {
        regions.served(region, request(near, "post", &json!([vec![far; sends(number)]])))?;
    }
    regions.sim.advance(NOTICED);
    let local = (&*pairs[0][0], &*pairs[1][0]);
    local_work(regions, region, local)?;
    if count > 2 {
        let third = (region + 2) % count;
        count_of(regions, third, &pairs[0][1]).context("a call between the other regions")?;
        regions.look_up(third, "courier", &pairs[1][1])?;
    }
    if region == 0 {
        let new = regions.send(next, request("new", "add", &json!([1])))?;
        ensure!(
            new.status == 503 && new.text().contains("region eu has to say"),
            "a new key without the first region: {new}"
        );
    }
    let nodes = regions.nodes(region);
    for node in nodes.clone().filter(|_| nodes.len() > 1) {
        regions.restart(node..node + 1)?;
        regions.sim.advance(NOTICED / 2);
        local_work(regions, region, local)
            .with_context(|| format!("after a restart of node {}", node + 1))?;
        regions
            .served(region, pinned_request(regions, region))
            .context("a namespace with a copy, after a restart")?;
    }
    regions.restart(nodes)?;
    regions.sim.advance(NOTICED);
    local_work(regions, region, local).context("after a restart of all its nodes")?;
    // The first region may have the majority of the control group.
    if region > 0 {
        let response = regions.send_within(region, pinned_request(regions, region), REQUEST_MAX)?;
        ensure!(
            response.is_none_or(|response| response.status == 503),
            "the copy may have been promoted, but the call does not wait"
        );
    }
    regions.heal()?;
    for (number, [_, far]) in pairs.iter().enumerate() {
        until_count(regions, (next, far), sends(number) as u64, 4 * NOTICED)
            .context("sends across the partition")?;
    }
    Ok(())
}

fn local_work(regions: &mut Regions, region: usize, (sender, target): (&str, &str)) -> anyhow::Result<()> {
    let before = count_of(regions, region, target).context("a call")?;
    regions.look_up(region, "courier", target)?;
    for (what, request, count) in [
        (
            "a local send",
            request(sender, "post", &json!([[target]])),
            before + 1,
        ),
        ("a schedule", request(target, "remind", &json!([])), before + 2),
    ] {
        regions.served(region, request).context(what)?;
        until_count(regions, (region, target), count, Duration::from_secs(1)).context(what)?;
    }
    Ok(())
}

/// Repeats a call that has destroyed its actor through each region, before and after another region has used the key again.
///
/// # Errors
/// When a retry runs, or the new actor does not end up in the region of its caller.
pub fn keyed_retries_count_once(seed: u64) -> anyhow::Result<()> {
    let regions = &mut Regions::start(seed, NAMES.len(), 1)?;
    for (home, key) in NAMES.into_iter().enumerate() {
        let next = (home + 1) % NAMES.len();
        let mut first_id = None;
        for (creator, count) in [(home, 7), (next, 1)] {
            regions.served(creator, request(key, "add", &json!([count])))?;
            if first_id.is_none() {
                let lookup = HttpRequest::get(&format!("/actors?name=courier&key={key}"));
                let found = regions.served(home, lookup)?;
                first_id = found["actors"][0]["actor_id"].as_str().map(str::to_owned);
            }
            for region in (0..NAMES.len()).cycle().take(2 * NAMES.len()) {
                let finish = request(key, "finish", &json!([])).header("idempotency-key", "once");
                let last = regions.served(region, finish)?;
                ensure!(
                    last["output"] == 7,
                    "a retry through {} has run again",
                    NAMES[region]
                );
                regions.sim.advance(Duration::from_millis(300));
            }
        }
        let path = format!("/gateway/{}/action/finish", first_id.context("no id")?);
        let by_id = HttpRequest::new("POST", &path).json(json!({ "args": [] }));
        let last = regions.served(next, by_id.header("idempotency-key", "once"));
        ensure!(
            last.context("a retry by id")?["output"] == 7,
            "a retry by id has run again"
        );
        let found = regions.served(home, request(key, "home", &json!([])))?;
        ensure!(
            found["output"] == next && count_of(regions, home, key)? == 1,
            "the new actor {key} is in {found}"
        );
    }
    Ok(())
}
