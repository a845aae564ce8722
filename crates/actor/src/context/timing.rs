//! Due times of schedules: once, at a fixed interval, or by a cron expression in a time zone.
//!
//! Invariant: [`Timing::next`] depends on its arguments only. The time zone data is compiled into the binary, so all
//! nodes of one version compute the same time.
//! Not here: storing and firing schedules (`clinch-shard`).

use std::time::Duration;

use clinch_types::{WallMs, group};
use croner::Cron;
use croner::parser::{CronParser, Year};
use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, TimeZone};

use super::cron_time::CronTime;
use crate::Error;

/// Minimum interval of a repeated schedule: each firing is a commit. Use the `run` hook for faster loops.
pub const EVERY_MIN: Duration = Duration::from_millis(100);
/// Maximum length of a cron expression, in bytes.
pub const CRON_MAX: usize = 256;
/// Maximum number of missed ticks that are counted for a cron schedule.
const MISSED_MAX: u64 = 1000;

/// How a schedule repeats.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Timing {
    /// The schedule does not repeat.
    #[default]
    Once,
    /// After each interval, counted from the first due time, so it does not drift.
    Every {
        /// The interval, in milliseconds.
        ms: u64,
    },
    /// By a cron expression.
    Cron {
        /// Five fields (minute, hour, day of month, month, day of week), or six with seconds first.
        expression: String,
        /// IANA name of the time zone, such as `Europe/Berlin`.
        zone: String,
    },
}

/// What a repeated schedule does about ticks that passed while the actor's shard could not fire them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MissedTick {
    /// One late firing replaces all missed ticks. [`crate::FireInfo::missed`] has their number.
    #[default]
    FireOnce,
    /// Missed ticks do not fire. The schedule continues with the next tick.
    Skip,
    /// Every missed tick fires, one after the other.
    FireAll,
}

fn refused(message: String) -> Error {
    Error::new(group::SCHEDULE, "invalid_timing", message)
}

fn parse(expression: &str, zone: &str) -> Result<(Cron, TimeZone), Error> {
    if expression.len() > CRON_MAX {
        let len = expression.len();
        return Err(refused(format!(
            "cron expression has {len} bytes, at most {CRON_MAX} are allowed"
        )));
    }
    // The parser accepts an empty item as a value, and would then search thousands of years for a match.
    let is_gap = |field: &&str| field.split(',').any(str::is_empty);
    if let Some(field) = expression.split_whitespace().find(is_gap) {
        return Err(refused(format!(
            "cron expression {expression:?}: an item is missing in {field:?}"
        )));
    }
    let cron = CronParser::builder()
        .year(Year::Disallowed)
        .build()
        .parse(expression)
        .map_err(|e| refused(format!("cron expression {expression:?}: {e}")))?;
    let zone = TimeZone::get(zone).map_err(|_| {
        refused(format!(
            "there is no time zone {zone:?}: write its IANA name, as \"Europe/Berlin\""
        ))
    })?;
    Ok((cron, zone))
}

fn next_cron(expression: &str, zone: &str, after: WallMs) -> Result<Option<WallMs>, Error> {
    let (cron, zone) = parse(expression, zone)?;
    let Some(after) = i64::try_from(after.0)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok())
    else {
        return Ok(None);
    };
    // An expression that matches no further time ends its schedule.
    let next = if has_fixed_times(expression) {
        next_fixed_time(&cron, &zone, after)
    } else {
        let next = cron.find_next_occurrence(&CronTime(after.to_zoned_datetime(zone)), false);
        next.ok().map(|next| next.0.timestamp())
    };
    Ok(next
        .and_then(|next| u64::try_from(next.as_millisecond()).ok())
        .map(WallMs))
}

/// Whether an expression names its times of day, also in lists and ranges. croner takes only a single time for fixed.
fn has_fixed_times(expression: &str) -> bool {
    let mut of_time = expression.split_whitespace().rev().skip(3).peekable();
    of_time.peek().is_some_and(|hours| *hours != "0-23") && of_time.all(|field| !field.contains(['*', '?']))
}

/// A time that a clock change repeats is due once. One that it skips is due at the change.
fn next_fixed_time(cron: &Cron, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    // The search runs on the local time, in a zone without clock changes.
    let mut local = CronTime(TimeZone::UTC.to_zoned_datetime(zone.to_datetime(after)).ok()?);
    loop {
        local = cron.find_next_occurrence(&local, false).ok()?;
        let time = zone.to_ambiguous_timestamp(local.0.datetime());
        let mut due = time.earlier().ok()?;
        if matches!(time.offset(), AmbiguousOffset::Gap { .. }) {
            due = zone.following(due).next()?.timestamp();
        }
        if due > after {
            return Some(due);
        }
    }
}

