//! Conditional requests and ranges for files (RFC 9110, sections 13 and 14).

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderMap, HeaderValue, header};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use meshwork_node::FileInfo;
use meshwork_node::internals::files::FileRule;

/// The version of a file that a request is about.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileState {
    pub(super) hash: [u8; 32],
    pub(super) bytes: u64,
    pub(super) modified: SystemTime,
    spelling: TagSpelling,
}

/// The form of the hash in an entity tag. Requests may use either.
#[derive(Clone, Copy, Debug)]
enum TagSpelling {
    /// As `b3sum` prints it.
    Hexadecimal,
    /// In base64 for URLs. A WebDAV client repeats the tag in its header `If`, and `litmus` has 200
    /// bytes for two tags and a lock token.
    Short,
}

/// The part of a file that a client wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WantedPart {
    Whole,
    Range(Range<u64>),
    /// The file has no byte of the range.
    Outside,
}

/// An entity tag in a header.
enum Tag {
    /// `*`.
    Any,
    /// A strong tag that could be one of this API.
    Hash([u8; 32]),
    /// A weak tag with such a hash, as proxies send it after they have compressed the answer.
    Weak([u8; 32]),
    Other,
}

impl FileState {
    pub(super) const fn of(info: &FileInfo) -> Self {
        Self {
            hash: info.hash,
            bytes: info.bytes,
            modified: info.modified,
            spelling: TagSpelling::Hexadecimal,
        }
    }

    pub(super) const fn for_webdav(info: &FileInfo) -> Self {
        Self {
            spelling: TagSpelling::Short,
            ..Self::of(info)
        }
    }

    /// Returns the entity tag, which is the hash of the content.
    pub(super) fn tag(&self) -> String {
        let hash = match self.spelling {
            TagSpelling::Hexadecimal => HEXLOWER.encode(&self.hash),
            TagSpelling::Short => BASE64URL_NOPAD.encode(&self.hash),
        };
        format!("\"{hash}\"")
    }

    /// Returns the time of the last change as a date.
    pub(super) fn last_modified(&self) -> String {
        httpdate::fmt_http_date(self.date())
    }

    /// Returns the time of the last change in whole seconds. Times that no date can represent are
    /// moved to the nearest one.
    pub(super) fn date(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.seconds().min(LAST_SECOND))
    }

    fn seconds(&self) -> u64 {
        let since = self.modified.duration_since(UNIX_EPOCH);
        since.unwrap_or_default().as_secs()
    }

    /// Whether the client has this version already.
    pub(super) fn is_known(&self, headers: &HeaderMap) -> bool {
        let mut known = tags(headers.get_all(header::IF_NONE_MATCH)).peekable();
        if known.peek().is_some() {
            return known.any(|tag| match tag {
                Tag::Any => true,
                Tag::Hash(hash) | Tag::Weak(hash) => hash == self.hash,
                Tag::Other => false,
            });
        }
        // An older file can take the name of a newer one.
        date(headers.get(header::IF_MODIFIED_SINCE)) == Some(self.seconds())
    }

    /// Whether this is the version that `If-Match` or `If-Unmodified-Since` demands.
    pub(super) fn is_expected(&self, headers: &HeaderMap) -> bool {
        match rule(headers) {
            FileRule::OneOf(hashes) => hashes.contains(&self.hash),
            FileRule::UnmodifiedSince(since) => self.seconds() <= since,
            FileRule::None
            | FileRule::Absent
            | FileRule::Present
            | FileRule::NoneOf(_)
            | FileRule::Over(_)
            | FileRule::OverContents(..) => true,
        }
    }

    /// Returns the part that the client wants. Several ranges in one request are not supported, and
    /// the whole file is the valid answer to them.
    pub(super) fn part(&self, headers: &HeaderMap) -> WantedPart {
        let range = headers
            .get(header::RANGE)
            .and_then(|range| range.to_str().ok());
        let range = range.and_then(|range| range.strip_prefix("bytes="));
        let same = match headers.get(header::IF_RANGE) {
            None => true,
            Some(tag) if tag.as_bytes().ends_with(b"\"") => tag.as_bytes() == self.tag().as_bytes(),
            Some(value) => date(Some(value)) == Some(self.seconds()),
        };
        match range
            .filter(|_| same)
            .and_then(|range| bounds(range, self.bytes))
        {
            None => WantedPart::Whole,
            Some(range) if range.is_empty() => WantedPart::Outside,
            Some(range) => WantedPart::Range(range),
        }
    }
}

