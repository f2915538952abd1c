//! The expiry of keys on the command line.

use std::time::{Duration, SystemTime};

use clap::Args;
use meshwork_sync::{Expires, Lifetime};

use super::api_path::ApiPath;

/// The option for the expiry of a written key.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct StaysUntil {
    /// Delete the key after a time such as 90s, 1h or 30d, or at a date such as 2027-01-31T18:00:00Z; `never` overrides the default of its namespace, and `keep` leaves its deadline as it is
    #[arg(long, value_parser = expires, value_name = "TIME", allow_hyphen_values = true)]
    expires: Option<Expires>,
}

impl StaysUntil {
    /// Adds the expiry to the path of a write.
    pub(crate) fn on(self, path: ApiPath) -> ApiPath {
        let expires_ms = match self.expires {
            None | Some(Expires::AsItsNamespace) => None,
            Some(Expires::Never) => Some(NEVER.to_owned()),
            Some(Expires::KEEP) => Some("keep".to_owned()),
            Some(Expires::After(lifetime)) => Some(lifetime.ms().to_string()),
        };
        path.with_some("expires_ms", expires_ms)
    }

    /// Warns the writer of an element or a field that its lifetime also ends all others.
    pub(crate) fn note_whole_key(self) {
        if matches!(self.expires, Some(it @ Expires::After(_)) if it != Expires::KEEP) {
            super::output::note(
                "# the whole key expires, with its earlier entries: to expire one entry, give it a key of its own",
            );
        }
    }
}

/// Parses a duration, a point in time, `never` or `keep`.
fn expires(text: &str) -> Result<Expires, String> {
    if text == "keep" {
        return Ok(Expires::KEEP);
    }
    if text == NEVER {
        return Ok(Expires::Never);
    }
    let time = match date(text) {
        Some(moment) => moment
            .duration_since(SystemTime::now())
            .map_err(|_past| "this time is in the past, by this machine's clock".to_owned())?,
        None => duration(text)?,
    };
    let lifetime = Lifetime::new(time).map_err(|error| error.to_string())?;
    Ok(Expires::After(lifetime))
}

/// Parses a date, with or without a time. Without one, it stands for midnight.
pub(crate) fn date(text: &str) -> Option<SystemTime> {
    let with_offset = text
        .parse::<jiff::Timestamp>()
        .ok()
        .and_then(|it| SystemTime::UNIX_EPOCH.checked_add(it.as_duration().try_into().ok()?));
    with_offset.or_else(|| date_in_utc(text))
}

/// Parses a date without an offset. Scripts rely on UTC, but a person may have meant the local time.
fn date_in_utc(text: &str) -> Option<SystemTime> {
    let midnight = |_| humantime::parse_rfc3339_weak(&format!("{text}T00:00:00Z"));
    let moment = humantime::parse_rfc3339_weak(text).or_else(midnight).ok()?;

    super::output::note(format_args!(
        "# {text} is read as UTC. For a local time, add its offset, as in 2026-12-24T19:00:00+01:00"
    ));
    Some(moment)
}

/// Parses the default lifetime of keys, or `never`.
pub(crate) fn lifetime(text: &str) -> Result<Expires, String> {
    if text == NEVER {
        return Ok(Expires::Never);
    }
    let lifetime = Lifetime::new(duration(text)?).map_err(|error| error.to_string())?;
    Ok(Expires::After(lifetime))
}

fn duration(text: &str) -> Result<Duration, String> {
    if text.starts_with('-') {
        return Err("this time is in the past. To remove a key now, use `meshwork del`".to_owned());
    }
    humantime::parse_duration(text)
        .map_err(|_error| format!("this is not a time; write it like 90s, 1h, 30d or {NEVER}"))
}

const NEVER: &str = "never";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_spans_or_moments_to_come() {
        let hour = Lifetime::new(Duration::from_secs(3_600)).unwrap();
        assert_eq!(expires("1h"), Ok(Expires::After(hour)));
        assert_eq!(expires("never"), Ok(Expires::Never));
        let later = SystemTime::now() + Duration::from_secs(7_200);
        let later = humantime::format_rfc3339_seconds(later).to_string();
        let Ok(Expires::After(until)) = expires(&later) else {
            panic!("{later} is to come");
        };
        assert!(until > hour && until.ms() <= 7_200_000);
        for (wrong, why) in [
            ("0s", "at least a second"),
            ("2001-01-01T00:00:00Z", "in the past"),
            ("2001-01-01", "in the past"),
            ("-1h", "in the past"),
            ("9999-12-31T23:59:59Z", "100 years"),
            ("9999y", "100 years"),
            ("soon", "like 90s"),
            ("", "like 90s"),
        ] {
            let said = expires(wrong).unwrap_err();
            assert!(said.contains(why), "{wrong}: {said}");
        }
        assert!(lifetime("2030-01-01T00:00:00Z").is_err());
    }
}
