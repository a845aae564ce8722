//! The results as a table in Markdown, with all that one must know to cite it.

use std::fmt::Write as _;

use super::results::{Results, Sample, median, thousands};

/// The table, and below it machine, durability and errors.
pub(super) fn markdown(results: &Results) -> String {
    let Some(base) = results.base() else {
        return "No run has a result.\n".into();
    };
    let callers = results.callers();
    let mut text = String::new();
    // Writing into a String does not fail.
    let _ = writeln!(
        text,
        "Answered calls per second, their ratio to {} ({}) in the same round, and the median latency.\n",
        cell(base.0),
        cell(base.1)
    );
    let _ = write!(text, "| |");
    for &count in &callers {
        let _ = write!(text, " {count} caller{} |", if count == 1 { "" } else { "s" });
    }
    let _ = writeln!(text, "\n|---|{}", "---|".repeat(callers.len()));
    for row in results.rows() {
        let _ = write!(text, "| {} |", name(row));
        for &count in &callers {
            let _ = write!(text, " {} |", figures(results, row, base, count));
        }
        text.push('\n');
    }

    text.push_str(&beside_peers(results));
    text.push_str("\nWhat an answer means:\n");
    let mut meanings: Vec<(&str, &str)> = Vec::new();
    for sample in results.samples.iter().filter(|sample| !sample.durable.is_empty()) {
        let meaning = (sample.system.as_str(), sample.durable.as_str());
        if !meanings.contains(&meaning) {
            meanings.push(meaning);
        }
    }
    for (system, durable) in meanings {
        let _ = writeln!(text, "- {}: {}", cell(system), cell(durable));
    }
    let rounds = rounds(results);
    let _ = writeln!(
        text,
        "\n{}. {}. All systems and their callers shared this machine, and ran in turns; medians of {rounds} \
         round{}.",
        results.date,
        cell(&results.machine),
        if rounds == 1 { "" } else { "s" }
    );
    for reason in &results.left_out {
        let _ = writeln!(text, "Not measured: {}.", cell(reason));
    }
    for row in results.rows() {
        let runs = || {
            results
                .samples
                .iter()
                .filter(|s| (s.system.as_str(), s.what.as_str()) == row)
        };
        let (errors, lost): (u64, u64) = (runs().map(|s| s.errors).sum(), runs().map(|s| s.lost).sum());
        if let Some(reason) = runs().find_map(|run| run.failure.as_ref()) {
            let (failed, all) = (runs().filter(|run| run.failure.is_some()).count(), runs().count());
            let _ = writeln!(
                text,
                "{failed} of {all} runs of {} failed: {}.",
                name(row),
                cell(reason)
            );
        }
        if errors > 0 {
            let _ = writeln!(
                text,
                "Failed calls of {}, {}: {errors}.",
                cell(row.0),
                cell(row.1)
            );
        }
        if lost > 0 {
            let _ = writeln!(
                text,
                "LOST or doubled by {}, {}: {lost}.",
                cell(row.0),
                cell(row.1)
            );
        }
    }
    text
}

/// The ratios to Valkey, Restate and Rivet, and the further figures of TypeScript actors.
fn beside_peers(results: &Results) -> String {
    let (rows, mut text) = (results.rows(), String::new());
    for &peer in &rows {
        let is_alike = |(system, what): &&(&str, &str)| match peer.0.split(' ').next() {
            Some("Rivet") => *what == peer.1 && system.contains("RivetKit"),
            Some("Restate") => *what == peer.1.replace("objects, HTTP", "actors, HTTP, preload"),
            Some("Valkey") => *what == peer.1.replace("keys", "actors, Rust client"),
            _ => false,
        };
        let Some(&own) = rows.iter().filter(|row| **row != peer).find(is_alike) else {
            continue;
        };
        let times = |&callers: &u32| {
            Some(format!(
                "{} with {callers}",
                ratio(results.ratio(own, peer, callers)?)
            ))
        };
        let times = Vec::from_iter(results.callers().iter().filter_map(times)).join(", ");
        if times.is_empty() {
            continue;
        }
        let _ = writeln!(
            text,
            "\nClinch to {}, {}: {times} callers.",
            cell(peer.0),
            cell(peer.1)
        );
    }
    if let Some(bytes) = median(results.append_bytes.clone()) {
        let _ = writeln!(
            text,
            "\nFive bytes appended to a TypeScript state of 1 MB write {} B on three nodes of Clinch.",
            thousands(bytes)
        );
    }
    if let Some(pauses) = &results.pauses {
        let (p50, max, kills) = (pauses.percentile(50), pauses.percentile(100), pauses.kills);
        let _ = writeln!(
            text,
            "\nNext answer of Clinch after `kill -9` of a durable runner: {p50} ms at p50, at most {max} ms ({kills} kills)."
        );
    }
    text
}

