//! Tests that no request body exhausts the memory of a node.
//!
//! The bodies are derived from `openapi.json`, so a new route or field joins by itself.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use serde_json::{Value as Json, json};

use crate::site::Site;

/// The memory that a node may use while it answers one request after the other.
const PEAK_MIB_MAX: u64 = 512;
/// Just below the limit for a body, for a value, and for the number of values in a body.
const BODY_BYTES: usize = 23 << 20;
const VALUE_BYTES: usize = 15 << 20;
const VALUES: usize = 299_000;
/// A text that is a valid key, but neither a host nor a full path. Long texts begin with it.
const TEXT: &str = "n/x";
/// Stands for the large part in the outline of a body.
const HOLE: &str = "?";

/// The large part of a body.
#[derive(Clone, Debug)]
enum Filling {
    Text,
    /// An array that repeats an item: up to the limit for bytes, or to that for values.
    Longest(Json),
    Fullest(Json),
    /// An object with many fields of this value.
    Fields(Json),
}

/// A small body with a [`HOLE`], and the part that replaces the hole.
type Outline = (Json, Filling);

/// Derives the bodies for the schema of a route.
struct Outlines<'a> {
    api: &'a Json,
    /// The schemas of objects that were visited. Some of them contain themselves.
    visited: BTreeSet<&'a str>,
}

impl Filling {
    fn text(&self) -> String {
        let repeated =
            |item: String, count| format!("[{}{item}]", format!("{item},").repeat(count));
        match self {
            Self::Text => format!("\"{TEXT}{}\"", "x".repeat(VALUE_BYTES)),
            Self::Longest(item) => {
                repeated(item.to_string(), BODY_BYTES / (item.to_string().len() + 1))
            }
            Self::Fullest(item) => {
                let fit = BODY_BYTES / (item.to_string().len() + 1);
                repeated(item.to_string(), fit.min(VALUES / values_in(item)))
            }
            Self::Fields(value) => fields(VALUES / values_in(value), value),
        }
    }
}

fn fields(count: usize, value: &Json) -> String {
    let value = value.to_string();
    let fields = Vec::from_iter((0..count).map(|number| format!("\"{number:x}\":{value}")));
    format!("{{{}}}", fields.join(","))
}

fn values_in(json: &Json) -> usize {
    let items = json.as_array().into_iter().flatten();
    let fields = json.as_object().into_iter().flat_map(|it| it.values());
    1 + items.chain(fields).map(values_in).sum::<usize>()
}

fn variants(schema: &Json) -> Option<&Vec<Json>> {
    schema["oneOf"].as_array().or(schema["anyOf"].as_array())
}

/// Returns the type of a schema, which may also allow `null`.
fn type_of(schema: &Json) -> Option<&str> {
    schema["type"].as_str().or(schema["type"][0].as_str())
}

