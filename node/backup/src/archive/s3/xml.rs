//! The XML answers of S3.

use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};

/// Parses a page of a listing in any XML namespace. Google's differs from Amazon's.
pub(super) fn listing(page: &[u8]) -> Result<ListObjectsV2Response, String> {
    let page = String::from_utf8_lossy(page);
    let root = page.split_once("<ListBucketResult");
    let (_, rest) = root
        .and_then(|(_, root)| root.split_once('>'))
        .ok_or("it sends no listing")?;
    let page =
        format!(r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{rest}"#);
    ListObjectsV2::parse_response(&page).map_err(|error| error.to_string())
}

/// Returns the text of the first element with this name, or an empty text.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    let rest = xml.split_once(&format!("<{name}>")).unwrap_or_default().1;
    rest.split('<').next().unwrap_or_default().trim()
}