fn figures(results: &Results, row: (&str, &str), base: (&str, &str), callers: u32) -> String {
    let rate = |sample: &Sample| Some(sample.rate);
    let Some(own) = results.median(row, callers, rate) else {
        return if results.runs(row, callers).count() > 0 {
            "failed"
        } else {
            "–"
        }
        .into();
    };
    let mut text = format!("{}/s", thousands(own));
    if let Some(times) = results.ratio(row, base, callers) {
        let _ = write!(text, ", {}", ratio(times));
    }
    if let Some(p50) = results.median(row, callers, |sample| sample.p50_us) {
        let _ = write!(text, ", {:.1} ms", p50 / 1000.0);
    }
    if let Some(bytes) = results.median(row, callers, |sample| sample.bytes_per_actor) {
        let _ = write!(text, ", {:.1} KiB an idle actor", bytes / 1024.0);
    }
    if let Some(bytes) = results.median(row, callers, |sample| Some(sample.data?.written_per_op as f64)) {
        let _ = write!(text, ", {} B written a call", thousands(bytes));
    }
    if let Some(ms) = results.median(row, callers, |sample| sample.data?.p99_added_ms) {
        let _ = write!(text, ", {ms:+.1} ms at p99");
    }
    text
}

/// Two digits that say something: `4.1x`, `0.012x`.
fn ratio(ratio: f64) -> String {
    match ratio {
        large if large >= 9.95 => format!("{large:.0}x"),
        middle if middle >= 0.995 => format!("{middle:.1}x"),
        small if small >= 0.0995 => format!("{small:.2}x"),
        tiny => format!("{tiny:.3}x"),
    }
}

/// How often the row that was measured most often ran with the same number of callers.
fn rounds(results: &Results) -> usize {
    let alike = |a: &Sample| {
        let same = |b: &&Sample| (&a.system, &a.what, a.callers) == (&b.system, &b.what, b.callers);
        results.samples.iter().filter(same).count()
    };
    results.samples.iter().map(alike).max().unwrap_or(0)
}

fn name((system, what): (&str, &str)) -> String {
    cell(format!("{system}: {what}").trim_end_matches(": "))
}

/// Text as one cell of a table, without effect on the table or the page.
fn cell(text: &str) -> String {
    let line = text
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace(char::is_control, "");
    line.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::results;
    use super::*;

    #[test]
    fn the_table_has_ratios_to_the_other_system_and_says_what_was_measured() {
        let mut results = results(&[
            ("Clinch 1", "increments", 3600.0),
            ("Clinch 1", "increments", 4400.0),
            ("etcd 3", "puts", 900.0),
            ("etcd 3", "puts", 1100.0),
        ]);
        results.left_out.push("Rivet: npm is missing".into());
        results.samples[0].errors = 3;
        let text = markdown(&results);
        assert!(
            text.contains("| Clinch 1: increments | 4,000/s, 4.0x, 0.3 ms |"),
            "{text}"
        );
        assert!(
            text.contains("| etcd 3: puts | 1,000/s, 1.0x, 1.0 ms |"),
            "{text}"
        );
        for part in [
            "medians of 2 rounds",
            "- etcd 3: on a disk",
            "1 May 2026",
            "2 × test, ext4",
            "Not measured: Rivet: npm is missing.",
            "Failed calls of Clinch 1, increments: 3.",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(!text.contains("LOST"), "{text}");
    }

    #[test]
    fn typescript_on_one_node_is_set_against_restate_with_as_many_objects() {
        let text = markdown(&results(&[
            ("Restate 1", "one node, increments, 10,000 objects, HTTP", 50.0),
            ("Restate 1", "one node, increments, 100 objects, HTTP", 100.0),
            ("Clinch 1", "increments, 100 actors, HTTP, preload", 200.0),
            (
                "Clinch 1",
                "one node, increments, 100 actors, HTTP, preload",
                300.0,
            ),
        ]));
        let ratios = Vec::from_iter(text.lines().filter(|line| line.starts_with("Clinch to")));
        assert_eq!(
            ratios,
            ["Clinch to Restate 1, one node, increments, 100 objects, HTTP: 3.0x with 1 callers."]
        );
    }

    #[test]
    fn texts_of_other_programs_stay_text() {
        let text = markdown(&results(&[("a|b\nc", "<script>", 1.0)]));
        assert!(text.contains("| a\\|b c: &lt;script> | 1/s"), "{text}");
    }

    #[test]
    fn ratios_keep_two_digits() {
        let texts = [43.2, 9.96, 4.08, 1.0, 0.99, 0.1234, 0.0123].map(ratio);
        assert_eq!(texts, ["43x", "10x", "4.1x", "1.0x", "0.99x", "0.12x", "0.012x"]);
    }
}
