//! Parses and validates a plugin's output. Inconsistent output is rejected as a whole.

use std::collections::HashMap;

use serde::Deserialize;
use serde_json::Value;

use crate::component::{Component, plain_wwid};

/// Maximum number of components in one output.
const MAX_COMPONENTS: usize = 20_000;
/// Maximum total number of attributes, statistics and actions of one component.
const MAX_DETAILS: usize = 64;
/// Limit for ids, kinds and all names, because they become metric labels.
const MAX_NAME_BYTES: usize = 200;
/// Limit for a problem description or an attribute value.
const MAX_TEXT_BYTES: usize = 2000;

#[derive(Deserialize)]
#[serde(expecting = "an object with `components`")]
struct PluginOutput {
    components: Vec<Component>,
}

/// Parses a plugin's output and returns the components with normalized WWIDs.
///
/// # Errors
/// Fails if the output is invalid. The message names the position or the component, and the cause.
pub fn parse(answer: &[u8]) -> Result<Vec<Component>, String> {
    let answer = answer.strip_prefix("\u{feff}".as_bytes()).unwrap_or(answer);
    // Strings that come from device firmware are not always valid UTF-8.
    let PluginOutput { mut components } = serde_json::from_str(&String::from_utf8_lossy(answer))
        .map_err(|error| format!("cannot parse the plugin's output: {error}"))?;
    if components.len() > MAX_COMPONENTS {
        return Err(format!(
            "the plugin lists {} components; the limit is {MAX_COMPONENTS}",
            components.len()
        ));
    }
    for (number, component) in (1..).zip(&mut components) {
        check(component).map_err(|why| {
            format!("invalid component {number} ({:.MAX_NAME_BYTES$}): {why}", component.id)
        })?;
    }
    check_relations(&components)?;
    Ok(components)
}

fn check(component: &mut Component) -> Result<(), String> {
    let Component { id, kind, name, wwid, attributes, problem, statistics, actions, .. } = component;
    attributes.retain(|_, value| !value.is_null());
    if id.is_empty() || kind.is_empty() {
        return Err("`id` and `kind` must not be empty".to_owned());
    }
    if attributes.len() + statistics.len() + actions.len() > MAX_DETAILS {
        return Err(format!("more than {MAX_DETAILS} attributes, statistics and actions in total"));
    }
    let mut names = [&*id, &*kind]
        .into_iter()
        .chain(&*name)
        .chain(attributes.keys())
        .chain(statistics.keys())
        .chain(&*actions);
    if names.any(|name| name.len() > MAX_NAME_BYTES) {
        return Err(format!("an id, kind or name is longer than {MAX_NAME_BYTES} bytes"));
    }
    if let Some((name, _)) = attributes.iter().find(|(_, value)| value.is_array() || value.is_object()) {
        return Err(format!("the attribute {name} must be a string, number or boolean"));
    }
    if attributes
        .values()
        .filter_map(Value::as_str)
        .chain(problem.as_deref())
        .any(|text| text.len() > MAX_TEXT_BYTES)
    {
        return Err(format!("the problem text or an attribute value is longer than {MAX_TEXT_BYTES} bytes"));
    }
    if let Some(text) = wwid.take().filter(|text| !text.is_empty()) {
        let wrong =
            || format!("the wwid {text:.MAX_NAME_BYTES$} is not a number of 16, 24 or 32 hexadecimal digits");
        *wwid = Some(plain_wwid(&text).ok_or_else(wrong)?);
    }
    Ok(())
}

/// Checks that ids are unique, that every dependency is listed, and that the dependencies have no cycle.
fn check_relations(components: &[Component]) -> Result<(), String> {
    let mut indexes = HashMap::new();
    for (index, component) in components.iter().enumerate() {
        if indexes.insert(component.id.as_str(), index).is_some() {
            return Err(format!("two storage components have the id {}", component.id));
        }
    }
    let mut dependents = vec![Vec::new(); components.len()];
    for (index, component) in components.iter().enumerate() {
        for id in &component.depends_on {
            let unknown = || {
                format!("component {} depends on {id:.MAX_NAME_BYTES$}, which is not listed", component.id)
            };
            dependents[*indexes.get(id.as_str()).ok_or_else(unknown)?].push(index);
        }
    }
    // Topological sort: repeatedly remove the components with no remaining dependencies. Any component left
    // over depends on a cycle.
    let mut needs: Vec<usize> = components.iter().map(|component| component.depends_on.len()).collect();
    let mut free: Vec<usize> = (0..needs.len()).filter(|index| needs[*index] == 0).collect();
    while let Some(index) = free.pop() {
        for &dependent in &dependents[index] {
            needs[dependent] -= 1;
            free.extend((needs[dependent] == 0).then_some(dependent));
        }
    }
    match needs.iter().position(|needs| *needs > 0) {
        Some(index) => Err(format!("the dependencies of component {} contain a cycle", components[index].id)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn invalid_output_is_rejected_with_its_location() {
        let disk = |more: Value| {
            let mut disk = json!({"id": "d", "kind": "disk"});
            disk.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            disk
        };
        let on = |id: &str, other: &str| disk(json!({"id": id, "depends_on": [other]}));
        for (components, wrong) in [
            (json!([{"id": "d"}]), "missing field `kind` at line 1"),
            (json!([disk(json!({"state": "fine"}))]), "expected one of `ok`, `degraded`, `failed`"),
            (json!([disk(json!({"statistics": {"errors": "3"}}))]), "expected a JSON number"),
            (json!([disk(json!({"id": ""}))]), "component 1 (): `id` and `kind` must not be empty"),
            (json!([disk(json!({"name": "é".repeat(101)}))]), "longer than 200 bytes"),
            (json!([disk(json!({"actions": ["x".repeat(201)]}))]), "longer than 200 bytes"),
            (json!([disk(json!({"problem": "x".repeat(2001)}))]), "longer than 2000 bytes"),
            (json!([disk(json!({"attributes": {"ports": [1]}}))]), "the attribute ports must be a string"),
            (json!([disk(json!({"wwid": "ZA123"}))]), "component 1 (d): the wwid ZA123 is not"),
            (json!([disk(json!({})), disk(json!({}))]), "two storage components have the id d"),
            (json!([on("a", "sda")]), "a depends on sda, which is not listed"),
            (json!([on("a", "a")]), "the dependencies of component a contain a cycle"),
            (
                json!([on("a", "b"), on("b", "c"), on("c", "b")]),
                "the dependencies of component a contain a cycle",
            ),
            (json!(vec![disk(json!({})); 20_001]), "the plugin lists 20001 components"),
        ] {
            let message = parse(json!({ "components": components }).to_string().as_bytes()).unwrap_err();
            assert!(message.contains(wrong), "{message}");
        }
    }

    #[test]
    fn bom_crlf_nulls_and_unknown_fields_are_accepted() {
        let answer = b"\xef\xbb\xbf{\"components\": [{\"id\": \"d\", \"kind\": \"disk\", \"name\": \"\xe9\", \"wwid\": \"\",\r\n\
            \"state\": null, \"attributes\": {\"serial\": null}, \"later\": 1}]}\r\n";
        let wanted = Component { name: Some("\u{fffd}".to_owned()), ..Component::new("d", "disk") };
        assert_eq!(parse(answer), Ok(vec![wanted]));
    }
}
