//! `PROPPATCH`: changes the time, the executable bit, and the properties that only clients
//! understand.

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use meshwork_base::wall_clock;
use meshwork_node::FileError;
use meshwork_node::internals::files::FileRule;
use meshwork_store::file_value::{FileProperty, FileValue};

use super::client::{DavClient, DavTarget};
use super::locks::DavChange;
use super::place::DavPlace;
use super::properties::{APACHE, PropertyName, write_properties};
use super::xml::{self, DAV, DECLARATION, MULTISTATUS, MULTISTATUS_END, bad, parse};
use super::{DavResult, short_body, text_of};
use crate::failure::DoorFailure;
use crate::http::conditions::rule;

/// A change of one property.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PropertyChange {
    name: PropertyName,
    /// The new value as XML, or `None` to remove the property.
    value: Option<String>,
}

/// The namespace of the properties that Windows sets.
const MICROSOFT: &str = "urn:schemas-microsoft-com:";
/// Maximum length of the properties of a file that only clients understand. Each replica of the key
/// stores them.
const PROPERTIES_BYTES_MAX: usize = 16 << 10;

pub(super) async fn patch(
    client: &DavClient,
    place: &DavPlace,
    headers: &HeaderMap,
    body: Body,
) -> DavResult {
    let body = text_of(short_body(body, xml::BODY_BYTES_MAX).await?)?;
    let changes = PropertyChange::all_in(&body)?;
    let shown = client.shown_locks(place, headers).await?;
    let (key, before) = match client.find(place).await? {
        DavTarget::File(file) => {
            client.check_write(place)?;
            (place.key(), file)
        }
        DavTarget::Folder => {
            client.check_write_below(place)?;
            client.create_marker(place).await?;
            let marker = client.entry(place.marker()?).read().await?;
            let marker = marker.ok_or_else(DoorFailure::not_found)?;
            (place.marker(), marker.into_latest())
        }
        DavTarget::Missing | DavTarget::Value => return Err(DoorFailure::not_found().into()),
    };
    client.check_locks(place, DavChange::Content, &shown)?;
    if !rule(headers).allows(Some(&before)) {
        return Err(FileError::Changed.into());
    }
    let mut after = before.clone();
    let statuses: Vec<StatusCode> = changes
        .iter()
        .map(|change| change.make(&mut after))
        .collect();
    let is_done = statuses.iter().all(StatusCode::is_success);
    let is_changed = is_done && after != before;
    if is_changed && place.is_of_desktop() {
        client
            .door
            .webdav
            .desktop
            .write(place, after, client.door.user());
    } else if is_changed {
        let entry = client.entry(key?);
        entry.check_source(&before).await?;
        let (rule, version) = (
            FileRule::OneOf(vec![before.root]).over([before.root]),
            entry.copy_of(&after),
        );
        entry.write(version, rule).await?;
    }
    let mut text = format!("{DECLARATION}{MULTISTATUS}<D:response><D:href>");
    text.push_str(&place.href());
    text.push_str("</D:href>");
    for (change, status) in changes.iter().zip(statuses) {
        let status = match is_done || !status.is_success() {
            true => status,
            // Either all changes are made, or none.
            false => StatusCode::FAILED_DEPENDENCY,
        };
        let mut name = String::new();
        change.name.write("", &mut name);
        write_properties(&name, status, &mut text);
    }
    text.push_str("</D:response>\n");
    text.push_str(MULTISTATUS_END);
    Ok(xml::answer(StatusCode::MULTI_STATUS, text))
}

impl PropertyChange {
    /// Returns the changes in a body, in their order.
    fn all_in(body: &str) -> Result<Vec<Self>, DoorFailure> {
        let document = parse(body)?;
        let root = document.root_element();
        if !PropertyName::of(root).is(DAV, "propertyupdate") {
            return Err(bad("it must be a propertyupdate element"));
        }
        let mut changes = Vec::new();
        for (word, update) in xml::dav_children(root) {
            let props = xml::dav_children(update).filter(|(name, _)| *name == "prop");
            let properties = props.flat_map(|(_, prop)| prop.children());
            for property in properties.filter(roxmltree::Node::is_element) {
                let value = match word {
                    "set" => Some(xml::content_of(property, PROPERTIES_BYTES_MAX)?),
                    "remove" => None,
                    _ => continue,
                };
                let name = PropertyName::of(property);
                changes.push(Self { name, value });
            }
        }
        match changes.is_empty() {
            true => Err(bad("it changes nothing")),
            false => Ok(changes),
        }
    }

