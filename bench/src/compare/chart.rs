//! The rates at the largest number of callers as a bar chart in SVG, for light and dark pages.

use std::fmt::Write as _;

use super::results::{Results, thousands};

const WIDTH: f64 = 820.0;
/// Where the bars begin.
const LEFT: f64 = 450.0;
/// Room for the number behind the longest bar.
const RIGHT: f64 = 80.0;
const ROW: f64 = 24.0;
const HEAD: f64 = 34.0;

/// The chart, with a bar for each row of the table.
pub(super) fn svg(results: &Results) -> String {
    let callers = results.callers().last().copied().unwrap_or_default();
    let rate = |row| results.median(row, callers, |sample| Some(sample.rate));
    let bars: Vec<_> = results
        .rows()
        .into_iter()
        .filter_map(|row| Some((row, rate(row)?)))
        .collect();
    let most = bars
        .iter()
        .map(|&(_, rate)| rate)
        .fold(f64::MIN_POSITIVE, f64::max);
    let height = HEAD + ROW * bars.len() as f64 + 26.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"13\" role=\"img\">\n<style>text{{fill:#1f2328}}.note{{fill:#59636e;font-size:11px}}.clinch{{fill:#c2410c}}\
         .other{{fill:#8c959f}}@media(prefers-color-scheme:dark){{text{{fill:#f0f6fc}}.note{{fill:#9198a1}}.clinch{{fill:#fb923c}}\
         }}</style>\n"
    );
    let callers = format!("{callers} caller{}", if callers == 1 { "" } else { "s" });
    // Writing into a String does not fail.
    let _ = writeln!(
        svg,
        "<text x=\"0\" y=\"16\" font-weight=\"bold\">Answered calls per second, {callers}</text>"
    );
    for (number, ((system, what), rate)) in bars.into_iter().enumerate() {
        let top = HEAD + ROW * number as f64;
        let class = if system.starts_with("Clinch") {
            "clinch"
        } else {
            "other"
        };
        let length = (rate / most * (WIDTH - LEFT - RIGHT)).max(1.0);
        let _ = writeln!(
            svg,
            "<text x=\"0\" y=\"{}\">{}: {}</text><rect class=\"{class}\" x=\"{LEFT}\" y=\"{}\" width=\"{length:.1}\" \
             height=\"{}\"/><text x=\"{:.1}\" y=\"{}\">{}</text>",
            top + 14.0,
            escaped(system),
            escaped(what),
            top + 2.0,
            ROW - 7.0,
            LEFT + length + 6.0,
            top + 14.0,
            thousands(rate),
        );
    }
    let _ = writeln!(
        svg,
        "<text class=\"note\" x=\"0\" y=\"{}\">{}. {}</text>\n</svg>",
        height - 8.0,
        escaped(&results.date),
        escaped(&results.machine)
    );
    svg
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::results;
    use super::*;

    #[test]
    fn bars_are_as_long_as_their_rates_and_texts_stay_text() {
        let chart = svg(&results(&[
            ("Clinch", "increments", 4000.0),
            ("<b>&", "puts", 1000.0),
        ]));
        let full = WIDTH - LEFT - RIGHT;
        assert!(chart.contains(&format!("width=\"{full:.1}\"")), "{chart}");
        assert!(chart.contains(&format!("width=\"{:.1}\"", full / 4.0)), "{chart}");
        assert!(
            chart.contains("&lt;b&gt;&amp;: puts") && chart.contains(">4,000</text>"),
            "{chart}"
        );
    }
}
