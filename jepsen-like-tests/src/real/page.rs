//! The page of a run: one HTML file without scripts and without links to other files.
//!
//! Invariant: text from logs, errors and arguments is escaped.

use super::Run;
use super::finding::Finding;
use super::timeline::{SECOND, Second};
use crate::history::{Operation, Outcome};

/// The time axis begins and ends at these positions of the picture.
const LEFT: f64 = 90.0;
const RIGHT: f64 = 1080.0;
/// Heights of the lane of one fault, and of a chart.
const LANE: f64 = 16.0;
const CHART: f64 = 140.0;
/// The space for the title above each part.
const TITLE: f64 = 40.0;
/// Maximum number of calls that are shown for a finding.
const CALLS_MAX: usize = 40;
const OUTCOMES: [(&str, &str); 3] = [
    ("acknowledged", "#2da44e"),
    ("failed", "#cf222e"),
    ("unknown", "#d4a72c"),
];
const PERCENTILES: [(&str, &str); 2] = [("median", "#0969da"), ("99th percentile", "#bc4c00")];

fn escaped(text: impl ToString) -> String {
    let text = text.to_string();
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

fn seconds(ns: u64) -> f64 {
    ns as f64 / SECOND as f64
}

fn table<const N: usize>(heads: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let heads = heads.map(|head| format!("<th>{head}</th>")).concat();
    let rows = rows.map(|row| {
        format!(
            "<tr>{}</tr>\n",
            row.map(|cell| format!("<td>{}</td>", escaped(cell))).concat()
        )
    });
    format!("<table><tr>{heads}</tr>\n{}</table>\n", rows.collect::<String>())
}

pub(super) fn of(run: &Run) -> String {
    let verdict = run.verdict();
    let (title, rest) = verdict.split_once(". ").unwrap_or((&verdict, ""));
    let class = if run.findings.is_empty() {
        "clean"
    } else {
        "broken"
    };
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
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><style>{}</style>\n<h1 class=\"{class}\">{title}</h1>\n<p>{}</p>\n\
         <p>Program {}, with {}. Rounds, each with a new cluster: {}.</p>\n{findings}<h2>Time line</h2>\n{}<h2>Faults</h2>\n{}\
         <details><summary>Each fault, in order</summary>{}</details></html>\n",
        include_str!("page.css"),
        escaped(rest),
        escaped(run.program.path.display()),
        run.wiring,
        run.rounds,
        picture(run),
        table(["fault", "times", "what happens"], counts),
        table(["from (s)", "to (s)", "fault", "what was done"], spans),
        title = escaped(title),
    )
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

/// A picture with a time axis, which is drawn from top to bottom.
struct Picture {
    parts: Vec<String>,
    seconds: f64,
    /// Where the next part begins.
    top: f64,
}

/// The smallest of 1, 2, 5, 10, 20, … that is at least `least`.
fn round_up(least: f64) -> f64 {
    let steps = (0..).flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10f64.powi(power)));
    steps.take(40).find(|step| *step >= least).unwrap_or(least)
}

impl Picture {
    fn x(&self, second: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * second / self.seconds
    }

