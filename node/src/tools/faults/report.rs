//! The result of a run: as text, as JSON, and as a page.

use std::path::Path;

use clinch::cli::extension::{grouped, tail};
use clinch_harness::page::{self, Span, escaped};
use clinch_types::text::visible;
use serde_json::{Value, json};

use super::overview::Failure;
use super::run::{Phase, Run};

pub(super) const PAGE: &str = "report.html";
pub(super) const INTERRUPTED: &str = "the run was interrupted before its check";
/// The kinds of errors in the text.
const ERRORS_SHOWN: usize = 3;
/// The versions of a run, in their order.
const VERSIONS: [&str; 3] = ["first", "next", "first again"];

pub(super) fn line(span: &Span) -> String {
    format!("{:7.1} s  {}: {}", span.from, span.kind, span.text)
}

pub(super) struct Report<'a> {
    pub(super) run: Run<'a>,
    pub(super) dir: &'a Path,
    /// Why the run is no pass.
    pub(super) failure: Option<String>,
}

impl Report<'_> {
    fn title(&self) -> String {
        let verdict = match self.failure.as_deref() {
            None => "Passed",
            Some(INTERRUPTED) => "Interrupted",
            Some(_) => "Failed",
        };
        let faults = self
            .run
            .phases
            .borrow()
            .iter()
            .filter(|phase| phase.effect.tested)
            .count();
        let calls = grouped(self.run.calls.succeeded());
        format!(
            "{verdict} after {faults} fault{} and about {calls} calls",
            if faults == 1 { "" } else { "s" }
        )
    }

    /// The faults for which the time was too short.
    fn not_reached(&self) -> Vec<String> {
        let kinds = self.run.plan.faults.iter().map(ToString::to_string);
        kinds
            .filter(|kind| {
                self.run
                    .phases
                    .borrow()
                    .iter()
                    .all(|phase| phase.span.kind != *kind)
            })
            .collect()
    }

    /// The faults that were injected, and never had an effect, each with its last counts.
    fn not_tested(&self) -> Vec<String> {
        let phases = self.run.phases.borrow();
        let kinds = self.run.plan.faults.iter().map(ToString::to_string);
        let best = kinds.filter_map(|kind| {
            phases
                .iter()
                .filter(|phase| phase.span.kind == kind)
                .max_by_key(|phase| phase.effect.tested)
        });
        best.filter(|phase| !phase.effect.tested)
            .map(|phase| format!("{}: {}", phase.span.kind, phase.effect))
            .collect()
    }

    /// The most frequent first.
    fn errors(&self) -> Vec<Failure> {
        let mut errors = Vec::from_iter(self.run.calls.totals.borrow().failures.values().cloned());
        errors.sort_by_key(|error| std::cmp::Reverse(error.count));
        errors
    }

    pub(super) fn time_line(&self) -> String {
        self.run
            .phases
            .borrow()
            .iter()
            .map(|phase| format!("{}; {}\n", line(&phase.span), phase.effect))
            .collect()
    }

    pub(super) fn text(&self) -> String {
        let failed = Some(self.run.calls.failed())
            .filter(|count| *count > 0)
            .map(|count| ("failed calls", grouped(count)));
        let errors = self.errors().into_iter().take(ERRORS_SHOWN);
        let rows = failed
            .into_iter()
            .chain(errors.map(|error| {
                (
                    "error",
                    format!("{} × {}: {}", grouped(error.count), error.kind(), error.message),
                )
            }))
            .chain(self.not_tested().into_iter().map(|text| ("not tested", text)))
            .chain([
                ("not reached", self.not_reached().join(", ")),
                ("page", self.dir.join(PAGE).display().to_string()),
                ("logs", self.dir.display().to_string()),
            ]);
        let rows = rows
            .filter(|(_, text)| !text.is_empty())
            .map(|(name, text)| format!("\n  {name:13}{}", visible(&text)));
        format!(
            "{}, with --seed {}.{}",
            self.title(),
            self.run.plan.seed,
            String::from_iter(rows)
        )
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "passed": self.failure.is_none(),
            "failure": self.failure,
            "seed": self.run.plan.seed,
            "calls": self.run.calls.succeeded(),
            "failedCalls": self.run.calls.failed(),
            "errors": self.errors(),
            "requests": self.run.regressions.borrow().versions,
            "faults": *self.run.phases.borrow(),
            "notTested": self.not_tested(),
            "leftOut": self.run.plan.left_out,
            "notReached": self.not_reached(),
            "dir": self.dir.to_string_lossy(),
        })
    }

    fn requests_table(&self) -> String {
        let regressions = self.run.regressions.borrow();
        let rows = regressions
            .versions
            .iter()
            .zip(VERSIONS)
            .flat_map(|(requests, code)| {
                requests.iter().map(move |(name, outcomes)| {
                    [
                        code.to_owned(),
                        name.clone(),
                        grouped(outcomes.sent),
                        grouped(outcomes.succeeded),
                    ]
                })
            });
        page::table(["code", "action or route", "sent", "succeeded"], rows)
    }

    pub(super) fn page(&self) -> String {
        let (run, phases) = (&self.run, self.run.phases.borrow());
        let spans = Vec::from_iter(phases.iter().map(|phase| phase.span.clone()));
        let faults = phases.iter().map(|Phase { span, effect }| {
            [
                format!("{:.1}", span.from),
                format!("{:.1}", span.to),
                span.kind.clone(),
                span.text.clone(),
                effect.to_string(),
            ]
        });
        let errors = self.errors().into_iter().map(|failure| {
            [
                format!("{} {}", failure.name, failure.what),
                format!("{}.{}", failure.group, failure.code),
                grouped(failure.count),
                failure.message,
            ]
        });
        let missed = self
            .not_tested()
            .into_iter()
            .chain(run.plan.left_out.clone())
            .chain(
                self.not_reached()
                    .into_iter()
                    .map(|kind| format!("{kind}: the run was too short")),
            );
        let body = format!(
            "<pre>{}</pre>\n<p>Seed {}. The logs are beside this page. The nodes have counted the calls, including those between actors.</p>\n\
             <h2>Time line</h2>\n{}<h2>Faults</h2>\n{}<h2>Requests of the load</h2>\n{}\
             <h2>Errors that the nodes have seen</h2>\n{}<h2>Not tested</h2>\n{}",
            escaped(
                self.failure
                    .clone()
                    .unwrap_or_else(|| format!("The check holds.\n{}", tail(&run.site.log("check"))))
            ),
            run.plan.seed,
            page::time_line("Faults", &spans, &run.calls.seconds.borrow(), &[]),
            page::table(["from (s)", "to (s)", "fault", "what was done", "effect"], faults),
            self.requests_table(),
            page::table(["call", "error", "count", "last message"], errors),
            page::table(["fault and reason"], missed.map(|text| [text]))
        );
        page::document(&self.title(), self.failure.is_none(), &body)
    }
}
