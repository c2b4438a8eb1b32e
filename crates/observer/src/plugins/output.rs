//! Parses and validates a plugin's output. Inconsistent output is rejected as a whole.

use std::collections::{BTreeMap, HashMap};

use coordinatool_base::wwid::plain_wwid;
use coordinatool_observer_api::storage::{Component, ComponentState};
use serde::Deserialize;
use serde_json::{Number, Value};

/// Maximum number of components in one output.
const MAX_COMPONENTS: usize = 20_000;
/// Maximum total number of attributes, statistics and actions of one component.
const MAX_DETAILS: usize = 64;
/// Limit for ids, kinds and all names, because they become metric labels.
const MAX_NAME_BYTES: usize = 200;
/// Limit for a problem description or an attribute value.
const MAX_TEXT_BYTES: usize = 2000;

/// The reason why a plugin's output is rejected. The messages shorten an id whose length has not been
/// validated.
#[derive(Debug, thiserror::Error)]
pub enum OutputError {
    #[error("cannot parse the plugin's output: {0}")]
    Syntax(#[from] serde_json::Error),
    #[error("the plugin lists {0} components; the limit is {MAX_COMPONENTS}")]
    TooManyComponents(usize),
    /// `number` counts from 1.
    #[error("invalid component {number} ({}): {source}", shortened(.id))]
    InvalidComponent { number: usize, id: String, source: ComponentError },
    #[error("two storage components have the id {0}")]
    DuplicateId(String),
    #[error("component {id} depends on {}, which is not listed", shortened(.dependency))]
    UnknownDependency { id: String, dependency: String },
    #[error("the dependencies of component {0} contain a cycle")]
    Cycle(String),
}

/// The reason why one component is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ComponentError {
    #[error("`id` and `kind` must not be empty")]
    EmptyIdOrKind,
    #[error("more than {MAX_DETAILS} attributes, statistics and actions in total")]
    TooManyDetails,
    #[error("an id, kind or name is longer than {MAX_NAME_BYTES} bytes")]
    NameTooLong,
    #[error("the attribute {0} must be a string, number or boolean")]
    NestedAttribute(String),
    #[error("the problem text or an attribute value is longer than {MAX_TEXT_BYTES} bytes")]
    TextTooLong,
    #[error("the wwid {} is not a number of 16, 24 or 32 hexadecimal digits", shortened(.0))]
    InvalidWwid(String),
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_NAME_BYTES).collect()
}

#[derive(Deserialize)]
#[serde(expecting = "an object with `components`")]
struct PluginOutput {
    components: Vec<ListedComponent>,
}

/// A component in a plugin's output. It is read more strictly than a [`Component`] from an observer: `id` and
/// `kind` are required, and each statistic must be a number.
///
/// The fields are listed again, because `#[serde(flatten)]` would parse the values of unknown fields instead of
/// skipping them, and would report an error at the end of its component.
#[derive(Deserialize)]
#[serde(expecting = "an object with `id` and `kind`")]
struct ListedComponent {
    id: String,
    kind: String,
    #[serde(default)]
    name: Option<String>,
    #[serde(default)]
    wwid: Option<String>,
    #[serde(default)]
    depends_on: Vec<String>,
    #[serde(default)]
    attributes: BTreeMap<String, Value>,
    #[serde(default)]
    state: Option<ComponentState>,
    #[serde(default)]
    problem: Option<String>,
    #[serde(default)]
    statistics: BTreeMap<String, Number>,
    #[serde(default)]
    actions: Vec<String>,
}

impl From<ListedComponent> for Component {
    fn from(listed: ListedComponent) -> Self {
        Self {
            id: listed.id,
            kind: listed.kind,
            name: listed.name,
            wwid: listed.wwid,
            depends_on: listed.depends_on,
            attributes: listed.attributes,
            state: listed.state,
            problem: listed.problem,
            statistics: listed.statistics.into_iter().map(|(name, number)| (name, number.into())).collect(),
            actions: listed.actions,
        }
    }
}

/// Parses a plugin's output and returns the components with normalized WWIDs.
///
/// # Errors
/// Fails if the output is invalid. The message names the position or the component, and the cause.
pub fn parse(output: &[u8]) -> Result<Vec<Component>, OutputError> {
    let output = output.strip_prefix("\u{feff}".as_bytes()).unwrap_or(output);
    // Strings that come from device firmware are not always valid UTF-8.
    let PluginOutput { components } = serde_json::from_str(&String::from_utf8_lossy(output))?;
    if components.len() > MAX_COMPONENTS {
        return Err(OutputError::TooManyComponents(components.len()));
    }

    let mut components: Vec<_> = components.into_iter().map(Component::from).collect();
    for (number, component) in (1..).zip(&mut components) {
        component.attributes.retain(|_, value| !value.is_null());
        if let Err(source) = check(component).and_then(|()| normalize_wwid(component)) {
            return Err(OutputError::InvalidComponent { number, id: component.id.clone(), source });
        }
    }

    let dependents = dependents(&components)?;
    if let Some(component) = find_cycle(&components, &dependents) {
        return Err(OutputError::Cycle(component.id.clone()));
    }
    Ok(components)
}

