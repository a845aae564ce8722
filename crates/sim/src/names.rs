//! Host names, and the faults of their lookups.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::Machine;

/// How the lookups of one machine behave. The default is a healthy name server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lookups {
    /// How long an answer takes.
    pub delay: Duration,
    /// How old an answer is, as from a cache.
    pub age: Duration,
}

/// The name service of a world.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// The addresses that each name has had, and since when.
    history: BTreeMap<String, Vec<(Duration, Vec<IpAddr>)>>,
    pub(crate) lookups: BTreeMap<Machine, Lookups>,
}

impl Names {
    pub(crate) fn set(&mut self, name: &str, now: Duration, addresses: Vec<IpAddr>) {
        let history = self.history.entry(name.to_owned()).or_default();
        history.push((now, addresses));
    }

    /// The answer that a machine gets, and how long it takes.
    pub(crate) fn look_up(&self, by: Machine, name: &str, now: Duration) -> Option<(Vec<IpAddr>, Duration)> {
        let Lookups { delay, age } = self.lookups.get(&by).copied().unwrap_or_default();
        let mut history = self.history.get(name)?.iter();
        let (_, addresses) = history.rfind(|(since, _)| *since <= now.saturating_sub(age))?;
        Some((addresses.clone(), delay))
    }
}
