//! The result of a benchmark: as text, as JSON, and as a page.

use std::sync::atomic::Ordering;

use clinch::cli::extension::{grouped, table};
use clinch_harness::page::{self, escaped};
use serde_json::{Value, json};

use super::limit::{Used, percent};
use super::listeners::Heard;
use super::steps::{Run, Step, Verdict};

const STEPS: [&str; 7] = ["offered", "answered", "p50", "p99", "slowest", "errors", ""];
const ERRORS: [&str; 3] = ["error", "count", "first message"];
const LISTENERS: [&str; 5] = ["event", "connections", "received", "closed", "first reason"];
/// The rows of the table of errors.
const ERRORS_MAX: usize = 20;

/// A run with at least one step.
pub(super) struct Report {
    pub(super) run: Run,
    pub(super) heard: Vec<Heard>,
}

pub(super) fn ms(time: Option<f64>) -> String {
    time.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"))
}

fn rate(rate: f64) -> String {
    if rate < 10.0 {
        format!("{rate:.1}/s")
    } else {
        format!("{}/s", grouped(rate.round() as u64))
    }
}

impl Report {
    /// The only step, or the fastest one within the limit. `None` if there is no such step with an answer.
    pub(super) fn result(&self) -> Option<&Step> {
        let steps = self.run.steps.iter().filter(|step| {
            step.answered > 0 && (self.run.limit_ms.is_none() || step.verdict == Verdict::Passed)
        });
        steps.max_by(|a, b| a.rate.total_cmp(&b.rate))
    }

    /// The step that shows what the limit is: the lowest rate above the result that has failed, or else the first step.
    fn limiting(&self) -> &Step {
        let reached = self.result().map(|step| step.offered.unwrap_or(step.rate));
        let failed = self.run.steps.iter().rev().filter(|step| {
            step.offered > reached && !matches!(step.verdict, Verdict::Passed | Verdict::Interrupted)
        });
        failed
            .min_by_key(|step| step.offered.map(|rate| rate as u64))
            .unwrap_or(&self.run.steps[0])
    }

    pub(super) fn title(&self) -> String {
        match (self.result(), self.run.limit_ms) {
            (Some(step), None) => format!("{} with a p99 of {}", rate(step.rate), ms(step.p99_ms)),
            (Some(step), Some(limit)) if !self.run.is_complete => format!(
                "At least {} within a p99 of {limit} ms: the search has not ended",
                rate(step.rate)
            ),
            (Some(step), Some(limit)) => format!(
                "{} is the highest rate within a p99 of {limit} ms",
                rate(step.rate)
            ),
            (None, None) => "No call was answered".to_owned(),
            (None, Some(limit)) => {
                format!("No rate that was tried has a p99 within {limit} ms and no errors")
            }
        }
    }

    /// Each call of the mix with its answers, including the one before the load.
    fn actions(&self) -> impl Iterator<Item = (&str, u64)> {
        let target = &self.run.target;
        target
            .mix
            .calls
            .iter()
            .zip(&target.answered)
            .map(|(call, count)| (&*call.name, count.load(Ordering::Relaxed)))
    }

    fn totals(&self) -> String {
        let (total, answered) = (
            &self.run.total,
            Vec::from_iter(
                self.actions()
                    .map(|(name, count)| format!("{} of {name}", grouped(count))),
            ),
        );
        format!(
            "Answered calls: {}. Errors: {}, of which {} may have taken effect.",
            answered.join(", "),
            grouped(total.error_count()),
            grouped(total.unknown)
        )
    }

    fn steps(&self) -> impl Iterator<Item = [String; 7]> {
        self.run.steps.iter().map(|step| {
            [
                step.offered.map_or_else(|| "unlimited".to_owned(), rate),
                rate(step.rate),
                ms(step.p50_ms),
                ms(step.p99_ms),
                ms(step.max_ms),
                step.errors.to_string(),
                match self.run.limit_ms.map(|_| step.verdict) {
                    None => "",
                    Some(Verdict::Passed) => "passed",
                    Some(Verdict::Interrupted) => "interrupted",
                    Some(Verdict::Errors) => "had errors",
                    Some(Verdict::FellBehind) => "fell behind",
                    Some(Verdict::TooSlow) => "too slow",
                }
                .to_owned(),
            ]
        })
    }

    fn errors(&self) -> impl Iterator<Item = [String; 3]> {
        let mut errors = Vec::from_iter(self.run.total.errors());
        errors.sort_by_key(|(_, error)| std::cmp::Reverse(error.count));
        errors
            .into_iter()
            .take(ERRORS_MAX)
            .map(|(kind, error)| [kind.clone(), error.count.to_string(), error.first.clone()])
    }

