//! What a plugin answers. An answer that contradicts itself is refused as a whole.

use std::collections::HashMap;

use serde::Deserialize;
use serde_json::Value;

use crate::component::{Component, plain_wwid};

/// Components in one answer.
const MAX_COMPONENTS: usize = 20_000;
/// Attributes, statistics and actions of one component together.
const MAX_DETAILS: usize = 64;
/// Bytes of an id, a kind, a name, or the name of a statistic: they become labels of metrics.
const MAX_NAME: usize = 200;
/// Bytes of a problem, or of an attribute.
const MAX_TEXT: usize = 2000;

#[derive(Deserialize)]
#[serde(expecting = "an object with `components`")]
struct Answer {
    components: Vec<Component>,
}

/// The components of an answer, with their WWIDs in the plain form.
///
/// # Errors
/// Names the place or the component, and what is wrong there.
pub fn parse(answer: &[u8]) -> Result<Vec<Component>, String> {
    let answer = answer.strip_prefix("\u{feff}".as_bytes()).unwrap_or(answer);
    // Firmware is not always written in UTF-8.
    let Answer { mut components } = serde_json::from_str(&String::from_utf8_lossy(answer))
        .map_err(|error| format!("its answer cannot be read: {error}"))?;
    if components.len() > MAX_COMPONENTS {
        return Err(format!("it lists {} components; the limit is {MAX_COMPONENTS}", components.len()));
    }
    for (number, component) in (1..).zip(&mut components) {
        check(component).map_err(|why| format!("component {number} ({:.MAX_NAME$}): {why}", component.id))?;
    }
    check_relations(&components)?;
    Ok(components)
}

fn check(component: &mut Component) -> Result<(), String> {
    let Component { id, kind, name, wwid, attributes, problem, statistics, actions, .. } = component;
    attributes.retain(|_, value| !value.is_null());
    if id.is_empty() || kind.is_empty() {
        return Err("its id or kind is empty".to_owned());
    }
    if attributes.len() + statistics.len() + actions.len() > MAX_DETAILS {
        return Err(format!("it has more than {MAX_DETAILS} attributes, statistics and actions"));
    }
    let mut names = [&*id, &*kind]
        .into_iter()
        .chain(&*name)
        .chain(attributes.keys())
        .chain(statistics.keys())
        .chain(&*actions);
    if names.any(|name| name.len() > MAX_NAME) {
        return Err(format!("a name in it is longer than {MAX_NAME} bytes"));
    }
    if let Some((name, _)) = attributes.iter().find(|(_, value)| value.is_array() || value.is_object()) {
        return Err(format!("the attribute {name} is no text, number or boolean"));
    }
    if attributes
        .values()
        .filter_map(Value::as_str)
        .chain(problem.as_deref())
        .any(|text| text.len() > MAX_TEXT)
    {
        return Err(format!("a text in it is longer than {MAX_TEXT} bytes"));
    }
    if let Some(text) = wwid.take().filter(|text| !text.is_empty()) {
        let wrong =
            || format!("the wwid {text:.MAX_NAME$} is not a number of 16, 24 or 32 hexadecimal digits");
        *wwid = Some(plain_wwid(&text).ok_or_else(wrong)?);
    }
    Ok(())
}

/// Each id once, each one that is depended on among them, and no circle.
fn check_relations(components: &[Component]) -> Result<(), String> {
    let mut places = HashMap::new();
    for (place, component) in components.iter().enumerate() {
        if places.insert(component.id.as_str(), place).is_some() {
            return Err(format!("two components have the id {}", component.id));
        }
    }
    let mut dependents = vec![Vec::new(); components.len()];
    for (place, component) in components.iter().enumerate() {
        for id in &component.depends_on {
            let unknown = || format!("{} depends on {id:.MAX_NAME$}, which is not listed", component.id);
            dependents[*places.get(id.as_str()).ok_or_else(unknown)?].push(place);
        }
    }
    // Takes away what depends on nothing that is left.
    let mut needs: Vec<usize> = components.iter().map(|component| component.depends_on.len()).collect();
    let mut free: Vec<usize> = (0..needs.len()).filter(|place| needs[*place] == 0).collect();
    while let Some(place) = free.pop() {
        for &dependent in &dependents[place] {
            needs[dependent] -= 1;
            free.extend((needs[dependent] == 0).then_some(dependent));
        }
    }
    match needs.iter().position(|needs| *needs > 0) {
        Some(place) => Err(format!("what {} depends on goes in a circle", components[place].id)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_cannot_be_true_is_refused_with_its_place() {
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
            (json!([disk(json!({"id": ""}))]), "component 1 (): its id or kind is empty"),
            (json!([disk(json!({"name": "é".repeat(101)}))]), "longer than 200 bytes"),
            (json!([disk(json!({"actions": ["x".repeat(201)]}))]), "longer than 200 bytes"),
            (json!([disk(json!({"problem": "x".repeat(2001)}))]), "longer than 2000 bytes"),
            (json!([disk(json!({"attributes": {"ports": [1]}}))]), "the attribute ports is no text"),
            (json!([disk(json!({"wwid": "ZA123"}))]), "component 1 (d): the wwid ZA123 is not"),
            (json!([disk(json!({})), disk(json!({}))]), "two components have the id d"),
            (json!([on("a", "sda")]), "a depends on sda, which is not listed"),
            (json!([on("a", "a")]), "what a depends on goes in a circle"),
            (json!([on("a", "b"), on("b", "c"), on("c", "b")]), "what a depends on goes in a circle"),
            (json!(vec![disk(json!({})); 20_001]), "it lists 20001 components"),
        ] {
            let said = parse(json!({ "components": components }).to_string().as_bytes()).unwrap_err();
            assert!(said.contains(wrong), "{said}");
        }
    }

    #[test]
    fn what_a_script_may_well_print_is_taken() {
        let answer = b"\xef\xbb\xbf{\"components\": [{\"id\": \"d\", \"kind\": \"disk\", \"name\": \"\xe9\", \"wwid\": \"\",\r\n\
            \"state\": null, \"attributes\": {\"serial\": null}, \"later\": 1}]}\r\n";
        let wanted = Component { name: Some("\u{fffd}".to_owned()), ..Component::new("d", "disk") };
        assert_eq!(parse(answer), Ok(vec![wanted]));
    }
}
