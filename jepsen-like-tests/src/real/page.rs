//! The page of a run: its findings, its time line and its faults.

use clinch_harness::page::{Span, document, escaped, table, time_line};

use super::Run;
use super::finding::Finding;
use super::timeline::SECOND;
use crate::history::{Operation, Outcome};

/// Maximum number of calls that are shown for a finding.
const CALLS_MAX: usize = 40;
fn seconds(ns: u64) -> f64 {
    ns as f64 / SECOND as f64
}

pub(super) fn of(run: &Run) -> String {
    let verdict = run.verdict();
    let (title, rest) = verdict.split_once(". ").unwrap_or((&verdict, ""));
    let findings = match &run.findings[..] {
        [] => String::new(),
        [first, others @ ..] => {
            let folded = |other: &Finding| {
                format!(
                    "<details><summary>Also broken: {}</summary>{}</details>",
                    other.law,
                    finding(other)
                )
            };
            let others: String = others.iter().map(folded).collect();
            format!(
                "<h2>What is broken</h2><h3>{}</h3>{}{others}",
                first.law,
                finding(first)
            )
        }
    };
    let counts = run.counts().into_iter();
    let counts = counts.map(|(fault, count)| [fault.to_string(), count.to_string(), fault.what()]);
    let spans = run.timeline.spans.iter().map(|span| {
        let [from, to] = [span.from_ns, span.to_ns].map(|ns| format!("{:.1}", seconds(ns)));
        [from, to, span.fault.to_string(), span.text.clone()]
    });
    let body = format!(
        "<p>{}</p>\n\
         <p>Program {}, with {}. Rounds, each with a new cluster: {}.</p>\n{findings}<h2>Time line</h2>\n{}<h2>Faults</h2>\n{}\
         <details><summary>Each fault, in order</summary>{}</details>",
        escaped(rest),
        escaped(run.program.path.display()),
        run.wiring,
        run.rounds,
        picture(run),
        table(["fault", "times", "what happens"], counts),
        table(["from (s)", "to (s)", "fault", "what was done"], spans),
    );
    document(title, run.findings.is_empty(), &body)
}

fn finding(finding: &Finding) -> String {
    let text = format!("<p>{}</p>", escaped(&finding.text));
    let count = finding.history.len();
    if count == 0 {
        return text;
    }
    let row = |call: &Operation| {
        let result = match call.outcome {
            Outcome::Ok(value) => value.to_string(),
            Outcome::Fail => format!("failed: {}", call.error.as_deref().unwrap_or_default()),
            Outcome::Unknown => "unknown".to_owned(),
        };
        let meta = call.meta.as_ref();
        [
            format!("{:.3}", seconds(call.invoke_ns)),
            call.return_ns
                .map_or_else(String::new, |ns| format!("{:.3}", seconds(ns))),
            call.client.clone(),
            format!("{}: {:?}", call.key, call.op),
            result,
            meta.map_or_else(String::new, |meta| format!("{} / {}", meta.epoch, meta.version)),
            meta.map_or_else(String::new, |meta| meta.incarnation.clone()),
        ]
    };
    let heads = [
        "sent (s)",
        "answered (s)",
        "client",
        "call",
        "result",
        "epoch / version",
        "actor id",
    ];
    let shown = if count > CALLS_MAX {
        format!(" The last {CALLS_MAX} are shown.")
    } else {
        String::new()
    };
    format!(
        "{text}<p>The smallest history that was found has {count} of the calls. It breaks the law whatever the other calls \
         returned.{shown}</p>{}",
        table(
            heads,
            finding
                .history
                .iter()
                .skip(count.saturating_sub(CALLS_MAX))
                .map(row)
        )
    )
}

fn picture(run: &Run) -> String {
    let spans = run.timeline.spans.iter().map(|span| Span {
        kind: span.fault.to_string(),
        from: seconds(span.from_ns),
        to: seconds(span.to_ns),
        text: span.text.clone(),
    });
    let shown = run
        .findings
        .iter()
        .take(1)
        .flat_map(|finding| finding.history.iter().rev().take(CALLS_MAX));
    let calls = Vec::from_iter(shown.map(|call| seconds(call.invoke_ns)));
    time_line("Faults", &Vec::from_iter(spans), &run.timeline.seconds, &calls)
}
