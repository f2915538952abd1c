//! Refuses the header fields that would change the meaning of a request, and that no handler reads.

use axum::http::{Request, header};

use super::DoorFailure;

/// Checks a request for the route with this path.
pub(super) fn check<B>(route: &str, request: &Request<B>) -> Result<(), DoorFailure> {
    let headers = request.headers();
    if request.method().is_safe() {
        return Ok(());
    }

    let mut encodings = headers.get_all(header::CONTENT_ENCODING).iter();
    if encodings.any(|it| !it.is_empty() && it != "identity") {
        let message = "the node decodes no Content-Encoding: send the body uncompressed, or omit the header to store the compressed bytes";
        return Err(DoorFailure::bad("bad_header", message));
    }

    if headers.contains_key(header::CONTENT_RANGE) {
        let message = "the node writes no part with Content-Range: send the whole value, or continue the upload of a file with `upload` and `from`";
        return Err(DoorFailure::bad("bad_header", message));
    }

    let is_conditional = [header::IF_MATCH, header::IF_NONE_MATCH]
        .iter()
        .any(|it| headers.contains_key(it));
    let has_no_tags = ["/v1/keys", "/v1/docs", "/v1/strong"]
        .iter()
        .any(|it| route.starts_with(it));
    if is_conditional && has_no_tags {
        let message = "If-Match and If-None-Match apply only to files: for a conditional write, use a strong key with `expect`";
        return Err(DoorFailure::bad("bad_header", message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_refused_rather_than_made_without_its_condition_or_encoding() {
        for (method, route, name, value, is_refused) in [
            ("PUT", "/v1/keys/{key}", "If-None-Match", "*", true),
            ("DELETE", "/v1/keys/{key}", "If-Match", "\"1\"", true),
            (
                "PUT",
                "/v1/files/{key}",
                "Content-Range",
                "bytes 3-5/6",
                true,
            ),
            ("GET", "/v1/keys/{key}", "If-None-Match", "\"1\"", false),
            ("PUT", "/v1/files/{key}", "If-None-Match", "*", false),
            ("POST", "/v1/queues/lines", "Content-Encoding", "gzip", true),
            (
                "PUT",
                "/v1/keys/{key}",
                "Content-Encoding",
                "identity",
                false,
            ),
        ] {
            let request = Request::builder().method(method).header(name, value);
            let checked = check(route, &request.body(()).unwrap());
            assert_eq!(checked.is_err(), is_refused, "{method} {route} {name}");
        }
    }
}
