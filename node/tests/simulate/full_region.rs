//! A namespace does not switch to a region whose disk is full.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::slow_actions::{ask, switch, with_copy};

/// Simulated time in which a node checks its disk, and notes its problems.
const NOTICED: Duration = Duration::from_secs(5);

#[test]
fn switch_is_refused_until_the_new_home_has_disk_space() -> anyhow::Result<()> {
    let (mut sim, path) = (with_copy(25)?, "/cluster/switches/default");
    sim.disk(1).set_free(Some(200 << 20));
    sim.advance(NOTICED);
    let asked = ask(&mut sim, "PUT", path, &json!({ "to": "us" }));
    let refusal = asked.err().context("the switch has begun")?.to_string();
    let said = "region us has no room for namespace default: the disk of node 2 is full";
    ensure!(refusal.contains(said), "{refusal}");
    ensure!(ask(&mut sim, "GET", path, &Value::Null)?["step"] == 0);
    sim.disk(1).set_free(None);
    sim.advance(NOTICED);
    switch(&mut sim)
}
