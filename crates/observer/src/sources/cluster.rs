//! The `cluster` source: Pacemaker's cluster status, from `crm_mon`. The observer never changes the cluster.

use coordinatool_observer_api::cluster::{Pacemaker, PacemakerHost, PacemakerResource};
use roxmltree::{Document, Node};
use serde_json::{Value, json};

use super::command::{CommandError, is_installed, output_of};
use crate::parameters::Parameters;

/// Exit codes of `crm_mon` while Pacemaker is stopped: `CRM_EX_DISCONNECT` from version 2.0 on, `ENOTCONN`
/// before.
const NOT_RUNNING: [i32; 2] = [102, 107];

/// Returns the cluster status, or an empty object if Pacemaker is not installed or not running. Pacemaker
/// often stays installed after a migration.
pub(crate) fn read(parameters: &Parameters) -> Value {
    if !is_installed("crm_mon") {
        return json!({});
    }
    let found = match crm_mon() {
        Ok(xml) => parse(&xml).map_err(|error| format!("cannot parse the output of crm_mon: {error}")),
        Err(error) if is_stopped(&error) => Ok(json!({})),
        Err(error) => Err(error.to_string()),
    };
    found.unwrap_or_else(|problem| {
        parameters.note_problem(problem);
        json!({})
    })
}

/// Runs `crm_mon`, falling back to `--as-xml`, which Pacemaker 2.0.3 replaced with `--output-as=xml`.
fn crm_mon() -> Result<String, CommandError> {
    match output_of("crm_mon", &["-1", "--output-as=xml"]) {
        Err(error) if !is_stopped(&error) => output_of("crm_mon", &["--as-xml"])
            .map_err(|second| if is_stopped(&second) { second } else { error }),
        result => result,
    }
}

fn is_stopped(error: &CommandError) -> bool {
    error.exit_code().is_some_and(|code| NOT_RUNNING.contains(&code))
}

fn parse(text: &str) -> Result<Value, roxmltree::Error> {
    // The root element is `crm_mon` (up to Pacemaker 2.0) or `pacemaker-result`. Both have the same children.
    let document = Document::parse(text)?;
    let hosts: Vec<PacemakerHost> = elements(&document, "nodes", "node").map(host).collect();
    let resources: Vec<PacemakerResource> =
        elements(&document, "resources", "resource").map(resource).collect();
    let mut options = elements(&document, "summary", "cluster_options");
    Ok(json!(Pacemaker {
        hosts,
        resources,
        maintenance: options.any(|options| flag(options, "maintenance-mode")),
        failed_actions: elements(&document, "failures", "failure").count(),
    }))
}

/// Returns the elements called `name` at any depth inside the elements called `section`.
fn elements<'a>(
    document: &'a Document<'a>,
    section: &'a str,
    name: &'a str,
) -> impl Iterator<Item = Node<'a, 'a>> {
    let sections = document.descendants().filter(move |node| node.has_tag_name(section));
    sections.flat_map(|section| section.descendants()).filter(move |node| node.has_tag_name(name))
}

fn text(node: Node<'_, '_>, name: &str) -> String {
    node.attribute(name).unwrap_or_default().to_owned()
}

fn flag(node: Node<'_, '_>, name: &str) -> bool {
    node.attribute(name) == Some("true")
}

fn host(node: Node<'_, '_>) -> PacemakerHost {
    PacemakerHost {
        name: text(node, "name"),
        online: flag(node, "online"),
        standby: flag(node, "standby"),
        maintenance: flag(node, "maintenance"),
        unclean: flag(node, "unclean"),
    }
}

fn resource(node: Node<'_, '_>) -> PacemakerResource {
    let hosts = node.children().filter(|child| child.has_tag_name("node"));
    PacemakerResource {
        id: text(node, "id"),
        agent: text(node, "resource_agent"),
        role: text(node, "role"),
        active: flag(node, "active"),
        managed: flag(node, "managed"),
        failed: flag(node, "failed"),
        hosts: hosts.map(|host| text(host, "name")).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_planned_work_and_failed_actions() {
        let text = r#"<crm_mon><summary><cluster_options maintenance-mode="true"/></summary>
            <failures><failure op_key="a_start_0"/></failures></crm_mon>"#;
        let found = parse(text).unwrap();
        assert_eq!(json!([found["maintenance"], found["failed_actions"]]), json!([true, 1]));
    }

    #[test]
    fn parses_cluster_status() {
        let text = r#"<pacemaker-result api-version="2.25" request="crm_mon -1 --output-as=xml">
            <nodes><node name="oss1" id="1" online="true" standby="false" maintenance="false" unclean="false"/>
            <node name="oss2" id="2" online="false" unclean="true"/></nodes>
            <resources><group id="g"><resource id="ost0" resource_agent="ocf:lustre:Lustre" role="Started" active="true"
            managed="true" failed="false"><node name="oss1" id="1" cached="true"/></resource></group></resources>
            </pacemaker-result>"#;
        let found = parse(text).unwrap();
        assert_eq!(
            found["hosts"][1],
            json!({ "name": "oss2", "online": false, "standby": false, "maintenance": false,
                "unclean": true })
        );
        assert_eq!(
            found["hosts"].as_array().unwrap().len(),
            2,
            "a node element inside a resource must not count as a host"
        );
        assert_eq!(found["resources"][0]["hosts"], json!(["oss1"]));
        assert!(parse("<a").is_err());
    }
}
