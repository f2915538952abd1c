//! Compares the answers that tests receive with `openapi.json`: their statuses, fields and types.

use std::sync::LazyLock;

use serde_json::Value;

use crate::client::Reply;

static DESCRIPTION: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../src/openapi.json")).unwrap());

/// Panics if the description lacks the status of an answer, or a field of its JSON.
pub(crate) fn compare(request: &str, reply: &Reply) {
    let mut words = request.split([' ', '?']);
    let mut word = || words.next().unwrap_or_default();
    let (method, path) = (word(), word());
    let route = route(&method.to_lowercase(), path);
    // The end of a path can look like a word that only another method takes.
    let Some((_, operation)) = route.filter(|_| reply.status != 405) else {
        return;
    };
    let at = format!("{method} {path} {}", reply.status);
    let answer = operation["responses"].get(reply.status.to_string());
    let answer = answer.unwrap_or_else(|| panic!("{at}: openapi.json lacks the status"));
    // The body of a stream or of a large answer is in chunks.
    let json = serde_json::from_slice::<Value>(&reply.body);
    let json = json
        .ok()
        .filter(|_| reply.head.contains("content-type: application/json"));
    if let Some(json) = json.filter(|_| !request.to_lowercase().contains("meshwork-numbers")) {
        let schema = &resolved(answer)["content"]["application/json"]["schema"];
        if let Err(problem) = fits(schema, &json) {
            panic!("{at}: the answer is not as openapi.json describes it: {problem}");
        }
    }
}

/// Returns the longest described path that fits, and its operation.
pub(crate) fn route(method: &str, path: &str) -> Option<(&'static str, &'static Value)> {
    let paths = DESCRIPTION["paths"].as_object().unwrap().iter();
    let fitting = paths
        .filter(|(template, methods)| methods.get(method).is_some() && is_path_of(template, path));
    let longest =
        fitting.max_by_key(|(template, _)| template.split('{').map(str::len).sum::<usize>());
    let (template, methods) = longest?;
    Some((template, &methods[method]))
}

fn is_path_of(template: &str, path: &str) -> bool {
    if let Some((begin, end)) = template.split_once("{namespace}/{name}") {
        let rest = path.strip_prefix(begin);
        return rest.is_some_and(|rest| rest.ends_with(end));
    }
    let (template, path) = (template.split('/'), path.split('/'));
    template.clone().count() == path.clone().count()
        && template
            .zip(path)
            .all(|(wanted, given)| wanted.starts_with('{') || wanted == given)
}

fn resolved(value: &'static Value) -> &'static Value {
    match value["$ref"].as_str() {
        Some(place) => DESCRIPTION.pointer(place.trim_start_matches('#')).unwrap(),
        None => value,
    }
}

fn fits(schema: &'static Value, value: &Value) -> Result<(), String> {
    let schema = resolved(schema);
    for forms in ["anyOf", "oneOf"] {
        if let Some(forms) = schema[forms].as_array() {
            let results: Vec<_> = forms.iter().map(|form| fits(form, value)).collect();
            return match results.iter().any(Result::is_ok) {
                true => Ok(()),
                false => Err(format!("{value} fits no form: {results:?}")),
            };
        }
    }
    let words = schema["enum"].as_array();
    if words.is_some_and(|words| !words.contains(value)) {
        return Err(format!("{value} is none of {}", schema["enum"]));
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let kinds = schema["type"].to_string();
    if kinds != "null" && !kinds.contains(kind) && !(kind == "integer" && kinds.contains("number"))
    {
        return Err(format!("{value} has the type {kind}, not {kinds}"));
    }
    for item in value.as_array().into_iter().flatten() {
        fits(&schema["items"], item)?;
    }
    for name in schema["required"].as_array().into_iter().flatten() {
        if value.get(name.as_str().unwrap()).is_none() {
            return Err(format!("{value} lacks {name}"));
        }
    }
    let Some(properties) = schema["properties"].as_object() else {
        return Ok(());
    };
    for (name, field) in value.as_object().into_iter().flatten() {
        let property = properties.get(name);
        let property = property.ok_or_else(|| format!("{name} is not described"))?;
        fits(property, field).map_err(|problem| format!("{name}: {problem}"))?;
    }
    Ok(())
}