impl Timing {
    /// Checks the timing.
    ///
    /// # Errors
    /// `schedule.invalid_timing` naming the expression, zone or interval and the error in it.
    pub fn check(&self) -> Result<(), Error> {
        match self {
            Self::Once => Ok(()),
            Self::Every { ms } => match Duration::from_millis(*ms) {
                interval if interval >= EVERY_MIN => Ok(()),
                interval => Err(refused(format!(
                    "an interval of {} ms is too short, it must be at least {} ms",
                    interval.as_millis(),
                    EVERY_MIN.as_millis()
                ))),
            },
            Self::Cron { expression, zone } => match next_cron(expression, zone, WallMs(0))? {
                Some(_) => Ok(()),
                None => Err(refused(format!("cron expression {expression:?} matches no time"))),
            },
        }
    }

    /// The first due time of a new schedule that is set at `now`. `None` if it never fires or needs an explicit time.
    ///
    /// # Errors
    /// As [`Timing::check`].
    pub fn first(&self, now: WallMs) -> Result<Option<WallMs>, Error> {
        match self {
            Self::Once => Ok(None),
            Self::Every { ms } => Ok(Some(now.after(Duration::from_millis(*ms)))),
            Self::Cron { expression, zone } => next_cron(expression, zone, now),
        }
    }

    /// The due time after the tick at `due`, which is handled at `now`. `None` if the schedule has ended.
    ///
    /// # Errors
    /// As [`Timing::check`]. A checked timing does not fail here.
    pub fn next(&self, due: WallMs, now: WallMs, missed: MissedTick) -> Result<Option<WallMs>, Error> {
        let after = match missed {
            MissedTick::FireOnce | MissedTick::Skip => due.max(now),
            MissedTick::FireAll => due,
        };
        match self {
            Self::Once => Ok(None),
            Self::Every { ms } => {
                let ms = (*ms).max(1);
                let ticks = (after.0 - due.0) / ms + 1;
                Ok(ticks
                    .checked_mul(ms)
                    .and_then(|d| due.0.checked_add(d))
                    .map(WallMs))
            }
            Self::Cron { expression, zone } => next_cron(expression, zone, after),
        }
    }

