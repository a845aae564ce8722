//! Runs the load at one pace after the other, and measures each such step.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch::cli::extension::{Outcome, Progress, Usage, grouped};
use clinch_harness::load::{Done, Load, Pace, Plan, Tally, Watch};
use clinch_harness::page::{Second, Span};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use super::caller::{Target, is_own_error};
use super::limit::{Limit, Resources, Used};
use super::search::{PRECISION, Search};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Step {
    /// `None` if each caller has called again at once.
    pub(super) offered: Option<f64>,
    /// Answered calls per second.
    pub(super) rate: f64,
    pub(super) answered: u64,
    pub(super) errors: u64,
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
    pub(super) max_ms: Option<f64>,
    /// Whether the offered rate was reached, without other errors than those of the actors.
    pub(super) kept_up: bool,
    pub(super) verdict: Verdict,
    pub(super) limit: Limit,
    pub(super) resources: Resources,
    /// Actors with their calls per second.
    pub(super) hottest: Vec<(String, f64)>,
}

/// Whether a step counts for a search, or why not.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verdict {
    Passed,
    Interrupted,
    Errors,
    FellBehind,
    TooSlow,
}

pub(super) struct Run {
    pub(super) target: Arc<Target>,
    pub(super) callers: u32,
    length: Duration,
    /// The p99 that a search allows, and whether it has come to its end.
    pub(super) limit_ms: Option<f64>,
    pub(super) is_complete: bool,
    pub(super) watch: Arc<Watch>,
    pub(super) steps: Vec<Step>,
    pub(super) total: Tally,
    pub(super) seconds: Vec<Second>,
    pub(super) spans: Vec<Span>,
}

/// The actors of a list of the overview, each with its number in `member`.
fn actors(list: &Value, member: &str) -> Vec<(String, f64)> {
    let entry = |entry: &Value| {
        let part = |name: &str| entry["actor"][name].as_str();
        Some((
            format!(
                "{} {}",
                part("name").unwrap_or("actor"),
                part("key").or(part("id"))?
            ),
            entry[member].as_f64()?,
        ))
    };
    list.as_array().into_iter().flatten().filter_map(entry).collect()
}

impl Run {
    pub(super) fn new(target: Arc<Target>, callers: u32, length: Duration) -> Self {
        Self {
            target,
            callers,
            length,
            limit_ms: None,
            is_complete: false,
            watch: Arc::default(),
            steps: Vec::new(),
            total: Tally::default(),
            seconds: Vec::new(),
            spans: Vec::new(),
        }
    }

    /// The default if the token does not allow the request.
    async fn ask<T: DeserializeOwned + Default>(&self, path: &str) -> T {
        let answer = tokio::time::timeout(
            3 * SECOND,
            self.target.client.request(http::Method::GET, path, None),
        )
        .await;
        answer
            .ok()
            .and_then(|answer| serde_json::from_value(answer.ok()?).ok())
            .unwrap_or_default()
    }