    fn title(&mut self, title: &str, legend: &[(&str, &str)]) {
        let legend = legend
            .iter()
            .map(|(name, colour)| format!(r#"<tspan dx="16" fill="{colour}">■ {name}</tspan>"#));
        self.top += TITLE;
        let (y, legend) = (self.top - 12.0, legend.collect::<String>());
        self.parts.push(format!(
            r#"<text class="title" x="{LEFT}" y="{y}">{title}{legend}</text>"#
        ));
    }

    /// A line across the picture, with its label.
    fn level(&mut self, y: f64, label: impl std::fmt::Display) {
        self.parts.push(format!(
            r#"<line class="grid" x1="{LEFT}" x2="{RIGHT}" y1="{y:.1}" y2="{y:.1}"/><text x="{}" y="{:.1}" text-anchor="end">{label}</text>"#,
            LEFT - 8.0,
            y + 4.0
        ));
    }

    fn faults(&mut self, run: &Run) {
        self.title("Faults", &[]);
        for (fault, _) in run.counts().into_iter().filter(|(_, count)| *count > 0) {
            self.level(self.top + LANE / 2.0, fault);
            for span in run.timeline.spans.iter().filter(|span| span.fault == fault) {
                let (from, to) = (self.x(seconds(span.from_ns)), self.x(seconds(span.to_ns)));
                self.parts.push(format!(
                    r#"<rect class="span" x="{from:.1}" y="{}" width="{:.1}" height="10" rx="2"><title>{}</title></rect>"#,
                    self.top + 3.0,
                    (to - from).max(2.0),
                    escaped(&span.text)
                ));
            }
            self.top += LANE;
        }
    }

    fn rates(&mut self, all: &[Second]) {
        self.title("Calls per second", &OUTCOMES);
        let highest = all
            .iter()
            .map(|second| second.calls.iter().sum::<u64>())
            .max()
            .unwrap_or(0) as f64;
        let (step, bottom) = (round_up(highest / 5.0), self.top + CHART);
        let steps = (highest / step).ceil().max(1.0);
        let y = |calls: f64| bottom - CHART * calls / (step * steps);
        for level in 0..=steps as u32 {
            self.level(y(step * f64::from(level)), step * f64::from(level));
        }
        // The sums are painted from the largest to the smallest, so that they are stacked.
        for (kind, (_, colour)) in OUTCOMES.iter().enumerate().rev() {
            let steps = all.iter().zip(1..).map(|(second, end)| {
                let sum = second.calls[..=kind].iter().sum::<u64>() as f64;
                format!("V{:.1}H{:.1}", y(sum), self.x(f64::from(end)))
            });
            let steps: String = steps.collect();
            self.parts.push(format!(
                r#"<path fill="{colour}" d="M{LEFT} {bottom}{steps}V{bottom}Z"/>"#
            ));
        }
        self.top = bottom;
    }

    fn latencies(&mut self, all: &[Second]) {
        self.title("Latency of acknowledged calls", &PERCENTILES);
        let bottom = self.top + CHART;
        let y = |ms: f64| bottom - CHART * (ms.log10() + 1.0).clamp(0.0, 5.0) / 5.0;
        for (ms, label) in [
            (0.1, "0.1 ms"),
            (1.0, "1 ms"),
            (10.0, "10 ms"),
            (100.0, "100 ms"),
            (1e3, "1 s"),
            (1e4, "10 s"),
        ] {
            self.level(y(ms), label);
        }
        for (index, (_, colour)) in PERCENTILES.iter().enumerate() {
            let (mut path, mut has_gap) = (String::new(), true);
            for (second, at) in all.iter().zip(0..) {
                if let Some(latency) = second.latency {
                    let (x, y) = (self.x(f64::from(at) + 0.5), y(latency[index]));
                    path += &format!("{}{x:.1} {y:.1}h0", if has_gap { 'M' } else { 'L' });
                }
                has_gap = second.latency.is_none();
            }
            self.parts.push(format!(r#"<path fill="none" stroke="{colour}" stroke-width="1.5" stroke-linecap="round" d="{path}"/>"#));
        }
        self.top = bottom;
    }
}

fn picture(run: &Run) -> String {
    let timeline = &run.timeline;
    let ends = timeline.spans.iter().map(|span| seconds(span.to_ns));
    let mut picture = Picture {
        parts: Vec::new(),
        seconds: ends.fold(timeline.seconds.len().max(1) as f64, f64::max),
        top: -10.0,
    };
    picture.faults(run);
    picture.rates(&timeline.seconds);
    picture.latencies(&timeline.seconds);
    let (bottom, step) = (picture.top, round_up(picture.seconds / 12.0));
    let x = |ns: u64| picture.x(seconds(ns));
    let ticks = (0..=(picture.seconds / step) as u32).map(|tick| {
        let second = step * f64::from(tick);
        format!(
            r#"<text x="{:.1}" y="{}" text-anchor="middle">{second} s</text>"#,
            picture.x(second),
            bottom + 18.0
        )
    });
    let shades = timeline.spans.iter().map(|span| {
        let (from, width) = (x(span.from_ns), x(span.to_ns) - x(span.from_ns));
        format!(
            r#"<rect class="shade" x="{from:.1}" y="30" width="{width:.1}" height="{}"/>"#,
            bottom - 30.0
        )
    });
    let shown = run
        .findings
        .iter()
        .take(1)
        .flat_map(|finding| finding.history.iter().rev().take(CALLS_MAX));
    let calls = shown.map(|call| {
        let x = x(call.invoke_ns);
        format!(r#"<line class="found" x1="{x:.1}" x2="{x:.1}" y1="30" y2="{bottom}"><title>a call of the smallest history</title></line>"#)
    });
    let parts: Vec<String> = shades
        .chain(ticks)
        .chain(picture.parts.iter().cloned())
        .chain(calls)
        .collect();
    format!(
        "<svg viewBox=\"0 0 1100 {}\" role=\"img\" aria-label=\"Faults, calls per second and latency over time\">\n{}</svg>\n",
        bottom + 28.0,
        parts.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_log_stay_text() {
        let shown = finding(&Finding::new("a law", "<script>a & b</script>".into()));
        assert_eq!(shown, "<p>&lt;script&gt;a &amp; b&lt;/script&gt;</p>");
    }
}