impl<'a> Outlines<'a> {
    fn resolve(&self, schema: &'a Json) -> &'a Json {
        let path = schema["$ref"].as_str();
        path.map_or(schema, |path| self.api.pointer(&path[1..]).unwrap())
    }

    /// Returns a small value of a schema.
    fn sample(&self, schema: &'a Json) -> Json {
        let schema = self.resolve(schema);
        if let Some(variants) = variants(schema) {
            return self.sample(&variants[0]);
        }
        if let Some(fixed) = schema.get("const").or(schema["enum"].get(0)) {
            return fixed.clone();
        }
        match type_of(schema) {
            Some("string") => json!(TEXT),
            Some("boolean") => json!(false),
            Some("array") => json!([]),
            Some("object") => {
                let names = schema["required"].as_array().into_iter().flatten();
                let names = names.filter_map(Json::as_str);
                let fields = names.map(|it| (it, self.sample(&schema["properties"][it])));
                fields.collect()
            }
            Some(_) | None => json!(0),
        }
    }

    /// Returns an outline for each text, array and map in a schema.
    fn of(&mut self, schema: &'a Json) -> Vec<Outline> {
        let name = schema["$ref"].as_str();
        let schema = self.resolve(schema);
        let is_data = name.is_some_and(|it| it.ends_with("/Data"));
        if is_data {
            return vec![(json!(HOLE), Filling::Text)];
        }
        if name.is_some_and(|it| !self.visited.insert(it)) {
            return Vec::new();
        }
        if let Some(variants) = variants(schema) {
            return variants.iter().flat_map(|it| self.of(it)).collect();
        }

        let whole = |filling| (json!(HOLE), filling);
        match type_of(schema) {
            Some("string") if schema.get("const").is_none() => vec![whole(Filling::Text)],
            Some("array") => {
                let item = self.sample(&schema["items"]);
                let inner = self.of(&schema["items"]).into_iter();
                let inner = inner.map(|(outline, filling)| (json!([outline]), filling));
                let lists = [Filling::Longest(item.clone()), Filling::Fullest(item)];
                inner.chain(lists.map(whole)).collect()
            }
            Some("object") if schema.get("properties").is_some() => self.of_fields(schema),
            Some("object") => {
                let value = &schema["additionalProperties"];
                let inner = self.of(value).into_iter();
                let inner = inner.map(|(outline, filling)| (json!({"a": outline}), filling));
                let map = whole(Filling::Fields(self.sample(value)));
                inner.chain([map]).collect()
            }
            Some(_) => Vec::new(),
            // Any value is allowed. Objects with a single field take the most memory.
            None => {
                let nested = (0..20).fold(json!(0), |inner, _| json!({"": inner}));
                let lists = [Filling::Longest(json!(0)), Filling::Fullest(nested)];
                lists.map(whole).into()
            }
        }
    }

    fn of_fields(&mut self, schema: &'a Json) -> Vec<Outline> {
        let mut outlines = Vec::new();
        for (name, field) in schema["properties"].as_object().unwrap() {
            for (inner, filling) in self.of(field) {
                let mut outline = self.sample(schema);
                outline[name] = inner;
                outlines.push((outline, filling));
            }
        }
        outlines
    }
}

/// A node that must stay below [`PEAK_MIB_MAX`].
struct Target {
    site: Site,
    agent: ureq::Agent,
}

impl Target {
    fn start() -> Self {
        let site = Site::voter();
        site.until_ok("bank exists", &["namespace", "create", "bank", "--strong"]);
        let config = ureq::Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .timeout_global(Some(Duration::from_secs(300)));
        Self {
            site,
            agent: config.build().into(),
        }
    }

    /// Sends a request, and returns its status, or `None` if the node has refused it unread.
    fn send(&self, method: &str, path: &str, what: &str, body: &str) -> Option<u16> {
        let read = |name| fs::read_to_string(self.site.folder().join(name)).unwrap();
        // This resets the peak of the resident memory.
        fs::write(format!("{}/clear_refs", self.process()), "5").unwrap();

        let request = ureq::http::Request::builder()
            .method(&*method.to_uppercase())
            .uri(format!("{}{path}", read("door.addr").trim()))
            .header("Connection", "close")
            .header(
                "Authorization",
                format!("Bearer {}", read("door.token").trim()),
            );
        let answer = self.agent.run(request.body(body).unwrap());
        let status = answer.ok().map(|it| it.status().as_u16());

        let request = format!("{method} {path} with {what}");
        let peak_mib = self.memory_mib("VmHWM:");
        let peak_mib = peak_mib.unwrap_or_else(|| panic!("{request} has ended the node"));
        println!("{request}: {status:?}, {peak_mib} MiB");
        assert!(peak_mib <= PEAK_MIB_MAX, "{request} takes {peak_mib} MiB");
        assert_ne!(status, Some(500), "{request}");
        status
    }

    fn process(&self) -> String {
        format!("/proc/{}", self.site.node.as_ref().unwrap().id())
    }

    fn memory_mib(&self, field: &str) -> Option<u64> {
        let state = fs::read_to_string(format!("{}/status", self.process())).ok()?;
        let line = state.lines().find_map(|it| it.strip_prefix(field))?;
        Some(line.trim_end_matches("kB").trim().parse::<u64>().ok()? >> 10)
    }

