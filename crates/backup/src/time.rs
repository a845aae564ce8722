//! The times of cuts as text.

use clinch_types::WallMs;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

/// A time in UTC, with its milliseconds, as in `2026-03-01T12:00:00.000Z`.
pub fn show(at: WallMs) -> String {
    let time = i64::try_from(at.0)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| format!("{} ms", at.0), |time| format!("{time:.3}"))
}

/// Reads a time as in `2026-03-01T12:00:00Z`, `2026-03-01T13:00+01:00` or `2026-03-01 12:00`. Without an offset or a `[zone]` it is in UTC.
///
/// # Errors
/// With examples of valid times.
pub fn parse(text: &str) -> Result<WallMs, String> {
    let text = text.trim();
    let bare = text.strip_suffix("UTC").map_or(text, str::trim_end);
    let in_utc = || TimeZone::UTC.to_timestamp(bare.parse::<DateTime>().ok()?).ok();
    if text.contains('[') {
        let zoned = text.parse::<ZonedDateTime>().map_err(|error| {
            format!("{error}: write a time with a zone as in 2026-03-01T07:00[America/New_York]")
        })?;
        if text.parse::<Timestamp>().is_err()
            && zoned
                .time_zone()
                .to_ambiguous_zoned_datetime(text.parse().unwrap_or(zoned.datetime()))
                .is_ambiguous()
        {
            return Err("the clocks of this zone skip or repeat that time: give its offset, as in 2026-11-01T01:30-05:00".to_owned());
        }
    }
    let zoned = text.parse::<ZonedDateTime>().map(|zoned| zoned.timestamp());
    let time = zoned.or_else(|_| bare.parse()).ok().or_else(in_utc);
    let ms = time.and_then(|time| u64::try_from(time.as_millisecond()).ok());
    ms.map(WallMs).ok_or_else(|| {
        "write a time as in 2026-03-01T12:00:00Z or 2026-03-01T13:00+01:00; without an offset it is in UTC".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let noon = WallMs(1_772_366_400_000);
        assert_eq!(show(noon), "2026-03-01T12:00:00.000Z");
        for text in [
            "2026-03-01T12:00:00.000Z",
            "2026-03-01T13:00+01:00",
            " 2026-03-01 12:00\r\n",
            "2026-03-01 12:00:00 UTC",
            "2026-03-01T17:00+05:00 UTC",
            "2026-03-01T07:00[America/New_York]",
        ] {
            assert_eq!(parse(text), Ok(noon), "{text}");
        }
        assert_eq!(parse("2026-03-01"), Ok(WallMs(noon.0 - 12 * 3_600_000)));
        for text in [
            "",
            "yesterday",
            "12:00",
            "1969-01-01",
            "2026-02-30",
            "2026-03-01T07:00[America/New_Yrok]",
            "2026-03-01T07:00+01:00[America/New_York]",
            "2026-11-01T01:30[America/New_York]",
            "2026-03-08T02:30[America/New_York]",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
