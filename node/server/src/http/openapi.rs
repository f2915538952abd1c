//! Writes `openapi.json` from the table of routes, and from the Rust types of parameters, bodies
//! and answers with their rustdoc.
//!
//! Only tests contain this module and the schemas of the types. One test compares the file, and
//! writes it anew with `MESHWORK_WRITE_DOCUMENTS=1`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use axum::http::Method;
use meshwork_crdt::{Dot, Kind, ReplicaId};
use schemars::generate::{Contract, SchemaGenerator, SchemaSettings};
use schemars::{JsonSchema, Schema};
use serde::Serialize;
use serde_json::ser::PrettyFormatter;
use serde_json::{Map, Value, json};

use super::about::{About, Message};
use super::once::{ONLY_READ, concerns_node, holds_stream};
use super::ops::Text;
use super::routes::{self, ApiRoute};
use super::tally::RouteClass;
use crate::answers::failures::FailureAnswer;
use crate::forms::{ElementForm, KindForm, LifetimeForm, MAY_BE_NULL, ReplicaForm};

/// Parameters that several routes have. A field of a query type without rustdoc of its own is
/// described here.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only the schema is used")]
struct SharedParameters {
    /// The namespace: 1 to 64 letters, digits, dots, underscores and hyphens.
    #[schemars(regex(pattern = "^[A-Za-z0-9._-]{1,64}$"))]
    namespace: String,
    /// 1 to 1,024 bytes, percent-encoded. May contain `/`.
    name: String,
    /// The name of the queue, without slashes. Tokens name it `queues/<name>`.
    queue: String,
    /// The number of the job.
    job: u64,
    /// The name of the saga. Tokens name it `sagas/<name>`.
    saga: String,
    /// The id of the run.
    run: String,
    /// The id of the token.
    id: String,
    /// The consistency level: the replicas that must take part. `any` is one replica, or this node
    /// alone if none is reachable, so that requests work without a network. The default `auto` is
    /// a quorum on a server, which answers alone after half a second, and `any` elsewhere. 503
    /// `not_here`: at these levels, this node has nothing to return or to remove, and reaches too few
    /// replicas to know whether the key exists. From `one` upwards, a request waits for replicas
    /// for up to `timeout_ms`.
    #[schemars(extend("enum" = ["auto", "any", "local", "one", "quorum", "all"], "default" = "auto"))]
    level: String,
    /// The time limit of the request. The default counts only the silence of replicas.
    #[schemars(range(max = 60_000), extend("default" = 5_000))]
    timeout_ms: u64,
    /// The lifetime of the key, from 1000 ms to 100 years, or `never`. By default that of the
    /// namespace. After the deadline, reads and listings hide the key; the clocks of nodes may
    /// differ by a minute. A few minutes later, the key is deleted on all nodes. Each write sets
    /// the deadline anew, and removes it if neither the write nor the namespace has a lifetime. Of
    /// concurrent writes, the latest deadline counts, and the key stays if one of them has none.
    /// `keep` leaves the deadline as it is. If a write without this parameter removes a deadline,
    /// its answer has the header `Meshwork-Lifetime: ended`.
    /// 409 `never_expires`: keys of strong namespaces do not expire.
    expires_ms: LifetimeForm,
    /// A lease that was begun on this node. The change is made only while the lease lasts, and a
    /// key that it writes is deleted when the lease ends.
    #[schemars(regex(pattern = "^[0-9a-f]{1,16}$"))]
    lease: String,
    /// Identifies this change, so that a repeated request does not make it again. For a day, any
    /// node returns the first answer to a request with the same key, address and body, with
    /// `Idempotent-Replayed: true`. `timeout_ms`, `level` and `token` may differ. 422
    /// `idempotency_key_reused`: the key was used for another request. 503 `record_unreachable`:
    /// nothing was done, because another node may have made the change and is not reachable. 409
    /// `outcome_unknown`: a node began the change and recorded no answer.
    #[schemars(title = "Idempotency-Key", length(min = 1, max = 255))]
    idempotency_key: String,
    /// With an `Idempotency-Key`: `node` if the client sends every retry to this node. The node
    /// then needs no other one to know whether the change was made.
    #[schemars(title = "Meshwork-Once", extend("enum" = ["mesh", "node"]))]
    once: String,
    /// `new`, or the value of this header in the latest answer from any node. The answer then shows
    /// everything that the session has read and written.
    #[schemars(title = "Meshwork-Session", length(max = 4_000))]
    session: String,
    /// `text` returns integers beyond 2^53 as strings, because JavaScript would round them.
    #[schemars(title = "Meshwork-Numbers", extend("enum" = ["text"]))]
    numbers: String,
}