    /// Replaces a node whose caches have filled, because their size depends on the machine.
    fn renewed(self) -> Self {
        if self.memory_mib("VmRSS:").unwrap() < PEAK_MIB_MAX / 2 {
            return self;
        }
        self.site.ok(&["put", "bank/x", "still answers"]);
        Self::start()
    }
}

/// Returns the path of a route with valid parameters. Each route has a key of its own.
fn address(path: &str, route: &Json, number: usize) -> String {
    let namespace = if path.contains("/strong/") {
        "bank"
    } else {
        "n"
    };
    let mut address = path.replace("{namespace}", namespace);
    let mut query = Vec::new();
    for parameter in route["parameters"].as_array().into_iter().flatten() {
        let Some(name) = parameter["name"].as_str() else {
            continue;
        };
        let value = match name {
            "pattern" => "shaped/".into(),
            "hash" => "0".repeat(64),
            "bytes" => BODY_BYTES.to_string(),
            _ => parameter["schema"]["enum"][0]
                .as_str()
                .unwrap_or("1")
                .into(),
        };
        address = address.replace(&format!("{{{name}}}"), &value);
        if parameter["in"] == "query" && parameter["required"] == true {
            query.push(format!("{name}={value}"));
        }
    }
    let parts = address.split('/');
    let parts = parts.map(|it| {
        if it.starts_with('{') {
            number.to_string()
        } else {
            it.into()
        }
    });
    format!("{}?{}", Vec::from_iter(parts).join("/"), query.join("&"))
}

#[test]
#[ignore = "long"]
fn the_most_costly_body_of_each_route_fits_the_memory() {
    let api: Json = serde_json::from_str(include_str!("../../server/src/openapi.json")).unwrap();
    let paths = api["paths"].as_object().unwrap().iter();
    let routes =
        paths.flat_map(|(path, it)| it.as_object().unwrap().iter().map(move |it| (path, it)));
    let (mut target, mut accepted) = (Target::start(), 0);
    for (number, (path, (method, route))) in routes.enumerate() {
        let content = &route["requestBody"]["content"];
        let path = address(path, route, number);
        if let Some(json) = content.get("application/json") {
            let (api, visited) = (&api, BTreeSet::new());
            for (outline, filling) in (Outlines { api, visited }).of(&json["schema"]) {
                let body = outline.to_string();
                let body = body.replace(&format!("\"{HOLE}\""), &filling.text());
                let what = format!("{outline} {:.40}", format!("{filling:?}"));
                target = target.renewed();
                if method == "patch" && path.starts_with("/v1/docs/") {
                    target.send(
                        "post",
                        &path,
                        "a text",
                        r#"{"splices":[{"at":0,"insert":"x"}]}"#,
                    );
                }
                accepted += usize::from(target.send(method, &path, &what, &body) == Some(200));
            }
        } else if content.is_object() {
            for lines in [1_000_000, VALUE_BYTES / 2, BODY_BYTES / 2] {
                let what = format!("{lines} lines");
                target = target.renewed();
                target.send(method, &path, &what, &"1\n".repeat(lines));
            }
        }
    }
    assert!(accepted >= 5, "only {accepted} bodies were valid");
    target.site.ok(&["put", "bank/x", "still answers"]);
}

#[test]
#[ignore = "long"]
fn a_small_update_of_a_costly_record_fits_the_memory() {
    let mut target = Target::start();
    let numbers = |count| format!("{{\"a\":[{}0]}}", "0,".repeat(count));
    let records = [
        (numbers(VALUE_BYTES / 2), 413),
        (numbers(999_000), 200),
        (fields(1_300_000, &json!(0)), 413),
        (fields(99_000, &json!(0)), 200),
    ];
    for (number, (record, status)) in records.into_iter().enumerate() {
        target = target.renewed();
        let path = format!("/v1/keys/n/{number}?timeout_ms=60000");
        assert_eq!(target.send("put", &path, "a record", &record), Some(200));
        let updated = target.send("patch", &path, "a field", r#"{"a":1}"#);
        assert_eq!(updated, Some(status));
    }
}

#[test]
fn input_beyond_a_limit_is_refused_before_any_work() {
    let target = Target::start();
    let parameters = json!({"namespace": "n", "sql": "SELECT 1", "parameters": vec![0; 300_000]});
    let requests = [
        ("post", "/v1/query", parameters.to_string()),
        ("post", "/v1/queues/mail/lines", "1\n".repeat(1_000_001)),
        // This is more than the leader of the strong group can ever take.
        ("put", "/v1/strong/keys/bank/x", "x".repeat(17 << 20)),
    ];
    let statuses = requests.map(|(method, path, body)| target.send(method, path, "a body", &body));
    assert_eq!(statuses, [Some(413); 3]);
}

#[test]
fn a_push_of_several_rounds_adds_each_job_once() {
    let target = Target::start();
    let lines = Vec::from_iter((0..70_000).map(|number| format!("job {number}\r\n\n")));
    let pushed = target.send("post", "/v1/queues/mail/lines", "jobs", &lines.concat());
    assert_eq!(pushed, Some(200));
    target
        .site
        .shows(&["queue", "show", "mail"], "70000 waiting");
    assert_eq!(
        target.site.ok(&["queue", "push", "mail", "last"]),
        "70001\n"
    );
}
