//! The names of files on different disks, and the further names that a folder gives them.

use core::fmt::Write;

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};

use crate::FolderPath;

/// The properties of the disk on which a folder lies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskRules {
    /// Names that differ only in upper and lower case are the same file.
    pub ignores_case: bool,
    /// Names that differ only in the composition of letters, such as `é` in one or two characters,
    /// are the same file. Such disks also refuse names that are not UTF-8.
    pub ignores_form: bool,
    /// The disk refuses the characters and names that Windows reserves.
    pub is_restricted: bool,
    /// Files have an executable bit.
    pub has_modes: bool,
}

/// The end of the name of a placeholder, which stands for a file without its content.
pub const PLACEHOLDER: &str = ".meshwork";
/// The maximum length of a name on the usual disks.
pub const NAME_BYTES_MAX: usize = 255;
/// The part of a name that stays if the name has to be shortened.
const SHORTENED_BYTES: usize = 180;
/// The longest name of a machine within the name of a file.
const WRITER_CHARS_MAX: usize = 40;

/// The longest ending of a name, such as `.jpg`.
const ENDING_BYTES_MAX: usize = 32;

const RESERVED_CHARACTERS: &str = "\"*:<>?\\|";
const RESERVED_NAMES: [&str; 6] = ["con", "prn", "aux", "nul", "conin$", "conout$"];
const RESERVED_PORTS: [&str; 2] = ["com", "lpt"];

impl DiskRules {
    /// Returns the key of a path: two paths with the same slot are the same file on this disk.
    #[must_use]
    pub fn slot(&self, path: &FolderPath) -> FolderPath {
        if !self.ignores_case && !self.ignores_form {
            return path.clone();
        }
        let Ok(text) = core::str::from_utf8(path.as_bytes()) else {
            return path.clone();
        };
        let text = match self.ignores_case {
            true => text.to_lowercase(),
            false => text.to_owned(),
        };
        let text = match self.ignores_form {
            true => ComposingNormalizerBorrowed::new_nfc()
                .normalize(&text)
                .into_owned(),
            false => text,
        };
        FolderPath::new(text.as_bytes()).unwrap_or_else(|_invalid| path.clone())
    }

    /// Returns a path that the disk accepts, and that resembles the name in the mesh. It is the
    /// name itself wherever possible.
    #[must_use]
    pub fn fit(&self, name: &FolderPath) -> FolderPath {
        if name.parts().all(|part| self.accepts(part)) {
            return name.clone();
        }
        let mut path = None;
        for part in name.parts() {
            let fitted = match self.accepts(part) {
                true => part.to_vec(),
                false => self.fitted(part),
            };
            path = Some(FolderPath::within(path.as_ref(), &fitted));
        }
        path.unwrap_or_else(|| name.clone())
    }

    /// Whether a file that was `placed` under one name is `found` under the same name. HFS+, and
    /// many programs of macOS, store each name with its letters decomposed.
    pub(crate) fn keeps_name(&self, placed: &FolderPath, found: &FolderPath) -> bool {
        let (placed, found) = (placed.file_name(), found.file_name());
        let is_decomposed = |text: &str| {
            let decomposed = DecomposingNormalizerBorrowed::new_nfd().normalize(text);
            decomposed.as_bytes() == found
        };
        placed == found
            || self.ignores_form && core::str::from_utf8(placed).is_ok_and(is_decomposed)
    }

    /// Whether different names in the mesh can need the same place on this disk.
    pub(crate) const fn confuses_names(&self) -> bool {
        self.ignores_case || self.ignores_form || self.is_restricted
    }

    fn accepts(&self, part: &[u8]) -> bool {
        part.len() <= NAME_BYTES_MAX
            && (!self.is_restricted || is_name_on_windows(part))
            && (!self.ignores_form || core::str::from_utf8(part).is_ok())
    }

    fn fitted(&self, part: &[u8]) -> Vec<u8> {
        let mut text = String::from_utf8_lossy(part).into_owned();
        if self.is_restricted {
            let is_refused = |letter: char| letter < ' ' || RESERVED_CHARACTERS.contains(letter);
            text = text.replace(is_refused, "_");
            if text.ends_with(['.', ' ']) {
                text.push('_');
            }
            if is_device(text.as_bytes()) {
                text.insert(0, '_');
            }
        }
        let (stem, ending) = split_name(text.as_bytes());
        shortened(stem, part, ending)
    }
}

/// Whether Windows reads a name as that of an ordinary file in the same directory.
#[must_use]
pub fn is_name_on_windows(part: &[u8]) -> bool {
    !is_reserved(part) && core::str::from_utf8(part).is_ok()
}

/// Whether Windows reserves a name.
fn is_reserved(part: &[u8]) -> bool {
    let is_refused = |byte: &u8| *byte < b' ' || RESERVED_CHARACTERS.as_bytes().contains(byte);
    part.iter().any(is_refused) || part.ends_with(b".") || part.ends_with(b" ") || is_device(part)
}