/// The form of a value that JSON contains as its text.
trait InText {
    type Form: JsonSchema;
}

impl InText for Dot {
    type Form = ElementForm;
}

impl InText for Kind {
    type Form = KindForm;
}

impl InText for ReplicaId {
    type Form = ReplicaForm;
}

impl<T: InText> JsonSchema for Text<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        T::Form::schema_name()
    }

    fn json_schema(schemas: &mut SchemaGenerator) -> Schema {
        schemas.subschema_for::<T::Form>()
    }
}

/// Returns the contents of `openapi.json`.
fn description() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for route in routes::all() {
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        path[route.method.as_str().to_lowercase()] = schemas.operation(route);
    }
    let failure = Message::json::<FailureAnswer>(
        "The request failed. `code` is for programs, `message` for people.",
    );
    let failure = failure.described(&mut schemas.answers);
    let mut description = json!({
        "openapi": "3.1.0",
        "info": {"title": TITLE, "version": "1", "summary": SUMMARY, "description": ABOUT},
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "responses": {"Failure": failure},
            "parameters": std::mem::take(&mut schemas.parameters),
            "schemas": schemas.all(),
        },
    });
    polish(&mut description);
    description
}

/// Client generators name their packages by the title.
const TITLE: &str = "Meshwork HTTP door";
const SUMMARY: &str = "A peer-to-peer CRDT data mesh, for programs on the same machine as a node.";
const ABOUT: &str = include_str!("openapi.txt");

/// The schemas and shared parameters that the described routes use.
struct Schemas {
    requests: SchemaGenerator,
    answers: SchemaGenerator,
    /// The fields of [`SharedParameters`].
    shared: Value,
    parameters: Map<String, Value>,
}

impl Schemas {
    fn new() -> Self {
        let generator = |contract| {
            let settings = SchemaSettings::draft2020_12().with(|settings| {
                settings.definitions_path = "/components/schemas".into();
                settings.contract = contract;
            });
            settings.into_generator()
        };
        let mut requests = generator(Contract::Deserialize);
        Self {
            shared: SharedParameters::json_schema(&mut requests).to_value()["properties"].take(),
            requests,
            answers: generator(Contract::Serialize),
            parameters: Map::new(),
        }
    }

    /// Returns all schemas by their names. A type that requests and answers share has one schema.
    fn all(mut self) -> Map<String, Value> {
        let mut all = self.requests.take_definitions(false);
        for (name, mut schema) in self.answers.take_definitions(false) {
            absent_instead_of_null(&mut schema);
            let other = all.insert(name.clone(), schema.clone());
            assert!(
                other.is_none_or(|other| other == schema),
                "{name} is not the same in requests and answers: rename one of the types"
            );
        }
        all
    }

    fn operation(&mut self, route: &ApiRoute) -> Value {
        let about = (route.about)();
        let docs = paragraphs(about.docs);
        let (summary, text) = docs.split_once("\n\n").unwrap_or((&docs, ""));
        let mut operation = json!({"summary": summary});
        if !text.is_empty() {
            operation["description"] = text.into();
        }
        if !route.has_token() {
            operation["security"] = json!([]);
        }
        let parameters = self.parameters(route, &about);
        if !parameters.is_empty() {
            operation["parameters"] = parameters.into();
        }
        if let Some(body) = &about.body {
            let mut body = body.described(&mut self.requests);
            if !about.is_body_optional {
                body["required"] = true.into();
            }
            operation["requestBody"] = body;
        }
        assert!(
            !about.answers.is_empty(),
            "describe the answer of {} {}",
            route.method,
            route.path
        );
        let mut responses = Map::new();
        for status in failures(route, &about) {
            let failure = json!({"$ref": "#/components/responses/Failure"});
            responses.insert(status.to_string(), failure);
        }
        for (status, answer) in &about.answers {
            responses.insert(status.to_string(), answer.described(&mut self.answers));
        }
        operation["responses"] = responses.into();
        operation
    }

