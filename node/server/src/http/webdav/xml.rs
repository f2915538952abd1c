//! XML in requests and answers.

use std::fmt::{Display, Write};

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use roxmltree::{Document, NS_XML_URI, Node, ParsingOptions};

use crate::failure::DoorFailure;

/// The namespace of WebDAV itself. Answers abbreviate it as `D`.
pub(super) const DAV: &str = "DAV:";

/// The beginning of each answer.
pub(super) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n";
/// The beginning and the end of an answer about several files or properties.
pub(super) const MULTISTATUS: &str = "<D:multistatus xmlns:D=\"DAV:\">\n";
pub(super) const MULTISTATUS_END: &str = "</D:multistatus>\n";

const XML: HeaderValue = HeaderValue::from_static("application/xml; charset=utf-8");

/// Maximum length of a body, which has names of properties and some short values.
pub(super) const BODY_BYTES_MAX: usize = 64 << 10;
/// Maximum number of elements and texts in a body.
const NODES_MAX: u32 = 10_000;
/// Maximum depth of elements in the value of a property.
const DEPTH_MAX: usize = 32;

/// Parses a body. Its elements can have no entities, because those could grow without limit.
pub(super) fn parse(body: &str) -> Result<Document<'_>, DoorFailure> {
    let body = body.trim_start_matches('\u{feff}');
    let options = ParsingOptions {
        nodes_limit: NODES_MAX,
        ..ParsingOptions::default()
    };
    if binds_prefix_to_nothing(body) {
        return Err(bad("a prefix has an empty namespace"));
    }
    Document::parse_with_options(body, options).map_err(bad)
}

/// Returns the refusal of a body.
pub(super) fn bad(reason: impl Display) -> DoorFailure {
    let message = format!("the body is not valid for this method: {reason}");
    DoorFailure::bad("bad_xml", message)
}

/// Whether a body has a declaration such as `xmlns:a=""`, which is an error, and which the parser
/// accepts.
fn binds_prefix_to_nothing(body: &str) -> bool {
    body.split("xmlns:").skip(1).any(|declaration| {
        let value = declaration.split_once('=').map(|(_, value)| value);
        let value = value.unwrap_or_default().trim_start();
        value.starts_with("\"\"") || value.starts_with("''")
    })
}

/// Returns the child elements of `node` in the namespace of WebDAV, with their names.
pub(super) fn dav_children<'a, 'input>(
    node: Node<'a, 'input>,
) -> impl Iterator<Item = (&'input str, Node<'a, 'input>)> {
    let elements = node.children().filter(Node::is_element);
    let elements = elements.filter(|child| child.tag_name().namespace() == Some(DAV));
    elements.map(|child| (child.tag_name().name(), child))
}

/// Returns the content of an element as XML that means the same in any other document. It has at
/// most `bytes_max` bytes.
pub(super) fn content_of(node: Node<'_, '_>, bytes_max: usize) -> Result<String, DoorFailure> {
    let mut text = String::new();
    write_content(node, DEPTH_MAX, bytes_max, &mut text)?;
    Ok(text)
}

fn write_content(
    node: Node<'_, '_>,
    depth_left: usize,
    bytes_max: usize,
    text: &mut String,
) -> Result<(), DoorFailure> {
    for child in node.children() {
        if child.is_text() {
            text.push_str(&escaped(child.text().unwrap_or_default()));
        } else if child.is_element() {
            let depth_left = depth_left.checked_sub(1).ok_or_else(|| bad("too deep"))?;
            let name = child.tag_name();
            text.push('<');
            text.push_str(name.name());
            write_attribute("xmlns", name.namespace().unwrap_or_default(), text);
            write_attributes(child, text);
            text.push('>');
            write_content(child, depth_left, bytes_max, text)?;
            write_end(name.name(), text);
        }
        if text.len() > bytes_max {
            return Err(DoorFailure::too_large(
                "the value of a property is too long",
            ));
        }
    }
    Ok(())
}

