//! The files that are built into the program.

use std::io::Read;

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzEncoder;

/// A file that is compressed once, and that browsers load again only after an upgrade.
pub(super) struct Asset {
    media_type: &'static str,
    plain: Bytes,
    gzip: Bytes,
    /// The entity tag. It is weak, because it stands for both encodings.
    tag: String,
}

impl Asset {
    pub(super) fn new(media_type: &'static str, text: impl Into<Bytes>) -> Self {
        let (plain, mut gzip): (Bytes, _) = (text.into(), Vec::new());
        let read = GzEncoder::new(&*plain, Compression::default()).read_to_end(&mut gzip);
        read.expect("reading from memory does not fail");
        Self {
            media_type,
            tag: format!("W/\"{:.32}\"", blake3::hash(&plain).to_hex()),
            plain,
            gzip: gzip.into(),
        }
    }

    pub(super) fn answer(&self, request: &HeaderMap) -> Response {
        let caching = [
            (header::CACHE_CONTROL, "no-cache"),
            (header::VARY, "accept-encoding"),
            (header::ETAG, &self.tag),
        ];
        let is_own = |tag: &str| tag == self.tag || Some(tag) == self.tag.strip_prefix("W/");
        if listed(request, header::IF_NONE_MATCH).any(|tag| tag == "*" || is_own(tag)) {
            return (StatusCode::NOT_MODIFIED, caching).into_response();
        }
        let accepts_gzip = listed(request, header::ACCEPT_ENCODING).any(|item| {
            let (coding, weight) = item.split_once(';').unwrap_or((item, ""));
            let weight = weight.split_once('=').and_then(|it| it.1.parse().ok());
            coding.trim().eq_ignore_ascii_case("gzip") && weight != Some(0.0_f32)
        });
        let media_type = [(header::CONTENT_TYPE, self.media_type)];
        let encoding = [(header::CONTENT_ENCODING, "gzip")];
        match accepts_gzip {
            true => (caching, media_type, encoding, self.gzip.clone()).into_response(),
            false => (caching, media_type, self.plain.clone()).into_response(),
        }
    }
}

fn listed(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().flat_map(|it| it.to_str());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}