    /// How many further ticks between `due` and `now` have passed. For a cron expression at most 1,000 are counted.
    pub fn passed(&self, due: WallMs, now: WallMs) -> u64 {
        match self {
            Self::Once => 0,
            Self::Every { ms } => now.0.saturating_sub(due.0) / (*ms).max(1),
            Self::Cron { expression, zone } => {
                let (mut at, mut count) = (due, 0);
                while count < MISSED_MAX
                    && let Ok(Some(next)) = next_cron(expression, zone, at)
                    && next <= now
                {
                    (at, count) = (next, count + 1);
                }
                count
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cron(expression: &str, zone: &str) -> Timing {
        Timing::Cron {
            expression: expression.into(),
            zone: zone.into(),
        }
    }

    fn at(text: &str) -> WallMs {
        let time: Timestamp = text.parse().expect("a time");
        WallMs(u64::try_from(time.as_millisecond()).expect("after 1970"))
    }

    #[test]
    fn a_cron_expression_is_due_by_the_wall_clock_of_its_zone() {
        let daily = cron("0 9 * * *", "Europe/Berlin");
        let winter = daily.first(at("2025-01-10T12:00:00Z")).expect("sound");
        assert_eq!(winter, Some(at("2025-01-11T08:00:00Z")));
        let summer = daily.first(at("2025-07-10T12:00:00Z")).expect("sound");
        assert_eq!(summer, Some(at("2025-07-11T07:00:00Z")));
        let utc = cron("*/15 * * * MON-FRI", "UTC");
        // Friday, a minute before midnight: the next is on Monday.
        assert_eq!(
            utc.first(at("2025-01-10T23:59:00Z")).expect("sound"),
            Some(at("2025-01-13T00:00:00Z"))
        );
    }

    #[test]
    fn a_clock_change_neither_drops_nor_doubles_a_daily_tick() {
        // Clocks in Berlin go from 2:00 to 3:00 on 30 March and from 3:00 to 2:00 on 26 October 2025.
        let daily = cron("30 2 * * *", "Europe/Berlin");
        for (from, days) in [("2025-03-28T00:00:00Z", 5), ("2025-10-24T00:00:00Z", 5)] {
            let (mut due, mut seen) = (at(from), Vec::new());
            for _ in 0..days {
                due = daily
                    .next(due, due, MissedTick::FireAll)
                    .expect("sound")
                    .expect("daily");
                let zoned = Timestamp::from_millisecond(due.0 as i64)
                    .expect("a time")
                    .to_zoned_datetime(TimeZone::get("Europe/Berlin").expect("a zone"));
                seen.push(zoned.date());
            }
            let first = seen[0];
            let expected: Vec<_> = first.series(jiff::ToSpan::days(1)).take(days).collect();
            assert_eq!(seen, expected, "one a day");
        }
    }

    #[test]
    fn a_clock_change_neither_drops_nor_doubles_a_tick_of_a_list_and_keeps_intervals() {
        // Both changes are at 01:00 UTC.
        let (spring, autumn) = ("2025-03-30", "2025-10-26");
        for (expression, day, times) in [
            ("0 2,14 * * *", spring, ["00:00:00.5", "01:00", "12:00"]),
            ("0 15,45 2-3 * * *", spring, ["00:00", "01:00", "01:15"]),
            ("0 2-4 * * *", spring, ["00:00", "01:00", "02:00"]),
            ("30 2,14 * * *", autumn, ["00:00:00.5", "00:30", "13:30"]),
            ("15,45 2-3 * * *", autumn, ["01:05", "02:15", "02:45"]),
            ("30 * * * *", autumn, ["00:00", "00:30", "01:30"]),
            ("30 0-23 * * *", autumn, ["00:00", "00:30", "01:30"]),
            ("@hourly", autumn, ["00:00", "01:00", "02:00"]),
        ] {
            for pair in times.map(|time| at(&format!("{day}T{time}Z"))).windows(2) {
                let next = cron(expression, "Europe/Berlin").first(pair[0]).expect("sound");
                assert_eq!(next, Some(pair[1]), "{expression} on {day}");
            }
        }
    }

    /// A new version of croner must pass this, because stored schedules may have these expressions.
    #[test]
    fn odd_expressions_keep_their_times() {
        for (expression, zone, after, due) in [
            ("0 0 * * jan", "UTC", "2025-05-01T12:00Z", "2025-05-05T00:00Z"),
            ("0 0 * * 1,L", "UTC", "2025-05-01T12:00Z", "2025-05-05T00:00Z"),
            ("0 0 * * SUN-SUN", "UTC", "2025-05-01T12:00Z", "2025-05-02T00:00Z"),
            ("0 0 L,LW * *", "UTC", "2025-05-30T12:00Z", "2025-06-30T00:00Z"),
            // These clocks skip the last hour of a Saturday.
            (
                "30 23 * * SAT",
                "America/Nuuk",
                "2025-03-29T12:00Z",
                "2025-03-30T01:00Z",
            ),
        ] {
            let next = cron(expression, zone).first(at(after)).expect("sound");
            assert_eq!(next, Some(at(due)), "{expression}");
        }
    }

    #[test]
    fn invalid_timing_is_refused_by_name() {
        for (timing, part) in [
            (cron("61 * * * *", "UTC"), "61"),
            (cron("* * * *", "UTC"), "* * * *"),
            (cron("0 0 30 2 *", "UTC"), "matches no time"),
            (cron(", 9 * * *", "UTC"), "missing in \",\""),
            (cron("0 9 * 1,,3 *", "UTC"), "missing in \"1,,3\""),
            (cron("0 9 * * *", "Europe/Atlantis"), "Europe/Atlantis"),
            (cron(&"1,".repeat(200), "UTC"), "at most 256"),
            (Timing::Every { ms: 99 }, "99 ms"),
        ] {
            let error = timing.check().expect_err("refused");
            assert!(error.is(group::SCHEDULE, "invalid_timing"), "{error}");
            assert!(error.message().contains(part), "{error}");
        }
        assert!(Timing::Every { ms: 100 }.check().is_ok());
        assert!(cron("*/5 * * * * *", "UTC").check().is_ok(), "with seconds");
    }

    #[test]
    fn missed_ticks_are_counted_and_passed_over_or_repeated() {
        let (every, due) = (Timing::Every { ms: 1000 }, WallMs(10_000));
        let next = |now, missed| every.next(due, WallMs(now), missed).expect("sound");
        assert_eq!(next(10_000, MissedTick::FireOnce), Some(WallMs(11_000)));
        assert_eq!(next(13_500, MissedTick::FireOnce), Some(WallMs(14_000)));
        assert_eq!(next(13_500, MissedTick::FireAll), Some(WallMs(11_000)));
        assert_eq!(every.passed(due, WallMs(13_500)), 3);
        let minutely = cron("* * * * *", "UTC");
        assert_eq!(minutely.passed(WallMs(60_000), WallMs(240_000)), 3);
        assert_eq!(minutely.passed(WallMs(60_000), WallMs(u64::MAX / 2)), MISSED_MAX);
    }

    proptest! {
        /// The next tick is after both the last tick and the present, on the grid of the first, and no tick is skipped.
        #[test]
        fn the_next_tick_is_the_first_on_the_grid_behind_now(due in 0u64..1 << 40, late in 0u64..1 << 30, ms in 100u64..1 << 20) {
            let (timing, now) = (Timing::Every { ms }, WallMs(due + late));
            let next = timing.next(WallMs(due), now, MissedTick::FireOnce).unwrap().unwrap();
            prop_assert!(next > now && next.0 - now.0 <= ms);
            prop_assert_eq!((next.0 - due) % ms, 0);
        }

        /// Any text is either refused or has a next time; it never panics.
        #[test]
        fn any_text_is_refused_or_has_a_next_time(expression in "[0-9*/,#LW? A-Z-]{0,30}", zone in "[A-Za-z/_]{0,20}") {
            let timing = cron(&expression, &zone);
            if timing.check().is_ok() {
                prop_assert!(timing.first(WallMs(1_700_000_000_000)).is_ok());
            }
            let _refused_or_not = cron(&expression, "UTC").check();
        }
    }
}