    /// Changes a file, and returns the status of this change.
    fn make(&self, file: &mut FileValue) -> StatusCode {
        let PropertyName { namespace, name } = &self.name;
        let value = self.value.as_deref();
        let time = match (namespace.as_str(), name.as_str()) {
            // Clients for ownCloud, such as rclone, set seconds.
            (DAV, "lastmodified") => {
                let seconds = value.and_then(|value| value.trim().parse::<i64>().ok());
                return set_time(file, seconds.and_then(|it| it.checked_mul(1_000)));
            }
            (DAV, "getlastmodified") => return set_time(file, value.and_then(ms_of_date)),
            (DAV, _) => return StatusCode::FORBIDDEN,
            (APACHE, "executable") => {
                file.executable = value == Some("T");
                return StatusCode::OK;
            }
            (MICROSOFT, "Win32LastModifiedTime") => value.and_then(ms_of_date),
            _ => None,
        };
        // Windows also reads this property back.
        file.modified_ms = time.unwrap_or(file.modified_ms);
        let is_other = |it: &FileProperty| it.namespace != *namespace || it.name != *name;
        file.properties.retain(is_other);
        file.properties.extend(value.map(|value| FileProperty {
            namespace: namespace.clone(),
            name: name.clone(),
            value: value.to_owned(),
        }));
        let lengths = file.properties.iter();
        let lengths = lengths.map(|it| it.namespace.len() + it.name.len() + it.value.len());
        match lengths.sum::<usize>() <= PROPERTIES_BYTES_MAX {
            true => StatusCode::OK,
            false => StatusCode::INSUFFICIENT_STORAGE,
        }
    }
}

fn set_time(file: &mut FileValue, ms: Option<i64>) -> StatusCode {
    match ms {
        Some(ms) => {
            file.modified_ms = ms;
            StatusCode::OK
        }
        None => StatusCode::CONFLICT,
    }
}

/// Parses a date such as `Wed, 24 Dec 2025 00:00:00 GMT`.
fn ms_of_date(date: &str) -> Option<i64> {
    let date = httpdate::parse_http_date(date.trim());
    date.ok().map(wall_clock::ms_of)
}

#[cfg(test)]
mod tests {
    use super::super::desktop::desktop_file;
    use super::*;

    fn changes(content: &str) -> Vec<PropertyChange> {
        let body = format!(
            "<propertyupdate xmlns='DAV:' xmlns:m='{MICROSOFT}' xmlns:a='{APACHE}'>{content}</propertyupdate>"
        );
        PropertyChange::all_in(&body).unwrap()
    }

    fn made(file: &mut FileValue, content: &str) -> Vec<u16> {
        let changes = changes(content);
        let statuses = changes.iter().map(|change| change.make(file).as_u16());
        statuses.collect()
    }

    #[test]
    fn times_and_the_executable_bit_are_those_of_the_file() {
        let mut file = desktop_file(Vec::new());
        let date = "Sun, 06 Nov 1994 08:49:37 GMT";
        for (content, ms) in [
            ("<lastmodified>1000</lastmodified>".to_owned(), 1_000_000),
            (
                format!("<getlastmodified>{date}</getlastmodified>"),
                784_111_777_000,
            ),
            ("<lastmodified>5</lastmodified>".to_owned(), 5_000),
            (
                format!("<m:Win32LastModifiedTime>{date}</m:Win32LastModifiedTime>"),
                784_111_777_000,
            ),
        ] {
            let content = format!("<set><prop>{content}</prop></set>");
            assert_eq!(made(&mut file, &content), [200], "{content}");
            assert_eq!(file.modified_ms, ms, "{content}");
        }
        assert_eq!(file.properties.len(), 1, "Windows reads its property back");
        made(
            &mut file,
            "<set><prop><a:executable>T</a:executable></prop></set>",
        );
        assert!(file.executable);
        let protected =
            "<set><prop><getetag>1</getetag><lastmodified>x</lastmodified></prop></set>";
        assert_eq!(made(&mut file, protected), [403, 409]);
    }

    #[test]
    fn changes_are_made_in_their_order() {
        let mut file = desktop_file(Vec::new());
        let set = |value: &str| format!("<set><prop><m:a>{value}</m:a></prop></set>");
        let remove = "<remove><prop><m:a/></prop></remove>";
        made(&mut file, &format!("{remove}{}{}", set("1"), set("2")));
        let values: Vec<&str> = file.properties.iter().map(|it| it.value.as_str()).collect();
        assert_eq!(values, ["2"]);
        assert_eq!(
            made(&mut file, &format!("{}{remove}{remove}", set("1"))),
            [200; 3]
        );
        assert!(file.properties.is_empty());
        let long = set(&"x".repeat(PROPERTIES_BYTES_MAX));
        assert_eq!(made(&mut file, &long), [507]);
    }
}