    fn parameters(&mut self, route: &ApiRoute, about: &About) -> Vec<Value> {
        let mut parameters = Vec::new();
        let in_path = route.path.split('{').skip(1);
        for name in in_path.filter_map(|part| part.split('}').next()) {
            parameters.push(match about.word.filter(|_| name == "word") {
                Some((words, text)) => {
                    let schema = json!({"type": "string", "enum": words, "description": text});
                    parameter(name, "path", schema)
                }
                None => self.shared(name, "path"),
            });
        }
        if let Some(query) = about.query {
            let query = query(&mut self.requests).to_value();
            let required = names(&query["required"]);
            let fields = query["properties"].as_object().expect("a query has fields");
            let fields = fields
                .iter()
                .filter(|(name, _)| !about.left_out.contains(&name.as_str()));
            parameters.extend(fields.map(|(name, schema)| {
                if schema.get("description").is_none() {
                    return self.shared(name, "query");
                }
                let mut field = parameter(name, "query", schema.clone());
                if required.contains(name) {
                    field["required"] = true.into();
                }
                field
            }));
        }
        if let Some(text) = about.last_event_id {
            let schema = json!({"type": "string", "description": text});
            parameters.push(parameter("Last-Event-ID", "header", schema));
        }
        let is_once = route.is_change() && !holds_stream(route.path);
        let headers = [
            ("idempotency_key", is_once),
            ("once", is_once && !concerns_node(route.path)),
            ("session", about.has_session),
            (
                "numbers",
                about
                    .answers
                    .iter()
                    .any(|(_, answer)| !answer.json.is_empty()),
            ),
        ];
        let headers = headers.into_iter().filter(|(_, has)| *has);
        parameters.extend(headers.map(|(name, _)| self.shared(name, "header")));
        parameters
    }

    /// Returns a reference to a parameter that several routes have.
    fn shared(&mut self, name: &str, place: &str) -> Value {
        let schema = self.shared.get(name);
        let schema = schema.unwrap_or_else(|| panic!("describe the parameter {name} by rustdoc"));
        let described = parameter(name, place, schema.clone());
        self.parameters.insert(name.into(), described);
        json!({"$ref": format!("#/components/parameters/{name}")})
    }
}

fn parameter(name: &str, place: &str, mut schema: Value) -> Value {
    without_null(&mut schema);
    let fields = schema.as_object_mut().expect("a parameter has a type");
    let description = fields.remove("description");
    let title = fields.remove("title");
    let name = title.unwrap_or_else(|| name.into());
    let mut parameter =
        json!({"name": name, "in": place, "description": description, "schema": schema});
    if place == "path" {
        parameter["required"] = true.into();
    }
    parameter
}

/// Returns the statuses of failures. Most of them follow from the checks that a request passes.
fn failures(route: &ApiRoute, about: &About) -> BTreeSet<u16> {
    let mut statuses: BTreeSet<u16> = about.failures.iter().copied().collect();
    statuses.extend([403, 431]);
    if route.has_token() {
        statuses.extend([401, 500, 503]);
    }
    if route.has_token() && route.class != RouteClass::Metrics {
        statuses.insert(429);
    }
    if about.body.is_some() {
        statuses.extend([400, 408, 413]);
    }
    if about.query.is_some() || about.last_event_id.is_some() || route.path.contains('{') {
        statuses.insert(400);
    }
    if route.is_change() && !holds_stream(route.path) {
        statuses.extend([400, 409, 422]);
    }
    statuses
}

impl ApiRoute {
    /// Whether an `Idempotency-Key` has an effect.
    fn is_change(&self) -> bool {
        self.method != Method::GET && !ONLY_READ.contains(&self.path)
    }

    fn has_token(&self) -> bool {
        !matches!(self.class, RouteClass::Health | RouteClass::Ready)
    }
}

fn names(list: &Value) -> BTreeSet<String> {
    let names = list.as_array().into_iter().flatten();
    names
        .filter_map(|name| Some(name.as_str()?.to_owned()))
        .collect()
}