/// Whether a name stands for a device on Windows, with any ending.
fn is_device(part: &[u8]) -> bool {
    let stem = part.split(|byte| *byte == b'.').next().unwrap_or_default();
    let stem = stem.trim_ascii_end().to_ascii_lowercase();
    let is = |name: &&str| name.as_bytes() == stem;
    let is_port = match stem.split_at_checked(3) {
        Some((port, number)) => {
            // The superscripts ¹, ² and ³ count as digits.
            matches!(number, [b'0'..=b'9'] | [0xc2, 0xb9 | 0xb2 | 0xb3])
                && RESERVED_PORTS.iter().any(|name| name.as_bytes() == port)
        }
        None => false,
    };
    is_port || RESERVED_NAMES.iter().any(is)
}

/// Returns the name with an ending, and shortens it if it is too long. A hash of `whole` then keeps
/// different names apart.
fn shortened(stem: &[u8], whole: &[u8], ending: &[u8]) -> Vec<u8> {
    if stem.len() + ending.len() <= NAME_BYTES_MAX {
        return [stem, ending].concat();
    }
    let hash = blake3::hash(whole).to_hex();
    let mark = hash.get(..8).unwrap_or_default();
    let mut end = SHORTENED_BYTES.min(stem.len());
    // A letter of several bytes is not cut.
    while end > 0 && stem.get(end).is_some_and(|byte| byte & 0xc0 == 0x80) {
        end -= 1;
    }
    let begin = stem.get(..end).unwrap_or_default();
    [begin, b"~", mark.as_bytes(), ending].concat()
}

/// Splits a name before its ending. A name that only begins with a dot has none.
fn split_name(name: &[u8]) -> (&[u8], &[u8]) {
    match name.iter().rposition(|byte| *byte == b'.') {
        Some(dot) if dot > 0 && name.len() - dot <= ENDING_BYTES_MAX => name.split_at(dot),
        Some(_) | None => (name, b""),
    }
}

/// Returns the path for a further version of a file: `a (ann, 12 Dec).jpg`.
#[must_use]
pub(crate) fn labelled(path: &FolderPath, label: &str) -> FolderPath {
    let name = path.file_name();
    let (stem, ending) = split_name(name);
    let label = [&b" ("[..], label.as_bytes(), b")", ending].concat();
    let name = match stem.len() + label.len() <= NAME_BYTES_MAX {
        true => [stem, &label].concat(),
        false => {
            let room = SHORTENED_BYTES.saturating_sub(label.len());
            let short = stem.get(..room.min(stem.len())).unwrap_or_default();
            let short = String::from_utf8_lossy(short);
            let short = short.trim_end_matches(char::REPLACEMENT_CHARACTER);
            [short.as_bytes(), &label].concat()
        }
    };
    FolderPath::within(path.parent().as_ref(), &name)
}

/// Returns the path of the file to which a further version with this path would belong.
pub(crate) fn unlabelled(path: &FolderPath) -> Option<FolderPath> {
    let (stem, ending) = split_name(path.file_name());
    let inner = stem.strip_suffix(b")")?;
    let begin = inner.windows(2).rposition(|pair| pair == b" (")?;
    let name = [stem.get(..begin)?, ending].concat();
    let is_name = !name.is_empty();
    is_name.then(|| FolderPath::within(path.parent().as_ref(), &name))
}

/// Returns the path of the placeholder for a file.
#[must_use]
pub fn placeholder_of(path: &FolderPath) -> FolderPath {
    let name = path.file_name();
    let name = shortened(name, name, PLACEHOLDER.as_bytes());
    FolderPath::within(path.parent().as_ref(), &name)
}

/// Returns the path of the file for which a placeholder stands, or `None` if the path is not that
/// of a placeholder.
#[must_use]
pub fn without_placeholder(path: &FolderPath) -> Option<FolderPath> {
    let name = path.file_name().strip_suffix(PLACEHOLDER.as_bytes())?;
    let is_name = !name.is_empty();
    is_name.then(|| FolderPath::within(path.parent().as_ref(), name))
}

/// Returns the label of a further version: the machine that has written it, and the day of its last
/// change.
pub(crate) fn label(writer: Option<&str>, modified_ms: i64) -> String {
    let is_plain = |letter: &char| !letter.is_control() && !"/\\\"*:<>?|()".contains(*letter);
    let writer = writer.unwrap_or_default().chars();
    let writer: String = writer.filter(is_plain).take(WRITER_CHARS_MAX).collect();
    let mut label = match writer.trim() {
        "" => "other".to_owned(),
        writer => writer.to_owned(),
    };
    let (day, month) = day_of(modified_ms);
    write!(label, ", {day} {month}").expect("a string takes any text");
    label
}

const MONTHS: [&str; 12] = [
    "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Jan", "Feb",
];
const DAY_MS: i64 = 24 * 3_600 * 1_000;

