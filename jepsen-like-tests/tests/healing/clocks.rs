//! Two nodes of three start with different clocks. Nothing says which one is right.

use std::time::Duration;

use clinch::prelude::*;
use serde::{Deserialize, Serialize};

use crate::laws::READY;
use crate::site::{Addressing, Site};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Reminder(usize);

#[clinch::actor(name = "reminder")]
impl Reminder {
    #[action]
    fn after(&mut self, c: &Ctx<Self>, ms: u64) -> Result<(), Error> {
        c.me().fire().after(Duration::from_millis(ms)).map(drop)
    }

    #[action]
    fn start_sleep(&mut self, c: &Ctx<Self>) -> Result<(), Error> {
        c.me().sleep_and_fire().start()
    }

    #[workflow]
    async fn sleep_and_fire(w: Flow<Self>) -> Result<(), Error> {
        w.sleep("sleep", Duration::from_secs(1)).await?;
        w.step("fire", |s| s.get::<Reminder>("a").fire()).await
    }

    #[action]
    fn fire(&mut self) {
        self.0 += 1;
    }

    #[action]
    fn fired(&self) -> usize {
        self.0
    }
}

/// The clock of the node that stays down agrees with the later one.
fn two_nodes(apart: Duration) -> anyhow::Result<Site> {
    let mut site = crate::healthy(1, 3, Addressing::Ips)?;
    (0..3).for_each(|machine| site.sim.power_loss(machine));
    for machine in [1, 2] {
        site.sim.jump_clock(machine, apart.as_millis().try_into()?);
    }
    site.sim.restart(0).and(site.sim.restart(1))?;
    site.sim.advance(Duration::from_secs(6));
    let views = site.views(&[0, 1], &[READY]);
    let serving = views
        .iter()
        .filter(|view| view.serves_all() && view.get(READY).is_ok());
    assert_eq!(serving.count(), 2, "{views:?}");
    Ok(site)
}

fn remind(site: &mut Site, after_ms: u64) -> anyhow::Result<()> {
    let set = site
        .sim
        .run(|cluster| async move { cluster.get::<Reminder>("a").after(after_ms).await });
    Ok(set??)
}

fn fired(site: &mut Site, after_s: u64) -> anyhow::Result<usize> {
    site.sim.advance(Duration::from_secs(after_s));
    let fired = site
        .sim
        .run(|cluster| async move { cluster.get::<Reminder>("a").fired().await });
    Ok(fired??)
}

#[test]
fn g7_two_nodes_serve_and_no_schedule_is_early_when_the_later_clock_wins() -> anyhow::Result<()> {
    let mut site = two_nodes(Duration::from_secs(8))?;
    remind(&mut site, 10_000)?;
    site.sim.restart(2)?;
    assert_eq!([fired(&mut site, 8)?, fired(&mut site, 4)?], [0, 1]);
    Ok(())
}

#[test]
fn g7_only_new_schedules_and_sleeps_wait_while_two_clocks_are_hours_apart() -> anyhow::Result<()> {
    let mut site = two_nodes(Duration::from_hours(5))?;
    let refusal = remind(&mut site, 1000).unwrap_err().to_string();
    assert!(refusal.contains("correct the wrong clock"), "{refusal}");
    site.sim
        .run(|cluster| async move { cluster.get::<Reminder>("a").start_sleep().await })??;
    assert_eq!(fired(&mut site, 3)?, 0);
    site.sim.restart(2)?;
    assert_eq!(fired(&mut site, 7)?, 1);
    remind(&mut site, 1000)?;
    assert_eq!(fired(&mut site, 3)?, 2);
    Ok(())
}
