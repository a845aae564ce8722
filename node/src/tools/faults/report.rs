//! The result of a run: as text, as JSON, and as a page.

use std::path::Path;

use clinch::cli::extension::{grouped, tail};
use clinch_harness::page::{self, Span, escaped};
use serde_json::{Value, json};

use super::run::Run;

pub(super) const PAGE: &str = "report.html";
pub(super) const INTERRUPTED: &str = "the run was interrupted before its check";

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
        let (faults, calls) = (self.run.spans.borrow().len(), grouped(self.run.calls.succeeded()));
        format!(
            "{verdict} after {faults} fault{} and about {calls} calls",
            if faults == 1 { "" } else { "s" }
        )
    }

    /// The faults for which the time was too short.
    fn not_reached(&self) -> Vec<String> {
        let kinds = self.run.plan.faults.iter().map(ToString::to_string);
        kinds
            .filter(|kind| self.run.spans.borrow().iter().all(|span| span.kind != *kind))
            .collect()
    }

    pub(super) fn time_line(&self) -> String {
        self.run
            .spans
            .borrow()
            .iter()
            .map(|span| line(span) + "\n")
            .collect()
    }

    pub(super) fn text(&self) -> String {
        let missed = Some(self.not_reached().join(", "))
            .filter(|kinds| !kinds.is_empty())
            .map(|kinds| format!("\n  not reached  {kinds}"));
        format!(
            "{}, with --seed {}.{}\n  page         {}\n  logs         {}",
            self.title(),
            self.run.plan.seed,
            missed.unwrap_or_default(),
            self.dir.join(PAGE).display(),
            self.dir.display()
        )
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "passed": self.failure.is_none(),
            "failure": self.failure,
            "seed": self.run.plan.seed,
            "calls": self.run.calls.succeeded(),
            "faults": *self.run.spans.borrow(),
            "leftOut": self.run.plan.left_out,
            "notReached": self.not_reached(),
            "dir": self.dir.to_string_lossy(),
        })
    }

    pub(super) fn page(&self) -> String {
        let (run, spans, failures) = (
            &self.run,
            self.run.spans.borrow(),
            self.run.calls.failures.borrow(),
        );
        let faults = spans.iter().map(|span| {
            [
                format!("{:.1}", span.from),
                format!("{:.1}", span.to),
                span.kind.clone(),
                span.text.clone(),
            ]
        });
        let errors = failures.iter().map(|failure| {
            [
                format!("{} {}", failure.name, failure.what),
                format!("{}.{}", failure.group, failure.code),
            ]
        });
        let missed = run.plan.left_out.iter().cloned().chain(
            self.not_reached()
                .into_iter()
                .map(|kind| format!("{kind}: the run was too short")),
        );
        let body = format!(
            "<pre>{}</pre>\n<p>Seed {}. The logs are beside this page. The nodes have counted the calls, including those between actors.</p>\n\
             <h2>Time line</h2>\n{}<h2>Faults</h2>\n{}<h2>Errors that the nodes have seen</h2>\n{}<h2>Not tested</h2>\n{}",
            escaped(
                self.failure
                    .clone()
                    .unwrap_or_else(|| format!("The check holds.\n{}", tail(&run.site.log("check"))))
            ),
            run.plan.seed,
            page::time_line("Faults", &spans, &run.calls.seconds.borrow(), &[]),
            page::table(["from (s)", "to (s)", "fault", "what was done"], faults),
            page::table(["call", "error"], errors),
            page::table(["fault and reason"], missed.map(|text| [text]))
        );
        page::document(&self.title(), self.failure.is_none(), &body)
    }
}
