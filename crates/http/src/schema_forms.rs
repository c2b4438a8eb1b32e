//! Rewrites derived schemas into the plain forms that client generators support.
//!
//! The derived schemas are valid, but they use parts of JSON Schema that generators such as
//! openapi-python-client reject or silently skip.

use schemars::Schema;
use schemars::transform::transform_subschemas;
use serde_json::{Map, Value, json};

/// The keywords under which the variants of a Rust enum are listed.
const UNION_KEYWORDS: [&str; 2] = ["oneOf", "anyOf"];

/// Rewrites a schema and all schemas in it.
pub(crate) fn simplify(schema: &mut Schema) {
    transform_subschemas(&mut simplify, schema);

    let Some(schema) = schema.as_object_mut() else { return };
    for keyword in UNION_KEYWORDS {
        merge_string_variants(schema, keyword);
        move_shared_members_into_variants(schema, keyword);
    }

    // A map with numeric keys. JSON has only string keys, so describe it like any other map.
    if let Some(Value::Object(patterns)) = schema.remove("patternProperties") {
        schema.extend(patterns.into_iter().map(|(_, values)| ("additionalProperties".to_owned(), values)));
    }
}

/// Turns a union of string constants into one string type. The descriptions of the variants are added to the
/// description of that type.
fn merge_string_variants(schema: &mut Map<String, Value>, keyword: &str) {
    let Some(Value::Array(variants)) = schema.get(keyword) else { return };
    if !variants.iter().all(|variant| variant["type"] == "string") {
        return;
    }

    let mut values = Vec::new();
    let mut allows_any_string = false;
    let mut description: Vec<String> =
        schema.get("description").and_then(Value::as_str).map(str::to_owned).into_iter().collect();
    for variant in variants {
        if let Some(value) = variant["const"].as_str() {
            values.push(Value::from(value));
            description.extend(variant["description"].as_str().map(|text| format!("- `{value}`: {text}")));
        } else if let Some(listed) = variant["enum"].as_array() {
            values.extend(listed.iter().cloned());
        } else {
            allows_any_string = true;
        }
    }

    schema.remove(keyword);
    schema.insert("type".to_owned(), "string".into());
    schema.insert(if allows_any_string { "examples" } else { "enum" }.to_owned(), values.into());
    if !description.is_empty() {
        schema.insert("description".to_owned(), description.join("\n").into());
    }
}

/// Turns a struct with a flattened enum into a plain union, in which each variant has the struct's members.
fn move_shared_members_into_variants(schema: &mut Map<String, Value>, keyword: &str) {
    let Some(Value::Array(variants)) = schema.get(keyword) else { return };
    if !schema.contains_key("properties") || !variants.iter().all(|variant| variant["properties"].is_object())
    {
        return;
    }

    let Some(Value::Object(members)) = schema.remove("properties") else { return };
    let required = schema.remove("required").unwrap_or_default();
    schema.remove("type");

    for variant in schema.get_mut(keyword).and_then(Value::as_array_mut).into_iter().flatten() {
        for (name, member) in &members {
            variant["properties"][name] = member.clone();
        }
        let all_required =
            [&required, &variant["required"]].into_iter().filter_map(Value::as_array).flatten();
        variant["required"] = all_required.cloned().collect();
    }
}

/// Gives each variant that has members its own entry, such as `WaitReason_moving`. A generator needs a name
/// for the variant's class.
pub(crate) fn name_variants(schemas: &mut Map<String, Value>) {
    let mut named = Map::new();
    for (enum_name, schema) in schemas.iter_mut() {
        for keyword in UNION_KEYWORDS {
            let variants = schema.get_mut(keyword).and_then(Value::as_array_mut).into_iter().flatten();
            for (position, variant) in variants.enumerate().filter(|(_, variant)| variant["type"] == "object")
            {
                let name = match variant_name(variant) {
                    Some(variant_name) => format!("{enum_name}_{variant_name}"),
                    None => format!("{enum_name}_{position}"),
                };
                let reference = json!({"$ref": format!("#/components/schemas/{name}")});
                named.insert(name, std::mem::replace(variant, reference));
            }
        }
    }
    schemas.extend(named);
}

/// Returns the value of a variant's tag, if it has one.
fn variant_name(variant: &Value) -> Option<&str> {
    variant["properties"].as_object()?.values().find_map(|member| member["const"].as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schemas_get_plain_forms() {
        let documented = json!({"type": "string", "const": "a", "description": "The first."});
        let tagged =
            json!({"type": "object", "properties": {"state": {"const": "on"}}, "required": ["state"]});
        let cases = [
            (
                json!({"oneOf": [documented, {"type": "string", "enum": ["b"]}]}),
                json!({"type": "string", "enum": ["a", "b"], "description": "- `a`: The first."}),
            ),
            (
                json!({"anyOf": [{"type": "string", "enum": ["b"]}, {"type": "string"}]}),
                json!({"type": "string", "examples": ["b"]}),
            ),
            (
                json!({"patternProperties": {"^\\d+$": {"type": "integer"}}, "additionalProperties": false}),
                json!({"additionalProperties": {"type": "integer"}}),
            ),
            (
                json!({"type": "object", "properties": {"id": true}, "required": ["id"], "oneOf": [tagged]}),
                json!({"oneOf": [{
                    "type": "object",
                    "properties": {"id": true, "state": {"const": "on"}},
                    "required": ["id", "state"],
                }]}),
            ),
        ];

        for (derived, expected) in cases {
            let mut schema = Schema::try_from(derived).unwrap();
            simplify(&mut schema);
            assert_eq!(schema.to_value(), expected);
        }
    }

    #[test]
    fn variants_with_members_get_names() {
        let tagged = json!({"type": "object", "properties": {"kind": {"const": "moving"}}});
        let mut schemas = Map::from_iter([("Wait".to_owned(), json!({"oneOf": [tagged, {"type": "null"}]}))]);

        name_variants(&mut schemas);

        assert_eq!(
            schemas["Wait"]["oneOf"],
            json!([{"$ref": "#/components/schemas/Wait_moving"}, {"type": "null"}])
        );
        assert_eq!(schemas["Wait_moving"], tagged);
    }
}
