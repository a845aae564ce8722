//! The one spelling of durations in all flags, as in `500ms`, `1.5h` or `1h30m`.
//!
//! Invariant: a flag that was released with a plain number keeps the unit of that number.
//! Not `humantime`: its year has 365.25 days, so `10y` would exceed the life of a CA, and it reads `1M` as a month.

use std::time::Duration;

const DAY: u64 = 86_400;
const UNITS: [(&str, Duration); 9] = [
    ("us", Duration::from_micros(1)),
    ("ms", Duration::from_millis(1)),
    ("s", Duration::from_secs(1)),
    ("m", Duration::from_mins(1)),
    ("min", Duration::from_mins(1)),
    ("h", Duration::from_hours(1)),
    ("d", Duration::from_secs(DAY)),
    ("w", Duration::from_secs(7 * DAY)),
    ("y", Duration::from_secs(365 * DAY)),
];

fn parse(text: &str) -> Option<Duration> {
    // `e` begins an exponent, and is in no unit.
    let is_unit = |c: char| c.is_ascii_lowercase() && c != 'e';
    let (mut rest, mut sum) = (text.trim(), Duration::ZERO);
    loop {
        let (number, tail) = rest.split_at(rest.find(is_unit)?);
        rest = tail.trim_start_matches(is_unit);
        let (_, unit) = UNITS
            .iter()
            .find(|(name, _)| tail.strip_prefix(name) == Some(rest))?;
        let number = number
            .trim()
            .parse::<f64>()
            .ok()
            .filter(|number| *number >= 0.0)?;
        // The cast saturates far above each limit.
        sum = sum.checked_add(Duration::from_micros(
            (number * unit.as_micros() as f64).round() as u64
        ))?;
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

/// Reads a duration within these limits. A plain number has the unit `plain`, and is refused if that is empty.
pub fn within(text: &str, plain: &str, least: &str, most: &str) -> Result<Duration, String> {
    let unit = if text.trim().parse::<f64>().is_ok() {
        plain
    } else {
        ""
    };
    parse(&format!("{text}{unit}"))
        .filter(|time| (parse(least)..=parse(most)).contains(&Some(*time)))
        .ok_or_else(|| {
            format!("write a duration from {least} to {most}; the units are ms, s, m, h, d, w and y")
        })
}

/// The parser of a flag whose value is a number of this unit.
pub fn count(
    unit: &'static str,
    least: &'static str,
    most: &'static str,
) -> impl Fn(&str) -> Result<f64, String> + Clone {
    let one = parse(&format!("1{unit}")).expect("a unit");
    move |text| Ok(within(text, unit, least, most)?.div_duration_f64(one))
}

/// As [`count`], rounded up to a whole number.
pub fn whole(
    unit: &'static str,
    least: &'static str,
    most: &'static str,
) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| Ok(count(unit, least, most)(text)?.ceil() as u64)
}

/// How long a command waits.
pub(crate) fn timeout(text: &str) -> Result<Duration, String> {
    within(text, "s", "1ms", "1h")
}

/// How long a certificate is valid.
pub(crate) fn validity(text: &str) -> Result<Duration, String> {
    within(text, "d", "1d", "3650d")
}

/// How long a token or a cut lasts, rounded up to seconds. It needs its unit.
pub(crate) fn lifetime(text: &str) -> Result<Duration, String> {
    within(text, "", "1s", "100y").map(|time| Duration::from_secs(time.as_secs_f64().ceil() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_one_spelling_and_plain_numbers_keep_their_unit() {
        for text in [
            "90", "+90", "9e1", "90s", " 90 s", "1.5m", "1min30s", "1m 30s", "90000ms",
        ] {
            assert_eq!(timeout(text), Ok(Duration::from_secs(90)), "{text}");
        }
        for text in [
            "", "s", "0", "-1s", "2m-1s", "1m30", "3601", "1M", "NaN", "inf", "1e99y", "5sec", "５s",
        ] {
            assert!(timeout(text).unwrap_err().contains("1ms to 1h"), "{text}");
        }
        assert_eq!(validity("365"), lifetime("1y"));
        assert!(lifetime("7").is_err());
        assert_eq!(["0.05", "30s"].map(count("m", "3s", "1w")), [Ok(0.05), Ok(0.5)]);
        assert_eq!(
            ["0", "500ms", "1d"].map(whole("s", "0s", "1d")),
            [Ok(0), Ok(1), Ok(DAY)]
        );
    }
}