    pub(super) async fn step(&mut self, offered: Option<f64>) -> Outcome<&Step> {
        let callers = self.target.callers(self.callers).await?;
        let (nodes, own, began) = (
            self.ask::<BTreeMap<u64, Usage>>("/cluster/usage").await,
            Usage::of_cpu(),
            Instant::now(),
        );
        let plan = Plan {
            pace: offered.map_or(Pace::Closed, Pace::Open),
            warmup: Duration::ZERO,
            window: self.length,
        };
        let text = offered.map_or_else(
            || format!("{} callers", self.callers),
            |rate| format!("{}/s offered", grouped(rate as u64)),
        );
        let mut done = std::pin::pin!(Load::watched(callers, plan, Some(self.watch.clone()))?.finish());
        let (from, mut progress, mut ticks) = (
            self.seconds.len() as f64,
            Progress::new(),
            tokio::time::interval_at(began + SECOND, SECOND),
        );
        let done = loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => progress.update(&format!("{text}, {} s: {}", began.elapsed().as_secs(), self.end_second())),
                done = &mut done => break done?,
            }
        };
        let (ms, generator) = (began.elapsed().as_secs_f64() * 1000.0, Usage::of_cpu());
        let (after, overview) = (
            self.ask::<BTreeMap<u64, Usage>>("/cluster/usage").await,
            self.ask::<Value>("/cluster/overview").await,
        );
        // The last call of an open loop may end just before its last second.
        if self.seconds.len() as f64 - from < (ms / 1000.0).round() {
            self.end_second();
        } else {
            self.watch.take();
        }
        self.spans.push(Span {
            kind: format!("step {}", self.steps.len() + 1),
            from,
            to: self.seconds.len() as f64,
            text,
        });
        let resources = Resources {
            generator: Used::between(&own, &generator, ms),
            nodes: after
                .iter()
                .filter_map(|(node, after)| Some((*node, Used::between(nodes.get(node)?, after, ms))))
                .collect(),
            busiest: actors(&overview["busiest"], "threads").into_iter().next(),
        };
        self.steps
            .push(self.judge(offered, &done, resources, actors(&overview["hottest"], "rate")));
        self.total.merge(done.tally);
        Ok(&self.steps[self.steps.len() - 1])
    }

    fn judge(
        &self,
        offered: Option<f64>,
        done: &Done,
        resources: Resources,
        hottest: Vec<(String, f64)>,
    ) -> Step {
        let (tally, latency) = (&done.tally, done.tally.latency());
        let (p50_ms, is_whole) = (
            latency.map(|latency| latency.p50_us / 1000.0),
            !self.watch.is_stopped(),
        );
        let took = if is_whole {
            done.elapsed.max(self.length)
        } else {
            done.elapsed
        };
        // Slow calls make the step longer, too, without any backlog. The closed loop of a search has shown how slow they can be.
        let slow_ms = self.steps.first().map_or(p50_ms, |closed| closed.max_ms);
        let slack = self.length.mul_f64(PRECISION) + Duration::from_secs_f64(slow_ms.unwrap_or(0.0) / 1000.0);
        let p99_us = match self.limit_ms.is_some() && offered.is_none() {
            true => tally.corrected_p99_us(),
            false => latency.map(|latency| latency.p99_us),
        };
        let p99_ms = p99_us.map(|us| us / 1000.0);
        let verdict = if !is_whole {
            Verdict::Interrupted
        } else if offered.is_some() && took > self.length + slack {
            Verdict::FellBehind
        } else if !tally.errors().keys().all(|kind| is_own_error(kind)) {
            Verdict::Errors
        } else if self
            .limit_ms
            .is_some_and(|limit| p99_ms.is_none_or(|p99| p99 > limit))
        {
            Verdict::TooSlow
        } else {
            Verdict::Passed
        };
        Step {
            offered,
            rate: tally.ops() as f64 / took.as_secs_f64().max(0.001),
            answered: tally.ops(),
            errors: tally.error_count(),
            p50_ms,
            p99_ms,
            max_ms: latency.map(|latency| latency.max_us / 1000.0),
            kept_up: offered.is_some() && matches!(verdict, Verdict::Passed | Verdict::TooSlow),
            verdict,
            limit: resources.limit(offered.map(|_| verdict), p50_ms.unwrap_or(0.0)),
            resources,
            hottest,
        }
    }

    /// Records the calls of the last second, and returns their summary.
    fn end_second(&mut self) -> String {
        let recent = self.watch.take();
        let (errors, latency) = (
            recent.error_count(),
            recent
                .latency()
                .map(|latency| [latency.p50_us / 1000.0, latency.p99_us / 1000.0]),
        );
        self.seconds.push(Second {
            calls: [recent.ops(), errors - recent.unknown, recent.unknown],
            latency,
        });
        format!(
            "{}/s, p99 {}, {} errors",
            grouped(recent.ops()),
            super::report::ms(latency.map(|[_, p99]| p99)),
            grouped(errors)
        )
    }

    /// Measures what the callers can reach at all, and then offers the rates that the search asks for.
    pub(super) async fn find_limit(&mut self, limit_ms: f64) -> Outcome {
        self.limit_ms = Some(limit_ms);
        let &Step {
            rate,
            answered,
            errors,
            verdict,
            ..
        } = self.step(None).await?;
        // The first seconds create the actors.
        let peak = self
            .seconds
            .iter()
            .map(|second| second.calls.iter().sum::<u64>())
            .max();
        let mut search = Search::below(peak.unwrap_or(0));
        if verdict == Verdict::Passed {
            search.record((rate * (answered + errors) as f64 / answered as f64) as u64, true);
        }
        while let Some(rate) = search.next().filter(|_| !self.watch.is_stopped()) {
            search.record(
                rate,
                self.step(Some(rate as f64)).await?.verdict == Verdict::Passed,
            );
        }
        self.is_complete = search.is_complete() && !self.watch.is_stopped();
        Ok(())
    }
}