    fn listeners(&self) -> impl Iterator<Item = [String; 5]> {
        self.heard.iter().map(|heard| {
            [
                heard.name.clone(),
                heard.connections.to_string(),
                heard.events.to_string(),
                heard.closed.to_string(),
                heard.reason.clone().unwrap_or_default(),
            ]
        })
    }

    pub(super) fn text(&self) -> String {
        let tables: [(&[&str], Vec<Vec<String>>); 3] = [
            (&STEPS, self.steps().map(Vec::from).collect()),
            (&ERRORS, self.errors().map(Vec::from).collect()),
            (&LISTENERS, self.listeners().map(Vec::from).collect()),
        ];
        let tables = tables
            .iter()
            .filter(|(_, rows)| !rows.is_empty())
            .map(|(head, rows)| table(head, rows) + "\n\n");
        format!(
            "{}{}\n{}\nLimit: {}",
            String::from_iter(tables),
            self.title(),
            self.totals(),
            clinch_types::text::visible(&self.limiting().limit.text)
        )
    }

    pub(super) fn json(&self) -> Value {
        let (run, result) = (&self.run, self.result());
        json!({
            "rate": result.map(|step| step.rate),
            "p50Ms": result.and_then(|step| step.p50_ms),
            "p99Ms": result.and_then(|step| step.p99_ms),
            "answered": self.actions().map(|(_, count)| count).sum::<u64>(),
            "errors": run.total.error_count(),
            "unknown": run.total.unknown,
            "errorKinds": run.total.errors(),
            "actions": Vec::from_iter(self.actions().map(|(name, count)| json!({ "name": name, "answered": count }))),
            "listeners": self.heard,
            "limit": self.limiting().limit,
            "callers": run.callers,
            "steps": run.steps,
        })
    }

    pub(super) fn page(&self) -> String {
        let (run, step, is_search) = (&self.run, self.limiting(), self.run.limit_ms.is_some());
        let points: Vec<(f64, [f64; 2])> = match is_search {
            true => run
                .steps
                .iter()
                .filter_map(|step| Some((step.rate, [step.p50_ms?, step.p99_ms?])))
                .collect(),
            false => run
                .seconds
                .iter()
                .filter_map(|second| Some((second.calls[0] as f64, second.latency?)))
                .collect(),
        };
        let hottest = step
            .hottest
            .iter()
            .map(|(actor, calls)| [actor.clone(), rate(*calls)]);
        let sections = [
            ("Limit", limit_section(step)),
            (
                "Rate against latency",
                page::latency_by_rate(&points, self.run.limit_ms) + &page::table(STEPS, self.steps()),
            ),
            (
                "Time line",
                page::time_line(
                    "Steps",
                    if is_search { &run.spans } else { &[] },
                    &run.seconds,
                    &[],
                ),
            ),
            ("Errors", page::table(ERRORS, self.errors())),
            (
                "Hottest actors",
                match step.hottest.is_empty() {
                    true => "<p>None stands out, or the token is not that of an admin.</p>".to_owned(),
                    false => page::table(["actor", "recent calls"], hottest),
                },
            ),
            ("Listeners", page::table(LISTENERS, self.listeners())),
        ];
        let about = format!(
            "{} callers at {}. {}",
            run.callers,
            run.target.gateways.join(", "),
            self.totals()
        );
        let body = sections
            .map(|(title, html)| format!("<h2>{title}</h2>\n{html}"))
            .concat();
        page::document(
            &self.title(),
            self.result().is_some() && (is_search || step.errors == 0),
            &format!("<p>{}</p>\n{body}", escaped(about)),
        )
    }
}

fn limit_section(step: &Step) -> String {
    let row = |name: String, used: &Used| {
        [
            name,
            percent(used.process_cpu),
            percent(used.machine_cpu),
            percent(used.log_busy),
            format!("{:.2} ms", used.sync_ms),
        ]
    };
    let mut generator = row("load generator".into(), &step.resources.generator);
    generator[3..].fill(String::new());
    let rows = step
        .resources
        .nodes
        .iter()
        .map(|(node, used)| row(format!("node {node}"), used))
        .chain([generator]);
    let heads = [
        "",
        "CPU of the process",
        "CPU of its machine",
        "log busy",
        "one sync",
    ];
    format!("<p>{}</p>{}", escaped(&step.limit.text), page::table(heads, rows))
}
