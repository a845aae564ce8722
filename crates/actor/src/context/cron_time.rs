//! A time of jiff 1 as croner 4 searches it. That version knows only the types of jiff 0.2.
//!
//! Not here: the rules for clock changes (`timing`).

use std::cmp::Ordering;

use croner::errors::CronError;
use croner::{CivilDate, CivilDateTime, CivilTime, CronDateTime, Resolution, Weekday};
use jiff::civil::DateTime;
use jiff::tz::AmbiguousOffset;
use jiff::{SignedDuration, ZonedDateTime};

#[derive(Clone)]
pub(super) struct CronTime(pub(super) ZonedDateTime);

impl CronDateTime for CronTime {
    fn to_civil(&self) -> CivilDateTime {
        let at = &self.0;
        CivilDateTime::new(
            CivilDate::from_parts_unchecked(at.year().into(), at.month() as u32, at.day() as u32),
            CivilTime::from_parts_unchecked(at.hour() as u32, at.minute() as u32, at.second() as u32),
        )
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::from_days_from_sunday(self.0.weekday().to_sunday_zero_offset() as u32)
    }

    fn resolve_civil(&self, at: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let invalid = |_| CronError::InvalidTime;
        let year = i16::try_from(at.year()).map_err(|_| CronError::InvalidDate)?;
        let (hour, minute, second) = (at.hour() as i8, at.minute() as i8, at.second() as i8);
        let local = DateTime::new(year, at.month() as i8, at.day() as i8, hour, minute, second, 0);
        let time = self
            .0
            .time_zone()
            .to_ambiguous_zoned_datetime(local.map_err(invalid)?);
        let earlier = Self(time.clone().earlier().map_err(invalid)?);
        Ok(match time.offset() {
            AmbiguousOffset::Unambiguous { .. } => Resolution::Single(earlier),
            AmbiguousOffset::Fold { .. } => {
                Resolution::Ambiguous(earlier, Self(time.later().map_err(invalid)?))
            }
            AmbiguousOffset::Gap { .. } => Resolution::Gap,
        })
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        self.0
            .checked_add(SignedDuration::from_secs(seconds))
            .ok()
            .map(Self)
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.timestamp().cmp(&other.0.timestamp())
    }
}