fn check(component: &Component) -> Result<(), ComponentError> {
    let Component { id, kind, name, attributes, problem, statistics, actions, .. } = component;
    if id.is_empty() || kind.is_empty() {
        return Err(ComponentError::EmptyIdOrKind);
    }
    if attributes.len() + statistics.len() + actions.len() > MAX_DETAILS {
        return Err(ComponentError::TooManyDetails);
    }

    let names_of_details = attributes.keys().chain(statistics.keys()).chain(actions);
    let mut names = [id, kind].into_iter().chain(name).chain(names_of_details);
    if names.any(|name| name.len() > MAX_NAME_BYTES) {
        return Err(ComponentError::NameTooLong);
    }

    if let Some((name, _)) = attributes.iter().find(|(_, value)| value.is_array() || value.is_object()) {
        return Err(ComponentError::NestedAttribute(name.clone()));
    }
    let mut texts = attributes.values().filter_map(Value::as_str).chain(problem.as_deref());
    if texts.any(|text| text.len() > MAX_TEXT_BYTES) {
        return Err(ComponentError::TextTooLong);
    }
    Ok(())
}

/// Converts the WWID to the form in which it matches that of a block device. An empty one is removed.
fn normalize_wwid(component: &mut Component) -> Result<(), ComponentError> {
    if let Some(text) = component.wwid.take().filter(|text| !text.is_empty()) {
        component.wwid = Some(plain_wwid(&text).ok_or(ComponentError::InvalidWwid(text))?);
    }
    Ok(())
}

/// Returns, for each component, the indexes of those that depend on it. Fails unless all ids are unique and
/// every dependency is listed.
fn dependents(components: &[Component]) -> Result<Vec<Vec<usize>>, OutputError> {
    let mut index_of_id = HashMap::new();
    for (index, component) in components.iter().enumerate() {
        if index_of_id.insert(&component.id, index).is_some() {
            return Err(OutputError::DuplicateId(component.id.clone()));
        }
    }

    let mut dependents = vec![Vec::new(); components.len()];
    for (index, component) in components.iter().enumerate() {
        for dependency in &component.depends_on {
            let Some(&dependency_index) = index_of_id.get(dependency) else {
                let id = component.id.clone();
                return Err(OutputError::UnknownDependency { id, dependency: dependency.clone() });
            };
            dependents[dependency_index].push(index);
        }
    }
    Ok(dependents)
}

/// Returns the first component that depends on a cycle, or is part of one.
///
/// This is a topological sort: it repeatedly removes the components that have no remaining dependencies.
fn find_cycle<'a>(components: &'a [Component], dependents: &[Vec<usize>]) -> Option<&'a Component> {
    let mut remaining: Vec<usize> = components.iter().map(|component| component.depends_on.len()).collect();
    let mut removable: Vec<usize> = (0..components.len()).filter(|index| remaining[*index] == 0).collect();
    while let Some(index) = removable.pop() {
        for &dependent in &dependents[index] {
            remaining[dependent] -= 1;
            if remaining[dependent] == 0 {
                removable.push(dependent);
            }
        }
    }

    components.get(remaining.iter().position(|dependencies| *dependencies > 0)?)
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
            let message =
                parse(json!({ "components": components }).to_string().as_bytes()).unwrap_err().to_string();
            assert!(message.contains(wrong), "{message}");
        }
    }

    #[test]
    fn the_value_of_an_unknown_field_is_not_parsed() {
        // Python writes such a string for a byte that is not UTF-8.
        let output = br#"{"components": [{"id": "d", "kind": "disk", "raw": "\udcff", "huge": 1e999}]}"#;
        assert_eq!(parse(output).unwrap(), [Component::new("d", "disk")]);
    }

    #[test]
    fn bom_crlf_nulls_and_unknown_fields_are_accepted() {
        let output = b"\xef\xbb\xbf{\"components\": \
            [{\"id\": \"d\", \"kind\": \"disk\", \"name\": \"\xe9\", \"wwid\": \"\",\r\n\
            \"state\": null, \"attributes\": {\"serial\": null}, \"later\": 1}]}\r\n";
        let wanted = Component { name: Some("\u{fffd}".to_owned()), ..Component::new("d", "disk") };
        assert_eq!(parse(output).unwrap(), [wanted]);
    }
}