/// Brings derived schemas into the form of the description: no line breaks of rustdoc, and no default
/// that says nothing.
fn polish(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(polish),
        Value::Object(fields) => {
            fields.values_mut().for_each(polish);
            join_choices(fields);
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = paragraphs(text);
            }
            // `openapi-python-client` does not know the short form of a schema without conditions.
            for (name, field) in fields.iter_mut() {
                match (name.as_str(), field) {
                    ("items" | "schema", schema) => spell_out(schema),
                    ("properties", Value::Object(all)) => all.values_mut().for_each(spell_out),
                    _ => {}
                }
            }
            let nothing = [Value::Null, json!([]), json!({})];
            let says_nothing = |default: &Value| nothing.contains(default);
            if fields.get("default").is_some_and(says_nothing) {
                fields.remove("default");
            }
            fields.remove(MAY_BE_NULL);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Replaces the schema `true`, which allows any value, by the equal `{}`.
fn spell_out(schema: &mut Value) {
    if *schema == Value::Bool(true) {
        *schema = json!({});
    }
}

/// Returns the text of rustdoc without line breaks within paragraphs, and in the terms of JSON.
fn paragraphs(text: &str) -> String {
    let text = text.replace("`None`", "`null`").replace("`Self::", "`");
    let text = text.replace("[`", "`").replace("`]", "`");
    // Each line of a doc comment begins with a space.
    let text = text.replace("\n ", "\n");
    let paragraphs = text.trim().split("\n\n");
    let paragraphs: Vec<String> = paragraphs.map(|it| it.replace('\n', " ")).collect();
    paragraphs.join("\n\n")
}

/// Writes the described variants of an enum as a list of words, with one description for all.
fn join_choices(fields: &mut Map<String, Value>) {
    let variants = fields.get("oneOf").and_then(Value::as_array);
    let words = variants.into_iter().flatten().map(|variant| {
        let word = variant["const"].as_str()?.to_owned();
        let text = variant["description"].as_str()?;
        let (first, rest) = text.split_at(1);
        Some((
            word.clone(),
            format!("`{word}`: {}{rest}", first.to_lowercase()),
        ))
    });
    let Some((words, mut texts)) = words.collect::<Option<(Vec<_>, Vec<_>)>>() else {
        return;
    };
    if !words.is_empty() {
        let whole = fields.get("description").and_then(Value::as_str);
        texts.insert(0, whole.unwrap_or_default().to_owned());
        fields.remove("oneOf");
        fields.insert("type".into(), "string".into());
        fields.insert("enum".into(), words.into());
        fields.insert("description".into(), texts.join(" ").trim().into());
    }
}

/// Describes optional fields of an answer: they are absent and never `null`, unless they are marked.
fn absent_instead_of_null(schema: &mut Value) {
    let required = names(&schema["required"]);
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (name, field) in fields.into_iter().flatten() {
        if !required.contains(name) && field.get(MAY_BE_NULL).is_none() {
            without_null(field);
            if let Some(Value::String(text)) = field.get_mut("description") {
                *text = text.replace("`None`", "Absent");
            }
        }
    }
}

/// Removes `null` from the types of a schema.
fn without_null(schema: &mut Value) {
    if let Some(types) = schema.get_mut("type").filter(|types| types.is_array()) {
        let left = names(types).into_iter().filter(|kind| kind != "null");
        let left: Vec<String> = left.collect();
        *types = match left.as_slice() {
            [only] => only.as_str().into(),
            _ => left.into(),
        };
    }
    if let Some(values) = schema.get_mut("enum").and_then(Value::as_array_mut) {
        values.retain(|value| !value.is_null());
    }
    let forms = schema.get_mut("anyOf").and_then(Value::as_array_mut);
    if let Some(forms) = forms {
        forms.retain(|form| form["type"] != "null");
        if forms.len() == 1 {
            let only = forms.remove(0);
            let fields = schema.as_object_mut().expect("it has `anyOf`");
            fields.remove("anyOf");
            for (name, value) in only.as_object().into_iter().flatten() {
                fields.entry(name).or_insert_with(|| value.clone());
            }
        }
    }
}

#[test]
fn the_file_describes_the_routes() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/openapi.json");
    let described = description();
    if std::env::var_os("MESHWORK_WRITE_DOCUMENTS").is_some() {
        let mut text = Vec::new();
        let format = PrettyFormatter::with_indent(b" ");
        let mut writer = serde_json::Serializer::with_formatter(&mut text, format);
        described.serialize(&mut writer).unwrap();
        text.push(b'\n');
        std::fs::write(path, text).unwrap();
    }
    let written: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let parts = [
        "/info",
        "/paths",
        "/components/schemas",
        "/components/parameters",
    ];
    for part in parts {
        let (described, written) = (described.pointer(part), written.pointer(part));
        let fields = |value: Option<&Value>| value.and_then(Value::as_object).cloned().unwrap();
        let (described, written) = (fields(described), fields(written));
        let names: BTreeSet<&String> = described.keys().chain(written.keys()).collect();
        let differ = names
            .into_iter()
            .filter(|name| described.get(*name) != written.get(*name));
        let differ: Vec<&String> = differ.collect();
        assert!(
            differ.is_empty(),
            "openapi.json differs in {part}: {differ:?}; MESHWORK_WRITE_DOCUMENTS=1 writes it anew"
        );
    }
    assert_eq!(described, written);
}

/// Client generators produce invalid code for a constant that is true or false.
#[test]
fn the_description_has_no_constant_switches() {
    for constant in ["\"const\": true", "\"const\": false"] {
        assert!(
            !super::node::OPENAPI.contains(constant),
            "use `bool` instead"
        );
    }
}