/// Returns the day and the month of a time in milliseconds since 1970.
fn day_of(ms: i64) -> (i64, &'static str) {
    // Years begin in March, so that the leap day is the last one (Hinnant, "chrono-Compatible
    // Low-Level Date Algorithms").
    let day = (ms.div_euclid(DAY_MS) + 719_468).rem_euclid(146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let name = usize::try_from(month)
        .ok()
        .and_then(|month| MONTHS.get(month));
    (
        day - (153 * month + 2) / 5 + 1,
        name.copied().unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_slot_is_shared_by_the_names_that_a_disk_confuses() {
        let usual = DiskRules::default();
        let mac = DiskRules {
            ignores_case: true,
            ignores_form: true,
            ..usual
        };
        let pairs = [("A/Été.txt", "a/e\u{301}te\u{301}.TXT"), ("a", "A")];
        for (one, other) in pairs.map(|(one, other)| (path(one), path(other))) {
            assert_eq!(mac.slot(&one), mac.slot(&other));
            assert_ne!(usual.slot(&one), usual.slot(&other));
        }
        let bytes = FolderPath::new(b"a\xff").unwrap();
        assert_eq!(mac.slot(&bytes), bytes);
    }

    #[test]
    fn a_disk_that_decomposes_a_name_has_not_renamed_its_file() {
        let mac = DiskRules {
            ignores_form: true,
            ..DiskRules::default()
        };
        let (short, long) = (path("\u{e9}t\u{e9}"), path("e\u{301}te\u{301}"));
        assert!(mac.keeps_name(&short, &long));
        assert!(!mac.keeps_name(&long, &short) && !mac.keeps_name(&short, &path("\u{c9}t\u{e9}")));
        assert!(!DiskRules::default().keeps_name(&short, &long));
    }

    #[test]
    fn names_that_a_disk_refuses_get_similar_ones() {
        let windows = DiskRules {
            is_restricted: true,
            ..DiskRules::default()
        };
        for (name, fitted) in [
            ("a/b.txt", "a/b.txt"),
            ("a: b?.txt", "a_ b_.txt"),
            ("aux/Con.txt", "_aux/_Con.txt"),
            ("LPT1", "_LPT1"),
            ("com²/CONIN$", "_com²/_CONIN$"),
            (r"..\x/C:\x", ".._x/C__x"),
            ("console.txt", "console.txt"),
            ("end.", "end._"),
            ("a\nb", "a_b"),
        ] {
            assert_eq!(windows.fit(&path(name)), path(fitted));
            assert_eq!(windows.fit(&path(fitted)), path(fitted));
            assert_eq!(DiskRules::default().fit(&path(name)), path(name));
        }
    }

    #[test]
    fn names_stay_within_255_bytes_and_apart() {
        let rules = DiskRules::default();
        let long = |end: &str| path(&format!("a/{}{end}", "é".repeat(130)));
        let (one, other) = (rules.fit(&long("1")), rules.fit(&long("2")));
        assert_ne!(one, other);
        let whole = path(&"x".repeat(255));
        assert_eq!(rules.fit(&whole), whole);
        let jpg = path(&format!("{}.jpg", "é".repeat(125)));
        for path in [
            one,
            placeholder_of(&whole),
            labelled(&whole, "ann, 12 Dec"),
            labelled(&jpg, "ann, 12 Dec"),
        ] {
            assert!(path.file_name().len() <= NAME_BYTES_MAX, "{path}");
            assert!(core::str::from_utf8(path.as_bytes()).is_ok(), "{path}");
        }
        assert!(labelled(&jpg, "ann").as_bytes().ends_with(b" (ann).jpg"));
    }

    #[test]
    fn further_versions_and_placeholders_are_recognized() {
        let photo = path("2026/a.jpg");
        let label = label(Some("ann/"), 1_765_540_800_000);
        assert_eq!(label, "ann, 12 Dec");
        let other = labelled(&photo, &label);
        assert_eq!(other, path("2026/a (ann, 12 Dec).jpg"));
        assert_eq!(unlabelled(&other), Some(photo.clone()));
        assert_eq!(unlabelled(&photo), None);
        assert_eq!(labelled(&path(".profile"), "2"), path(".profile (2)"));
        let placeholder = placeholder_of(&photo);
        assert_eq!(placeholder, path("2026/a.jpg.meshwork"));
        assert_eq!(without_placeholder(&placeholder), Some(photo.clone()));
        assert_eq!(without_placeholder(&photo), None);
        assert_eq!(without_placeholder(&path("a/.meshwork")), None);
    }

    #[test]
    fn days_are_those_of_the_calendar() {
        for (ms, day) in [
            (0, (1, "Jan")),
            (-1, (31, "Dec")),
            (951_782_399_000, (28, "Feb")),
            (951_782_400_000, (29, "Feb")),
            (1_797_541_445_000, (17, "Dec")),
        ] {
            assert_eq!(day_of(ms), day);
        }
        assert_eq!(label(None, i64::MIN).split(' ').next(), Some("other,"));
    }
}
