//! Schedules of jobs.

use croner::Cron;
use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use super::clockwork::{Occurrence, Times};

/// A schedule: a cron expression that is evaluated in a time zone.
///
/// Fields and daylight saving time have the same meaning as in cron(8) of Vixie. The time zones of
/// the system are used (`/usr/share/zoneinfo`), so an update of its `tzdata` takes effect within
/// minutes. On systems without time zones, the compiled-in ones are used.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The cron expression.
    text: String,
    cron: Cron,
    zone_name: String,
    zone: TimeZone,
}

/// A schedule is invalid, which is an error of the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseSchedule {
    /// The text is not a cron expression.
    #[error(
        "{text:?} is not a schedule: {problem}; write five fields, such as \"0 3 * * *\" for each day at 3:00 (minute, hour, day, month, day of the week)"
    )]
    Cron {
        /// The text.
        text: String,
        /// The problem.
        problem: String,
    },
    /// The time zone does not exist.
    #[error("there is no time zone {name:?}: write it like \"Europe/Berlin\" or \"UTC\"")]
    Zone {
        /// The name of the time zone.
        name: String,
    },
    /// The schedule has no future time, like the 30th of February.
    #[error("{text:?} is a time that never occurs")]
    Never {
        /// The text.
        text: String,
    },
}

/// Maximum number of missed times that are counted.
const MISSED_MAX: u32 = 10_000;

impl Schedule {
    /// Parses a cron expression, such as `0 3 * * *`, for a time zone, such as `Europe/Berlin`.
    ///
    /// # Errors
    /// [`ParseSchedule`].
    pub fn parse(text: &str, zone: &str) -> Result<Self, ParseSchedule> {
        let cron = parse_cron(text).map_err(|problem| ParseSchedule::Cron {
            text: text.to_owned(),
            problem,
        })?;
        let zone_name = zone.to_owned();
        let zone = TimeZone::get(zone).map_err(|_unknown| ParseSchedule::Zone {
            name: zone_name.clone(),
        })?;
        let this = Self {
            text: text.split_whitespace().collect::<Vec<_>>().join(" "),
            cron,
            zone_name,
            zone,
        };
        match this.next(FROM_MS) {
            Some(_) => Ok(this),
            None => Err(ParseSchedule::Never {
                text: text.to_owned(),
            }),
        }
    }

    /// Returns the first time after another one, in milliseconds since 1970.
    ///
    /// When clocks are set back, hourly times occur in both of the repeated hours, and a fixed time
    /// such as 2:30 occurs only once.
    fn next(&self, after_ms: u64) -> Option<u64> {
        let next = self.cron.find_next_occurrence(&self.at(after_ms)?, false);
        ms(&next.ok()?)
    }

    fn at(&self, ms: u64) -> Option<ZonedDateTime> {
        let at = Timestamp::from_millisecond(i64::try_from(ms).ok()?).ok()?;
        // The time zone is looked up again, because the rules of the system may have been updated.
        // The lookup is cached for some minutes.
        let zone = TimeZone::get(&self.zone_name);
        Some(at.to_zoned_datetime(zone.unwrap_or_else(|_gone| self.zone.clone())))
    }
}

impl Times for Schedule {
    fn name(&self) -> String {
        format!("{} {}", self.text, self.zone_name)
    }

    fn next_after(&self, after_ms: u64) -> Option<u64> {
        self.next(after_ms)
    }

    fn come(&self, last_ms: u64, now_ms: u64) -> Option<Occurrence> {
        let mut next = self.next_after(last_ms).filter(|next| *next <= now_ms)?;
        let mut missed = 0;
        while let Some(later) = self.next_after(next).filter(|later| *later <= now_ms) {
            if missed == MISSED_MAX {
                let last = self.cron.find_previous_occurrence(&self.at(now_ms)?, true);
                next = ms(&last.ok()?)?;
                break;
            }
            (next, missed) = (later, missed + 1);
        }
        Some(Occurrence {
            at_ms: next,
            missed,
        })
    }
}

/// Parses the five fields as cron(8) does.
fn parse_cron(text: &str) -> Result<Cron, String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    let parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard);
    let problem = |error: CronError| error.to_string();
    match *fields {
        [name] if name.starts_with('@') => parser.build().parse(name).map_err(problem),
        [minute, hour, day, month, weekday] => {
            // A day field that begins with a star imposes no restriction of its own, so the other
            // field must hold as well.
            let begins_with_star = |field: &str| field.starts_with(['*', '?']);
            let both = begins_with_star(day) || begins_with_star(weekday);
            let (minute, hour) = (listed(minute, 59), listed(hour, 23));
            let text = [&*minute, &*hour, day, month, weekday].join(" ");
            let parser = parser.dom_and_dow(both).build();
            parser.parse(&text).map_err(problem)
        }
        [_, _, _, _, _, _] => Err("it has six fields, but seconds are not supported".to_owned()),
        _ => Err(format!("it has {} fields", fields.len())),
    }
}

/// Replaces steps within a range by the list of their values. For cron(8), a time is fixed unless
/// its field begins with a star.
fn listed(field: &str, max: u8) -> String {
    let part = |part: &str| {
        let (range, step) = part.split_once('/')?;
        let (first, last) = range.split_once('-')?;
        let (first, last) = (first.parse::<u8>().ok()?, last.parse::<u8>().ok()?);
        let step = step.parse::<usize>().ok().filter(|step| *step > 0)?;
        let times = (first..=last).step_by(step).map(|time| time.to_string());
        (first <= last && last <= max).then(|| times.collect::<Vec<_>>().join(","))
    };
    let parts = field.split(',');
    let parts = parts.map(|text| part(text).unwrap_or_else(|| text.to_owned()));
    parts.collect::<Vec<_>>().join(",")
}

fn ms(time: &ZonedDateTime) -> Option<u64> {
    u64::try_from(time.timestamp().as_millisecond()).ok()
}

/// 1 January 2026, in milliseconds since 1970.
const FROM_MS: u64 = 1_767_225_600_000;

#[cfg(test)]
mod tests;
