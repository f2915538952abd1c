//! The description of a route, as the table of routes contains it.
//!
//! Only tests contain this module, because only they write `openapi.json`.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// The description of a route.
#[derive(Default)]
pub(super) struct About {
    /// The doc comment of the entry: a summary, and the text after it.
    pub(super) docs: &'static str,
    pub(super) query: Option<SchemaOf>,
    pub(super) left_out: &'static [&'static str],
    pub(super) word: Option<(&'static [&'static str], &'static str)>,
    pub(super) last_event_id: Option<&'static str>,
    pub(super) has_session: bool,
    pub(super) body: Option<Message>,
    pub(super) is_body_optional: bool,
    pub(super) answers: Vec<(u16, Message)>,
    pub(super) failures: &'static [u16],
}

/// The content of a body or an answer.
pub(super) struct Message {
    pub(super) text: &'static str,
    /// The types of the JSON, if it is in JSON: usually one.
    pub(super) json: Vec<SchemaOf>,
    /// The media type, if it is not in JSON, and its schema.
    pub(super) other: Option<(&'static str, Value)>,
}

/// Returns the schema of a type.
pub(super) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

impl About {
    /// Adds the fields of a type as parameters in the query.
    pub(super) fn query<T: JsonSchema>(self) -> Self {
        let query = Some(T::json_schema as SchemaOf);
        Self { query, ..self }
    }

    /// Leaves out fields of the query that have no effect on this route.
    pub(super) fn without(self, left_out: &'static [&'static str]) -> Self {
        Self { left_out, ..self }
    }

    /// Describes the parameter `{word}` at the end of the path.
    pub(super) fn word(self, words: &'static [&'static str], text: &'static str) -> Self {
        let word = Some((words, text));
        Self { word, ..self }
    }

    /// Adds the header `Last-Event-ID`.
    pub(super) fn last_event_id(self, text: &'static str) -> Self {
        let last_event_id = Some(text);
        Self {
            last_event_id,
            ..self
        }
    }

    /// Adds the header `Meshwork-Session`.
    pub(super) fn session(self) -> Self {
        Self {
            has_session: true,
            ..self
        }
    }

    /// Adds a body in JSON.
    pub(super) fn body<T: JsonSchema>(self) -> Self {
        let body = Some(Message::json::<T>(""));
        Self { body, ..self }
    }

    /// Adds a body of any bytes.
    pub(super) fn bytes(self, text: &'static str) -> Self {
        let body = Some(Message::bytes(text));
        Self { body, ..self }
    }

    /// Limits the length of the bytes.
    pub(super) fn at_most(mut self, bytes: usize) -> Self {
        if let Some((_, schema)) = self.body.as_mut().and_then(|body| body.other.as_mut()) {
            schema["maxLength"] = bytes.into();
        }
        self
    }

    /// Allows an empty body.
    pub(super) fn optional(self) -> Self {
        let is_body_optional = true;
        Self {
            is_body_optional,
            ..self
        }
    }

    /// Adds the answer in JSON if the request succeeds.
    pub(super) fn answer<T: JsonSchema>(self, text: &'static str) -> Self {
        self.answers(200, Message::json::<T>(text))
    }

    /// Adds another answer in JSON, with its status.
    pub(super) fn answer_with<T: JsonSchema>(self, status: u16, text: &'static str) -> Self {
        self.answers(status, Message::json::<T>(text))
    }

    /// Adds another type that the last answer can have.
    pub(super) fn or<T: JsonSchema>(mut self) -> Self {
        if let Some((_, answer)) = self.answers.last_mut() {
            answer.json.push(SchemaGenerator::subschema_for::<T>);
        }
        self
    }

    /// Lets the last answer also consist of bytes.
    pub(super) fn or_bytes(mut self) -> Self {
        if let Some((_, answer)) = self.answers.last_mut() {
            answer.other = Message::bytes("").other;
        }
        self
    }

    /// Adds an answer of bytes.
    pub(super) fn answer_bytes(self, text: &'static str) -> Self {
        self.answers(200, Message::bytes(text))
    }

    /// Adds another answer of bytes, with its status.
    pub(super) fn answer_bytes_with(self, status: u16, text: &'static str) -> Self {
        self.answers(status, Message::bytes(text))
    }

    /// Adds an answer without a body, with its status.
    pub(super) fn answer_empty(self, status: u16, text: &'static str) -> Self {
        let answer = Message {
            text,
            json: Vec::new(),
            other: None,
        };
        self.answers(status, answer)
    }

    /// Adds an answer in a text format.
    pub(super) fn answer_text(self, text: &'static str) -> Self {
        self.answers(200, Message::other(text, "text/plain", json!({})))
    }

    /// Adds a stream of server-sent events as the answer.
    pub(super) fn events(self, text: &'static str) -> Self {
        self.answers(200, Message::other(text, "text/event-stream", json!({})))
    }

    /// Adds the statuses of failures that are special to the route.
    pub(super) fn fails(self, failures: &'static [u16]) -> Self {
        Self { failures, ..self }
    }

    fn answers(mut self, status: u16, answer: Message) -> Self {
        self.answers.push((status, answer));
        self
    }
}

impl Message {
    pub(super) fn json<T: JsonSchema>(text: &'static str) -> Self {
        let schema: SchemaOf = SchemaGenerator::subschema_for::<T>;
        Self {
            text,
            json: vec![schema],
            other: None,
        }
    }

    fn bytes(text: &'static str) -> Self {
        let format = json!({"format": "binary"});
        Self::other(text, "application/octet-stream", format)
    }

    fn other(text: &'static str, kind: &'static str, mut schema: Value) -> Self {
        schema["type"] = "string".into();
        Self {
            text,
            json: Vec::new(),
            other: Some((kind, schema)),
        }
    }

    /// Returns the JSON of the description.
    pub(super) fn described(&self, schemas: &mut SchemaGenerator) -> Value {
        let mut content = Map::new();
        let mut json: Vec<Schema> = self.json.iter().map(|schema| schema(schemas)).collect();
        match json.len() {
            0 => {}
            1 => drop(content.insert(JSON.into(), json!({"schema": json.remove(0)}))),
            _ => drop(content.insert(JSON.into(), json!({"schema": {"oneOf": json}}))),
        }
        if let Some((kind, schema)) = &self.other {
            content.insert((*kind).into(), json!({"schema": schema}));
        }
        match self.text {
            "" => json!({"content": content}),
            text => json!({"description": text, "content": content}),
        }
    }
}

const JSON: &str = "application/json";
