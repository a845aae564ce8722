//! The charts of a page, as SVG.

use std::collections::BTreeSet;

use super::escaped;

/// The axis begins and ends at these positions of the picture.
const LEFT: f64 = 90.0;
const RIGHT: f64 = 1080.0;
/// Heights of the lane of one fault, and of a chart.
const LANE: f64 = 16.0;
const CHART: f64 = 140.0;
/// The space for the title above each part.
const TITLE: f64 = 40.0;
const OUTCOMES: [(&str, &str); 3] = [
    ("acknowledged", "#2da44e"),
    ("failed", "#cf222e"),
    ("unknown", "#d4a72c"),
];
const PERCENTILES: [(&str, &str); 2] = [("median", "#0969da"), ("99th percentile", "#bc4c00")];

/// The calls that ended in one second.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Second {
    /// Acknowledged, failed, and with an unknown outcome.
    pub calls: [u64; 3],
    /// The median and the 99th percentile of the acknowledged ones, in ms.
    pub latency: Option<[f64; 2]>,
}

/// A fault, or a step of a benchmark.
#[derive(Debug, Clone, serde::Serialize)]
pub struct Span {
    /// Spans of one kind share a lane.
    pub kind: String,
    /// Its beginning, in seconds of the run.
    pub from: f64,
    /// Its end.
    pub to: f64,
    /// What was done.
    pub text: String,
}

/// A picture with one horizontal axis, which is drawn from top to bottom.
struct Picture {
    parts: Vec<String>,
    /// The value at the right end of the axis.
    end: f64,
    /// Where the next part begins.
    top: f64,
}

/// The smallest of 1, 2, 5, 10, 20, … that is at least `least`.
fn round_up(least: f64) -> f64 {
    let steps = (0..).flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10f64.powi(power)));
    steps.take(40).find(|step| *step >= least).unwrap_or(least)
}

impl Picture {
    fn x(&self, value: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * value / self.end
    }

    fn new(end: f64) -> Self {
        Self {
            parts: Vec::new(),
            end,
            top: -10.0,
        }
    }

    /// Adds the labels of the axis, and returns the picture.
    fn finish(mut self, unit: &str, about: &str) -> String {
        let step = round_up(self.end / 12.0);
        for value in (0..=(self.end / step) as u32).map(|tick| step * f64::from(tick)) {
            let (x, y) = (self.x(value), self.top + 18.0);
            self.parts.push(format!(
                r#"<text x="{x:.1}" y="{y}" text-anchor="middle">{value}{unit}</text>"#
            ));
        }
        format!(
            "<svg viewBox=\"0 0 1100 {}\" role=\"img\" aria-label=\"{about}\">\n{}</svg>\n",
            self.top + 28.0,
            self.parts.join("\n")
        )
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

    fn spans(&mut self, title: &str, spans: &[Span]) {
        if !spans.is_empty() {
            self.title(title, &[]);
        }
        for kind in BTreeSet::from_iter(spans.iter().map(|span| &span.kind)) {
            self.level(self.top + LANE / 2.0, kind);
            for span in spans.iter().filter(|span| span.kind == *kind) {
                let (from, to) = (self.x(span.from), self.x(span.to));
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

/// Spans, calls per second and latency over time. Each of `marks` is the second of something that has gone wrong.
pub fn time_line(title: &str, spans: &[Span], seconds: &[Second], marks: &[f64]) -> String {
    let mut picture = Picture::new(
        spans
            .iter()
            .map(|span| span.to)
            .fold(seconds.len().max(1) as f64, f64::max),
    );
    picture.spans(title, spans);
    picture.rates(seconds);
    picture.latencies(seconds);
    let (bottom, height) = (picture.top, picture.top - 30.0);
    for span in spans {
        let (from, width) = (picture.x(span.from), picture.x(span.to) - picture.x(span.from));
        picture.parts.insert(
            0,
            format!(r#"<rect class="shade" x="{from:.1}" y="30" width="{width:.1}" height="{height}"/>"#),
        );
    }
    for mark in marks {
        let x = picture.x(*mark);
        picture.parts.push(format!(
            r#"<line class="found" x1="{x:.1}" x2="{x:.1}" y1="30" y2="{bottom}"/>"#
        ));
    }
    picture.finish(" s", "Calls per second and latency over time")
}

/// The median and the 99th percentile in ms, at several rates. A dashed line shows the limit.
pub fn latency_by_rate(points: &[(f64, [f64; 2])], limit_ms: Option<f64>) -> String {
    let mut picture = Picture::new(points.iter().map(|(rate, _)| rate * 1.1).fold(1.0, f64::max));
    picture.title("Latency by calls per second", &PERCENTILES);
    let powers = || {
        points
            .iter()
            .flat_map(|(_, latency)| *latency)
            .chain(limit_ms)
            .map(f64::log10)
    };
    let (low, high) = (
        powers().fold(0.0, f64::min).floor().max(-2.0),
        powers().fold(1.0, f64::max).ceil(),
    );
    let bottom = picture.top + 1.5 * CHART;
    let y = |ms: f64| bottom - 1.5 * CHART * (ms.log10() - low).max(0.0) / (high - low);
    for ms in (low as i32..=high as i32).map(|power| 10f64.powi(power)) {
        picture.level(y(ms), format!("{ms} ms"));
    }
    for (rate, latency) in points {
        for (ms, (name, colour)) in latency.iter().zip(PERCENTILES) {
            let (x, y) = (picture.x(*rate), y(*ms));
            picture.parts.push(format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="4" fill="{colour}"><title>{rate:.0}/s: {name} {ms:.1} ms</title></circle>"#));
        }
    }
    if let Some(y) = limit_ms.map(y) {
        picture.parts.push(format!(
            r#"<line class="found" x1="{LEFT}" x2="{RIGHT}" y1="{y:.1}" y2="{y:.1}"/>"#
        ));
    }
    picture.top = bottom;
    picture.finish("/s", "Latency by calls per second")
}
