use super::*;

fn at(text: &str) -> u64 {
    let at: Timestamp = text.parse().unwrap();
    at.as_millisecond().try_into().unwrap()
}

/// Returns the times of a schedule in a zone between two moments.
fn times(cron: &str, zone: &str, from: &str, to: &str) -> Vec<u64> {
    let schedule = Schedule::parse(cron, zone).unwrap();
    let begin = Some(at(from) - 1);
    let next = |last: &u64| schedule.next_after(*last);
    let times = core::iter::successors(begin, next).skip(1);
    times.take_while(|time| *time < at(to)).collect()
}

/// A day on which clocks change: its zone, and midnight before and after it.
type ClockChange = [&'static str; 3];

const BERLIN: &str = "Europe/Berlin";
const BERLIN_MARCH: ClockChange = [BERLIN, "2026-03-29T00:00+01:00", "2026-03-30T00:00+02:00"];
const BERLIN_OCTOBER: ClockChange = [BERLIN, "2026-10-25T00:00+02:00", "2026-10-26T00:00+01:00"];
const NEW_YORK: &str = "America/New_York";
const NEW_YORK_MARCH: ClockChange = [NEW_YORK, "2026-03-08T00:00-05:00", "2026-03-09T00:00-04:00"];
const NEW_YORK_NOVEMBER: ClockChange =
    [NEW_YORK, "2026-11-01T00:00-04:00", "2026-11-02T00:00-05:00"];
/// Clocks change by half an hour, between 2:00 and 2:30.
const LORD_HOWE: &str = "Australia/Lord_Howe";
const LORD_HOWE_OCTOBER: ClockChange = [
    LORD_HOWE,
    "2026-10-04T00:00+10:30",
    "2026-10-05T00:00+11:00",
];
const LORD_HOWE_APRIL: ClockChange = [
    LORD_HOWE,
    "2026-04-05T00:00+11:00",
    "2026-04-06T00:00+10:30",
];

/// Schedules, and the times at which they run on a day.
///
/// Derived by hand from the rules of the zones and of cron(8). A fixed time occurs once, and
/// directly after the gap if it falls into the gap. A minute or hour field that begins with a star
/// follows the clock.
const DAYS: [(ClockChange, &[&str]); 6] = [
    (
        BERLIN_MARCH,
        &[
            "30 2 * * *: 03:00+02:00",
            "30 2,14 * * *: 03:00+02:00 14:30+02:00",
            "0 1-5 * * *: 01:00+01:00 03:00+02:00 04:00+02:00 05:00+02:00",
            "*/30 2 * * *:",
        ],
    ),
    (
        BERLIN_OCTOBER,
        &[
            "30 2 * * *: 02:30+02:00",
            "30 2,14 * * *: 02:30+02:00 14:30+01:00",
            "0 1-5 * * *: 01:00+02:00 02:00+02:00 03:00+01:00 04:00+01:00 05:00+01:00",
            "0 0-6/2 * * *: 00:00+02:00 02:00+02:00 04:00+01:00 06:00+01:00",
            "*/30 2 * * *: 02:00+02:00 02:30+02:00 02:00+01:00 02:30+01:00",
        ],
    ),
    (NEW_YORK_MARCH, &["15 2,3 * * *: 03:00-04:00 03:15-04:00"]),
    (
        NEW_YORK_NOVEMBER,
        &["15 1,2 * * *: 01:15-04:00 02:15-05:00"],
    ),
    (
        LORD_HOWE_OCTOBER,
        &["10,40 2 * * *: 02:30+11:00 02:40+11:00"],
    ),
    (LORD_HOWE_APRIL, &["45 1,2 * * *: 01:45+11:00 02:45+10:30"]),
];

#[test]
fn days_that_change_the_clock_have_the_times_that_cron_gives_them() {
    for ([zone, from, to], schedules) in DAYS {
        let (date, _) = from.split_once('T').unwrap();
        for schedule in schedules {
            let (cron, expected) = schedule.split_once(':').unwrap();
            let expected = expected.split_whitespace();
            let expected: Vec<u64> = expected.map(|time| at(&format!("{date}T{time}"))).collect();
            assert_eq!(times(cron, zone, from, to), expected, "{schedule}");
        }
    }
}

#[test]
fn each_hour_of_a_longer_day_counts() {
    for ([zone, from, to], hours) in [(BERLIN_MARCH, 23), (BERLIN_OCTOBER, 25)] {
        let expected = (0..hours).map(|hour| at(from) + hour * 3_600_000);
        let expected: Vec<u64> = expected.collect();
        assert_eq!(times("0 * * * *", zone, from, to), expected);
    }
}

#[test]
fn a_star_in_one_day_field_lets_the_other_hold_as_well() {
    let days = |cron: &str| -> Vec<u64> {
        let (from, to) = ("2026-06-01T00:00:00Z", "2026-06-15T00:00:00Z");
        let times = times(cron, "UTC", from, to).into_iter();
        times
            .map(|time| (time - at(from)) / 86_400_000 + 1)
            .collect()
    };
    // 1 June 2026 is a Monday.
    assert_eq!(days("0 3 */2 * 1-5"), [1, 3, 5, 9, 11]);
    assert_eq!(days("0 3 1-7 * */2"), [2, 4, 6, 7]);
    assert_eq!(days("0 3 * * 1-5"), [1, 2, 3, 4, 5, 8, 9, 10, 11, 12]);
    assert_eq!(days("0 3 13 * 5"), [5, 12, 13], "both restricted: either");
    assert_eq!(days("@daily").len(), 14);
    assert_eq!(days("@weekly"), [7, 14]);
}

#[test]
fn zones_are_those_of_the_system() {
    if !std::path::Path::new("/usr/share/zoneinfo/Europe/Berlin").exists() {
        return;
    }
    let system = jiff::tz::TimeZoneDatabase::from_dir("/usr/share/zoneinfo").unwrap();
    let from: Timestamp = "2026-12-01T00:00:00Z".parse().unwrap();
    for name in ["America/Vancouver", "America/Edmonton", "Africa/Casablanca"] {
        let offset = system.get(name).unwrap().to_offset(from);
        let schedule = Schedule::parse("0 9 * * *", name).unwrap();
        let next = schedule.next_after(at("2026-12-01T00:00:00Z")).unwrap();
        let seconds = i64::try_from(next / 1_000).unwrap() + i64::from(offset.seconds());
        assert_eq!(seconds % 86_400, 9 * 3_600, "{name}");
    }
}

#[test]
fn what_was_missed_is_counted() {
    let hourly = Schedule::parse("0 * * * *", "UTC").unwrap();
    let last = at("2026-05-01T10:00:00Z");
    assert_eq!(hourly.come(last, last + 1), None);
    let come = hourly.come(last, at("2026-05-01T13:20:00Z")).unwrap();
    let at_ms = at("2026-05-01T13:00:00Z");
    assert_eq!(come, Occurrence { at_ms, missed: 2 });
    let minutely = Schedule::parse("* * * * *", "UTC").unwrap();
    let come = minutely.come(last, last + 400 * 24 * 3_600_000).unwrap();
    let at_ms = last + 400 * 24 * 3_600_000;
    assert_eq!((come.missed, come.at_ms), (MISSED_MAX, at_ms));
}

#[test]
fn what_names_no_time_is_refused_with_a_reason() {
    for (text, zone, why) in [
        ("0 3 * *", "UTC", "4 fields"),
        ("* * * * * *", "UTC", "six fields"),
        ("0 3 * * * * *", "UTC", "7 fields"),
        ("x", "UTC", "1 fields"),
        ("@reboot", "UTC", "reboot"),
        ("0 25 * * *", "UTC", "25"),
        ("0 3 * * *", "Berlin", "no time zone"),
        ("0 0 30 2 *", "UTC", "never occurs"),
    ] {
        let error = Schedule::parse(text, zone).unwrap_err().to_string();
        assert!(error.contains(why), "{text} {zone}: {error}");
    }
}
