//! The HTTP API: the routes of the server's code, and the operations, parameters and fields that `openapi.json` describes.

use std::fs;

use serde_json::{Map, Value};
use tickwire_node::protocols::http::openapi_document;
use tickwire_tests::workspace::CRATES;

use crate::{release::List, sources};

const METHODS: [&str; 6] = ["get", "post", "put", "patch", "delete", "any"];

/// `admin GET /livez`, `public GET /v1/quotes`, `public GET /v1/quotes query limit`.
///
/// A route counts as one of the admin port if the name of its file or of a folder begins with `admin`.
pub(crate) fn list() -> List {
    let files = sources::rust_files();
    let routes = files.iter().flat_map(|(path, text)| {
        let is_admin = path.components().any(|part| part.as_os_str().to_string_lossy().starts_with("admin"));
        let port = if is_admin { "admin" } else { "public" };
        routes(text).into_iter().map(move |route| format!("{port} {route}"))
    });
    routes.chain(operations(&document())).collect()
}

/// `Quote.bid`: the fields of requests and responses.
pub(crate) fn json_fields() -> List {
    let document = document();
    let mut found = List::new();
    for (name, schema) in object(&document["components"]["schemas"]) {
        add_fields(name, schema, &mut found);
    }
    found
}

fn document() -> Value {
    let additions = CRATES.values().filter_map(|folder| fs::read_to_string(folder.join("openapi.json")).ok());
    openapi_document(Vec::from_iter(additions).iter().map(String::as_str))
}

fn object(value: &Value) -> &Map<String, Value> {
    value.as_object().unwrap()
}

/// The calls `.route("/path", get(…).post(…))` of a source file.
fn routes(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for call in text.split(".route(").skip(1) {
        let Some((path, rest)) = call.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"')) else {
            continue;
        };
        let handlers = arguments(rest);
        let used = METHODS.into_iter().filter(|method| handlers.contains(&format!("{method}(")));
        found.extend(used.map(|method| format!("{} {}", method.to_uppercase(), nameless(path))));
    }
    found
}

/// The text up to the parenthesis that closes a call.
fn arguments(text: &str) -> &str {
    let mut depth = 1;
    let end = text.find(|letter| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        depth == 0
    });
    &text[..end.unwrap_or(text.len())]
}

/// A path without the names of its variables, which clients never see.
fn nameless(path: &str) -> String {
    let parts = path.split('/').map(|part| if part.starts_with('{') { "{}" } else { part });
    parts.collect::<Vec<_>>().join("/")
}

fn operations(document: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for (path, item) in object(&document["paths"]) {
        for (method, operation) in object(item) {
            let route = format!("public {} {path}", method.to_uppercase());
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let parameters = parameters.map(|parameter| resolved(document, parameter));
            found.extend(
                parameters.map(|parameter| format!("{route} {} {}", text(parameter, "in"), text(parameter, "name"))),
            );
            found.push(route);
        }
    }
    found
}

fn resolved<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    let target = value["$ref"].as_str().and_then(|target| document.pointer(target.trim_start_matches('#')));
    target.unwrap_or(value)
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap()
}

/// Fields at any depth: of nested objects, of the items of lists, of alternatives.
fn add_fields(path: &str, schema: &Value, found: &mut List) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        add_fields(&path, field, found);
        found.insert(path);
    }
    let alternatives = ["allOf", "oneOf", "anyOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten();
    for part in alternatives.chain(schema.get("items")) {
        add_fields(path, part, found);
    }
}

#[test]
fn routes_are_found_with_all_their_methods() {
    let code =
        r#"Router::new().route("/a/{*rest}", get(read).post(write)).route("/b", any(all)).route(&name, post(other))"#;
    assert_eq!(routes(code), ["GET /a/{}", "POST /a/{}", "ANY /b"]);
}