/// Writes the attributes of an element. Those with a namespace need a prefix.
fn write_attributes(node: Node<'_, '_>, text: &mut String) {
    for (number, attribute) in node.attributes().enumerate() {
        let name = attribute.name();
        match attribute.namespace() {
            None => write_attribute(name, attribute.value(), text),
            Some(NS_XML_URI) => write_attribute(&format!("xml:{name}"), attribute.value(), text),
            Some(namespace) => {
                write_attribute(&format!("xmlns:a{number}"), namespace, text);
                write_attribute(&format!("a{number}:{name}"), attribute.value(), text);
            }
        }
    }
}

pub(super) fn write_attribute(name: &str, value: &str, text: &mut String) {
    let value = escaped(value).replace('"', "&quot;");
    write!(text, " {name}=\"{value}\"").expect("a text takes everything");
}

pub(super) fn write_end(name: &str, text: &mut String) {
    write!(text, "</{name}>").expect("a text takes everything");
}

/// Returns a text as the content of an element. Characters that XML cannot have are replaced.
pub(super) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '\r' => escaped.push_str("&#13;"),
            '\t' | '\n' => escaped.push(letter),
            '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => escaped.push('\u{fffd}'),
            letter => escaped.push(letter),
        }
    }
    escaped
}

/// Returns an answer in XML.
pub(super) fn answer(status: StatusCode, text: String) -> Response {
    (status, [(header::CONTENT_TYPE, XML)], text).into_response()
}

/// Writes the status of a file or of some properties.
pub(super) fn write_status(status: StatusCode, text: &mut String) {
    writeln!(text, "<D:status>HTTP/1.1 {status}</D:status>").expect("a text takes everything");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(body: &str) -> String {
        let document = parse(body).unwrap();
        content_of(document.root_element(), 1_000).unwrap()
    }

    #[test]
    fn a_value_means_the_same_in_another_document() {
        let body = "<a xmlns:b='urn:b' xmlns='urn:a'><b:c b:d='1' e='\"2\"' xml:lang='en'>\u{e4} &lt;&#65536;</b:c><f xmlns=''/></a>";
        let copy = copied(body);
        let again = copied(&format!("<other xmlns='urn:x'>{copy}</other>"));
        assert_eq!(copy, again);
        let document = format!("<x>{copy}</x>");
        let document = parse(&document).unwrap();
        let mut children = document.root_element().children();
        let (c, f) = (children.next().unwrap(), children.next().unwrap());
        assert_eq!(c.tag_name().namespace(), Some("urn:b"));
        assert_eq!(c.attribute(("urn:b", "d")), Some("1"));
        assert_eq!(c.attribute("e"), Some("\"2\""));
        assert_eq!(c.text(), Some("\u{e4} <\u{10000}"));
        assert_eq!(f.tag_name().namespace().unwrap_or_default(), "");
    }

    #[test]
    fn broken_deep_and_growing_bodies_are_refused() {
        let entity = "<!DOCTYPE a [<!ENTITY b 'c'>]><a>&b;</a>";
        for body in ["", "<a>", "<a></b>", "<a xmlns:b=''/>", entity] {
            assert!(parse(body).is_err(), "{body}");
        }
        let deep = format!("{}{}", "<a>".repeat(5_000), "</a>".repeat(5_000));
        let deep = parse(&deep).unwrap();
        assert!(content_of(deep.root_element(), 1 << 20).is_err());
        let long = format!(
            "<a xmlns='{}'>{}</a>",
            "x".repeat(1_000),
            "<b/>".repeat(1_000)
        );
        let long = parse(&long).unwrap();
        assert!(content_of(long.root_element(), 10_000).is_err());
    }

    #[test]
    fn any_text_can_be_shown() {
        assert_eq!(
            escaped("a\0\u{1}<&>\n\r\""),
            "a\u{fffd}\u{fffd}&lt;&amp;&gt;\n&#13;\""
        );
    }
}
