//! The rates at the largest number of callers as a bar chart in SVG, sorted. Each comparison is a part with its own scale,
//! because figures of different runs cannot be compared.

use clinch_harness::page::escaped;

use super::results::{Results, thousands};

/// The length of the longest bar, and the room for the number behind it.
const LONGEST: f64 = 500.0;
const RIGHT: f64 = 80.0;

/// The writes that can be compared. A bar is its label, whose first word begins the `system` of its row, and the row's `what`.
const GROUPS: [(&str, &[(&str, &str)]); 4] = [
    (
        "Three nodes, 10,000 Rust actors or keys",
        &[
            ("Clinch, Rust client", "increments, 10,000 actors, Rust client"),
            ("Clinch, HTTP", "increments, 10,000 actors, HTTP"),
            ("Valkey", "increments, 10,000 keys"),
            ("etcd (puts)", "puts, 10,000 keys"),
        ],
    ),
    (
        "One node, 10,000 actors or objects, HTTP",
        &[
            ("Clinch, Rust actors", "one node, increments, 10,000 actors, HTTP"),
            ("Restate", "one node, increments, 10,000 objects, HTTP"),
        ],
    ),
    (
        "One node, 100 TypeScript actors or objects, HTTP",
        &[
            (
                "Clinch, preload",
                "one node, increments, 100 actors, HTTP, preload",
            ),
            ("Restate", "one node, increments, 100 objects, HTTP"),
        ],
    ),
    (
        "100 TypeScript actors, HTTP (a plain runner answers before it saves)",
        &[
            (
                "Clinch, three nodes, plain",
                "increments, 100 actors, HTTP, plain",
            ),
            (
                "Clinch, three nodes, preload",
                "increments, 100 actors, HTTP, preload",
            ),
            ("Rivet, one node, plain", "increments, 100 actors, HTTP, plain"),
        ],
    ),
];

/// A title, and the label and rate of each bar.
type Group = (&'static str, Vec<(String, f64)>);

/// The title of the chart and its groups: those of [`GROUPS`] whose rows were all measured, or else one with every row.
fn groups(results: &Results, callers: u32) -> (&'static str, Vec<Group>) {
    let (rows, rate) = (results.rows(), |row| {
        results.median(row, callers, |sample| Some(sample.rate))
    });
    let bar = |&(label, what): &(&str, &str)| {
        let system = label.split([' ', ',']).next()?;
        let row = rows
            .iter()
            .find(|row| row.0.starts_with(system) && row.1 == what)?;
        Some((label.to_owned(), rate(*row)?))
    };
    let compared: Vec<Group> = GROUPS
        .iter()
        .filter_map(|(title, bars)| Some((*title, bars.iter().map(bar).collect::<Option<_>>()?)))
        .collect();
    let all = rows
        .iter()
        .filter_map(|row| Some((format!("{}: {}", row.0, row.1), rate(*row)?)));
    if compared.is_empty() {
        ("Answered calls", vec![("All runs", all.collect())])
    } else {
        ("Increments", compared)
    }
}

fn text(x: f64, y: u32, words: &str, attributes: &str) -> String {
    format!(
        r#"<text x="{x:.0}" y="{y}" {attributes}>{}</text>"#,
        escaped(words)
    )
}

/// Draws one comparison below `top`. Returns its elements, its width and its bottom.
fn part(results: &Results, top: u32) -> (Vec<String>, f64, u32) {
    let callers = results.callers().last().copied().unwrap_or_default();
    let (title, groups) = groups(results, callers);
    let bars = || groups.iter().flat_map(|(_, bars)| bars);
    let most = bars().map(|(_, rate)| *rate).fold(f64::MIN_POSITIVE, f64::max);
    let left = bars()
        .map(|(label, _)| 28.0 + 8.0 * label.len() as f64)
        .fold(180.0, f64::max);
    let title = format!(
        "{title} per second, {callers} caller{}",
        if callers == 1 { "" } else { "s" }
    );
    let mut y = top + 32;
    let mut parts = vec![text(16.0, y, &title, r#"font-size="17" font-weight="bold""#)];
    for (title, mut bars) in groups {
        y += 36;
        parts.push(text(16.0, y, title, r#"font-weight="bold""#));
        bars.sort_by(|a, b| b.1.total_cmp(&a.1));
        for (label, rate) in bars {
            y += 24;
            let (length, colour) = (
                rate / most * LONGEST,
                if label.starts_with("Clinch") {
                    "#c2410c"
                } else {
                    "#8c959f"
                },
            );
            parts.extend([
                text(left - 10.0, y, &label, r#"text-anchor="end""#),
                format!(
                    r#"<rect x="{left}" y="{}" width="{length:.1}" height="18" fill="{colour}"/>"#,
                    y - 14
                ),
                text(left + length + 6.0, y, &thousands(rate), ""),
            ]);
        }
    }
    let note = format!(
        "Servers and callers share {}. {}",
        results.machine.replace(" × ", " cores of an "),
        results.date
    );
    parts.push(text(16.0, y + 32, &note, r#"font-size="12""#));
    (parts, left + LONGEST + RIGHT, y + 48)
}

pub(super) fn svg(comparisons: &[Results]) -> String {
    let (mut elements, mut width, mut height) = (Vec::new(), 0.0_f64, 0);
    for results in comparisons {
        let (more, needed, bottom) = part(results, height);
        elements.extend(more);
        (width, height) = (width.max(needed), bottom);
    }
    // The background is opaque, because the theme of a page need not be that of the system.
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"14\" fill=\"#1f2328\" \
         role=\"img\">\n<rect width=\"100%\" height=\"100%\" rx=\"6\" fill=\"#f6f8fa\"/>\n{}\n</svg>\n",
        elements.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::results;
    use super::*;

    #[test]
    fn published_chart_is_that_of_the_published_results() {
        let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("results/comparison.json");
        let published = Results::read(&file).unwrap();
        assert_eq!(svg(&[published]), include_str!("../../results/comparison.svg"));
    }

    #[test]
    fn each_comparison_has_its_own_scale_and_names_its_machine() {
        let pair = results(&[
            ("Restate 1", "one node, increments, 100 objects, HTTP", 10.0),
            (
                "Clinch 1",
                "one node, increments, 100 actors, HTTP, preload",
                30.0,
            ),
        ]);
        let chart = svg(&[results(&[("etcd", "puts", 1000.0)]), pair]);
        assert!(chart.contains("One node, 100 TypeScript actors"), "{chart}");
        for each in [format!("width=\"{LONGEST:.1}\""), "1 May 2026".to_owned()] {
            assert_eq!(chart.matches(each.as_str()).count(), 2, "{chart}");
        }
    }

    #[test]
    fn bars_are_sorted_and_as_long_as_their_rates_and_texts_stay_text() {
        let chart = svg(&[results(&[
            ("<b>&", "puts", 1000.0),
            ("Clinch", "increments", 4000.0),
        ])]);
        assert!(chart.find("Clinch") < chart.find("puts"), "{chart}");
        assert!(chart.contains(&format!("width=\"{LONGEST:.1}\"")), "{chart}");
        assert!(
            chart.contains(&format!("width=\"{:.1}\"", LONGEST / 4.0)),
            "{chart}"
        );
        assert!(
            chart.contains("&lt;b&gt;&amp;: puts") && chart.contains(">4,000</text>"),
            "{chart}"
        );
    }
}