/// Returns the condition under which a request may change a file.
pub(super) fn rule(headers: &HeaderMap) -> FileRule {
    let (mut hashes, mut is_any, mut is_some) = (Vec::new(), false, false);
    for tag in tags(headers.get_all(header::IF_MATCH)) {
        is_some = true;
        match tag {
            Tag::Any => is_any = true,
            Tag::Hash(hash) => hashes.push(hash),
            // A change needs a strong comparison.
            Tag::Weak(_) | Tag::Other => {}
        }
    }
    if is_some {
        return match is_any {
            true => FileRule::Present,
            false => FileRule::OneOf(hashes),
        };
    }
    for tag in tags(headers.get_all(header::IF_NONE_MATCH)) {
        is_some = true;
        match tag {
            Tag::Any => is_any = true,
            Tag::Hash(hash) | Tag::Weak(hash) => hashes.push(hash),
            Tag::Other => {}
        }
    }
    match (is_some, is_any) {
        (false, _) => date(headers.get(header::IF_UNMODIFIED_SINCE))
            .map_or(FileRule::None, FileRule::UnmodifiedSince),
        (true, true) => FileRule::Absent,
        (true, false) => FileRule::NoneOf(hashes),
    }
}

/// Parses the hash of a content in hexadecimal digits.
pub(super) fn hash(text: &str) -> Option<[u8; 32]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}

fn tags<'a>(values: impl IntoIterator<Item = &'a HeaderValue>) -> impl Iterator<Item = Tag> {
    let lists = values.into_iter().filter_map(|value| value.to_str().ok());
    let tags = lists.flat_map(|list| list.split(',')).map(str::trim);
    tags.filter(|tag| !tag.is_empty()).map(|tag| {
        if tag == "*" {
            return Tag::Any;
        }
        let (strong, is_weak) = match tag.strip_prefix("W/") {
            Some(tag) => (tag, true),
            None => (tag, false),
        };
        let text = strong
            .strip_prefix('"')
            .and_then(|tag| tag.strip_suffix('"'));
        let short = |text: &str| {
            BASE64URL_NOPAD
                .decode(text.as_bytes())
                .ok()?
                .try_into()
                .ok()
        };
        match (
            text.and_then(|text| hash(text).or_else(|| short(text))),
            is_weak,
        ) {
            (Some(hash), false) => Tag::Hash(hash),
            (Some(hash), true) => Tag::Weak(hash),
            (None, _) => Tag::Other,
        }
    })
}

/// Parses a date in seconds since 1970.
fn date(value: Option<&HeaderValue>) -> Option<u64> {
    let date = httpdate::parse_http_date(value?.to_str().ok()?).ok()?;
    date.duration_since(UNIX_EPOCH)
        .ok()
        .map(|since| since.as_secs())
}

/// Parses a range such as `0-999`, `500-` or `-500`. It is empty if the file has no byte of it, and
/// `None` if it is malformed or one of several.
fn bounds(range: &str, bytes: u64) -> Option<Range<u64>> {
    let (first, last) = range.trim().split_once('-')?;
    let number = |text: &str| text.parse::<u64>().ok();
    Some(match (first, last) {
        ("", last) => bytes.saturating_sub(number(last)?)..bytes,
        (first, "") => number(first)?..bytes,
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            if last < first {
                return None;
            }
            first..bytes.min(last.saturating_add(1))
        }
    })
}

