//! The lines of the table.

/// What a figure should be.
#[derive(Debug, Clone, Copy)]
pub(super) enum Target {
    None,
    AtMost(f64),
    AtLeast(f64),
}

impl Target {
    fn judge(self, value: f64) -> String {
        let (words, limit, is_met) = match self {
            Self::None => return String::new(),
            Self::AtMost(limit) => ("at most", limit, value <= limit),
            Self::AtLeast(limit) => ("at least", limit, value >= limit),
        };
        format!("{words} {limit}: {}", if is_met { "met" } else { "MISSED" })
    }
}

fn shown(value: f64) -> String {
    let digits = match value {
        ..10.0 => 3,
        10.0..1000.0 => 1,
        _ => 0,
    };
    format!("{value:.digits$}")
}

pub(super) fn head(actors: u32, rate: u32) {
    let build = if cfg!(debug_assertions) {
        "a debug build, whose figures are meaningless"
    } else {
        "an optimised build"
    };
    let load = crate::usage::load_average().unwrap_or_default();
    println!("{actors} actors on three nodes, {rate} writes a second, {build}, load average {load}.\n");
    println!("| what | measured | beside | ratio | target |\n|---|---|---|---|---|");
}

pub(super) fn alone(what: &str, value: f64, target: Target) {
    println!("| {what} | {} | | | {} |", shown(value), target.judge(value));
}

/// The target is that of the ratio.
pub(super) fn ratio(what: &str, value: f64, (name, other): (&str, f64), target: Target) {
    let verdict = target.judge(value / other);
    let [value, other, ratio] = [value, other, value / other].map(shown);
    println!("| {what} | {value} | {name}: {other} | {ratio} | {verdict} |");
}

pub(super) fn failed(what: &str, error: &anyhow::Error) {
    let why = format!("{error:#}").replace(['\n', '|'], " ");
    println!("| {what} | FAILED: {why} | | | |");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_of_nothing_misses_its_target() {
        assert_eq!(Target::AtMost(1.5).judge(1.5), "at most 1.5: met");
        assert_eq!(Target::AtMost(1.5).judge(f64::NAN), "at most 1.5: MISSED");
        assert_eq!(Target::AtLeast(100.0).judge(99.0), "at least 100: MISSED");
    }
}
