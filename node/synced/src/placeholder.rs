//! The texts of placeholders, which stand for files whose content is on other machines.

use data_encoding::HEXLOWER;
use meshwork_folder::Content;

/// The longest text that is read.
pub(super) const PLACEHOLDER_BYTES_MAX: u64 = 1 << 10;

/// The first line of each text.
const MARK: &str = "meshwork placeholder 1";

/// Returns the text for a file with this content.
pub(super) fn text_of(content: &Content) -> String {
    let hash = HEXLOWER.encode(&content.hash);
    let bytes = content.bytes;
    format!(
        "{MARK}\n{hash} {bytes}\n\nThe content of this file is on other machines. To get it, run\n\
         meshwork folder fetch FILE\nor remove the ending .meshwork from its name.\n"
    )
}

/// Returns the content for which a text stands, or `None` if it is no placeholder.
pub(super) fn content_of(text: &[u8]) -> Option<Content> {
    let text = str::from_utf8(text).ok()?;
    let mut lines = text.lines();
    if lines.next()? != MARK {
        return None;
    }
    let (hash, bytes) = lines.next()?.split_once(' ')?;
    Some(Content {
        hash: HEXLOWER.decode(hash.as_bytes()).ok()?.try_into().ok()?,
        bytes: bytes.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_names_its_content() {
        let content = Content {
            hash: [171; 32],
            bytes: u64::MAX,
        };
        let text = text_of(&content);
        assert!(text.len() as u64 <= PLACEHOLDER_BYTES_MAX);
        assert_eq!(content_of(text.as_bytes()), Some(content));
        assert_eq!(
            content_of(text.replace('\n', "\r\n").as_bytes()),
            Some(content)
        );
        for wrong in [
            "",
            "meshwork placeholder 1",
            "meshwork placeholder 1\nab 1",
            "x",
        ] {
            assert_eq!(content_of(wrong.as_bytes()), None);
        }
    }

    #[test]
    fn the_bytes_change_only_with_their_number() {
        let text = text_of(&Content {
            hash: [171; 32],
            bytes: 7,
        });
        let number = text.split_whitespace().nth(2).unwrap();
        meshwork_test_formats::Sample::new("placeholders", number)
            .text("placeholder", &text)
            .check();
    }
}