/// The last second of the year 9999, after which no date can be written.
const LAST_SECOND: u64 = 253_402_300_799;

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: [u8; 32] = [0xab; 32];

    fn state() -> FileState {
        FileState {
            hash: HASH,
            bytes: 1_000,
            modified: UNIX_EPOCH + Duration::from_millis(1_766_500_000_900),
            spelling: TagSpelling::Hexadecimal,
        }
    }

    fn headers(pairs: &[(header::HeaderName, &str)]) -> HeaderMap {
        let pairs = pairs.iter().cloned();
        pairs
            .map(|(name, value)| (name, value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn one_range_is_answered_and_other_forms_are_ignored() {
        for (range, part) in [
            ("bytes=0-99", WantedPart::Range(0..100)),
            ("bytes=900-", WantedPart::Range(900..1_000)),
            ("bytes=900-5000", WantedPart::Range(900..1_000)),
            ("bytes=-10", WantedPart::Range(990..1_000)),
            ("bytes=-5000", WantedPart::Range(0..1_000)),
            ("bytes=1000-", WantedPart::Outside),
            ("bytes=-0", WantedPart::Outside),
            ("bytes=5-4", WantedPart::Whole),
            ("bytes=0-1,5-6", WantedPart::Whole),
            ("bytes=-", WantedPart::Whole),
            ("lines=0-1", WantedPart::Whole),
        ] {
            let headers = headers(&[(header::RANGE, range)]);
            assert_eq!(state().part(&headers), part, "{range}");
        }
    }

    #[test]
    fn a_range_of_another_version_is_not_answered() {
        let (tag, date) = (state().tag(), state().last_modified());
        let part = |if_range: &str| {
            state().part(&headers(&[
                (header::RANGE, "bytes=0-0"),
                (header::IF_RANGE, if_range),
            ]))
        };
        assert_eq!(part(&tag), WantedPart::Range(0..1));
        assert_eq!(part(&date), WantedPart::Range(0..1));
        assert_eq!(part("\"other\""), WantedPart::Whole);
        assert_eq!(part("Wed, 24 Dec 2025 00:00:00 GMT"), WantedPart::Whole);
    }

    #[test]
    fn a_client_with_the_version_is_told_so() {
        let tag = state().tag();
        let weak = format!("\"x\", W/{tag}");
        let date = state().last_modified();
        for (name, value, is_known) in [
            (header::IF_NONE_MATCH, tag.as_str(), true),
            (header::IF_NONE_MATCH, weak.as_str(), true),
            (header::IF_NONE_MATCH, "*", true),
            (header::IF_NONE_MATCH, "\"x\"", false),
            (header::IF_MODIFIED_SINCE, date.as_str(), true),
            (
                header::IF_MODIFIED_SINCE,
                "Sun, 06 Nov 1994 08:49:37 GMT",
                false,
            ),
            (header::IF_MODIFIED_SINCE, "yesterday", false),
        ] {
            let headers = headers(&[(name.clone(), value)]);
            assert_eq!(state().is_known(&headers), is_known, "{name}: {value}");
        }
        // The tag is more exact than the date.
        let both = [
            (header::IF_NONE_MATCH, "\"x\""),
            (header::IF_MODIFIED_SINCE, date.as_str()),
        ];
        assert!(!state().is_known(&headers(&both)));
    }

    #[test]
    fn changes_have_conditions() {
        let tag = state().tag();
        let weak = format!("W/{tag}");
        for (name, value, expected) in [
            (header::IF_MATCH, tag.as_str(), FileRule::OneOf(vec![HASH])),
            (header::IF_MATCH, weak.as_str(), FileRule::OneOf(vec![])),
            (header::IF_MATCH, "*", FileRule::Present),
            (header::IF_NONE_MATCH, "*", FileRule::Absent),
            (
                header::IF_NONE_MATCH,
                tag.as_str(),
                FileRule::NoneOf(vec![HASH]),
            ),
            (header::ACCEPT, "*", FileRule::None),
        ] {
            assert_eq!(
                rule(&headers(&[(name.clone(), value)])),
                expected,
                "{name}: {value}"
            );
        }
    }

    #[test]
    fn any_time_can_be_shown() {
        for modified in [
            UNIX_EPOCH - Duration::from_secs(1),
            UNIX_EPOCH + Duration::from_secs(1 << 40),
        ] {
            let state = FileState {
                modified,
                ..state()
            };
            assert!(state.last_modified().ends_with(" GMT"));
        }
    }
}
