//! Parses the output of a fence agent's `metadata` action (fence-agents API).

use std::collections::BTreeMap;

use roxmltree::{Document, Node, ParsingOptions};

/// Larger metadata is rejected. The largest in fence-agents 4.12 is 20 KB.
pub(crate) const MAX_METADATA_BYTES: usize = 1 << 20;
const MAX_XML_NODES: u32 = 50_000;

/// A fence agent's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Metadata {
    /// The agent's name.
    pub name: String,
    /// The short description of the fence agent.
    pub about: String,
    /// The parameters by name, with `-` normalized to `_`.
    pub parameters: BTreeMap<String, KnownParameter>,
    /// The actions by name.
    pub actions: BTreeMap<String, KnownAction>,
}

/// A parameter of a fence agent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KnownParameter {
    pub required: bool,
    pub default: Option<String>,
    /// `string`, `integer`, `second`, `boolean` or `select`.
    pub kind: String,
    /// The parameter has a newer name.
    pub deprecated: bool,
}

/// An action of a fence agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KnownAction {
    /// The action must be called automatically when a host joins.
    pub automatic: bool,
    /// The action must run on the affected host itself.
    pub on_target: bool,
}

/// Whether a joining host must be unfenced before it can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfencing {
    NotNeeded,
    /// The action `on` must be called, and may run on any host. An example is a network switch
    /// (`fence_brocade`).
    Needed,
    /// `on` must be called on the joining host, as for disk reservations (`fence_scsi`).
    NeededOnTarget,
}

impl Metadata {
    /// Parses the metadata XML. Fails if it is too large, malformed, or not a `resource-agent` document.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_METADATA_BYTES {
            return Err(format!("the metadata is larger than {MAX_METADATA_BYTES} bytes"));
        }

        let options =
            ParsingOptions { allow_dtd: false, nodes_limit: MAX_XML_NODES, ..ParsingOptions::default() };
        let document =
            Document::parse_with_options(text.trim_start(), options).map_err(|error| error.to_string())?;
        let root = document.root_element();
        if root.tag_name().name() != "resource-agent" {
            return Err(format!("the root element is {:?}, not resource-agent", root.tag_name().name()));
        }

        Ok(Self {
            name: attribute(root, "name"),
            about: attribute(root, "shortdesc"),
            parameters: list_items(root, "parameters", "parameter").map(parse_parameter).collect(),
            actions: list_items(root, "actions", "action").map(parse_action).collect(),
        })
    }

    /// Returns whether the agent has this action.
    pub fn supports(&self, action: &str) -> bool {
        self.actions.contains_key(action)
    }

    /// Returns whether the agent has this parameter. `-` and `_` are equivalent in the fence-agents API.
    pub fn knows(&self, parameter: &str) -> bool {
        self.parameters.contains_key(&parameter.replace('-', "_"))
    }

    /// Returns whether a joining host must be unfenced.
    pub fn unfencing(&self) -> Unfencing {
        match self.actions.get("on") {
            Some(KnownAction { automatic: true, on_target: false }) => Unfencing::Needed,
            Some(KnownAction { automatic: true, on_target: true }) => Unfencing::NeededOnTarget,
            _ => Unfencing::NotNeeded,
        }
    }
}

/// Returns the `item` elements in the `list` elements below `root`.
fn list_items<'a, 'input>(
    root: Node<'a, 'input>,
    list: &'static str,
    item: &'static str,
) -> impl Iterator<Item = Node<'a, 'input>> {
    let lists = root.children().filter(move |node| node.has_tag_name(list));
    lists.flat_map(|node| node.children()).filter(move |node| node.has_tag_name(item))
}

fn parse_parameter(node: Node<'_, '_>) -> (String, KnownParameter) {
    let content = node.children().find(|child| child.has_tag_name("content"));
    let parameter = KnownParameter {
        required: is_set(node, "required"),
        default: content.and_then(|content| content.attribute("default")).map(str::to_owned),
        kind: content.map(|content| attribute(content, "type")).unwrap_or_default(),
        deprecated: is_set(node, "deprecated"),
    };
    (attribute(node, "name").replace('-', "_"), parameter)
}

fn parse_action(node: Node<'_, '_>) -> (String, KnownAction) {
    let action = KnownAction { automatic: is_set(node, "automatic"), on_target: is_set(node, "on_target") };
    (attribute(node, "name"), action)
}

/// Returns an empty string if the attribute is missing.
fn attribute(node: Node<'_, '_>, name: &str) -> String {
    node.attribute(name).unwrap_or_default().to_owned()
}

fn is_set(node: Node<'_, '_>, attribute: &str) -> bool {
    matches!(node.attribute(attribute), Some("1" | "true" | "yes"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn with_on(attributes: &str) -> String {
        format!(
            r#"<?xml version="1.0" ?>
<resource-agent name="fence_x" shortdesc="Fence agent for X" >
<parameters>
	<parameter name="ip" unique="0" required="1" obsoletes="ipaddr">
		<getopt mixed="-a, --ip=[ip]" />
		<content type="string"  />
	</parameter>
	<parameter name="ipaddr" unique="0" required="1" deprecated="1"><content type="string"/></parameter>
	<parameter name="power_timeout" unique="0" required="0"><content type="second" default="20"/></parameter>
</parameters>
<actions>
	<action name="on" {attributes}/>
	<action name="off" />
</actions>
</resource-agent>"#
        )
    }

    #[test]
    fn parameters_and_actions_are_parsed() {
        let metadata = Metadata::parse(&with_on("automatic=\"0\"")).unwrap();
        assert_eq!((metadata.name.as_str(), metadata.about.as_str()), ("fence_x", "Fence agent for X"));
        for (name, known) in [("ip", true), ("power-timeout", true), ("power_timeout", true), ("plug", false)]
        {
            assert_eq!(metadata.knows(name), known, "{name}");
        }
        assert_eq!(
            metadata.parameters["ipaddr"],
            KnownParameter { required: true, default: None, kind: "string".into(), deprecated: true }
        );
        assert_eq!(metadata.parameters["power_timeout"].default.as_deref(), Some("20"));
        assert!(metadata.supports("off") && !metadata.supports("status"));
    }

    #[test]
    fn automatic_on_action_requires_unfencing() {
        for (attributes, unfencing) in [
            ("", Unfencing::NotNeeded),
            ("automatic=\"0\"", Unfencing::NotNeeded),
            ("automatic=\"1\"", Unfencing::Needed),
            ("on_target=\"1\"", Unfencing::NotNeeded),
            ("on_target=\"1\" automatic=\"1\"", Unfencing::NeededOnTarget),
        ] {
            assert_eq!(Metadata::parse(&with_on(attributes)).unwrap().unfencing(), unfencing, "{attributes}");
        }
    }

    #[test]
    fn invalid_metadata_is_rejected() {
        let bomb =
            "<!DOCTYPE x [<!ENTITY a \"aaaa\"><!ENTITY b \"&a;&a;\">]><resource-agent>&b;</resource-agent>";
        let wide = format!("<resource-agent>{}</resource-agent>", "<a/>".repeat(60_000));
        let deep = "<a>".repeat(100_000);
        let long = " ".repeat(MAX_METADATA_BYTES + 1);
        for text in ["", "Usage: fence_x", "<html/>", "<resource-agent>", bomb, &wide, &deep, &long] {
            let start: String = text.chars().take(40).collect();
            assert!(Metadata::parse(text).is_err(), "{start}");
        }
        let nested =
            format!("<resource-agent>{}{}</resource-agent>", "<a>".repeat(40_000), "</a>".repeat(40_000));
        assert!(Metadata::parse(&nested).is_ok_and(|metadata| metadata.actions.is_empty()));
    }

    proptest! {
        #[test]
        fn parser_never_panics(text in "[<>/a-z=\" &;!\\[\\]]{0,200}") {
            let _ = Metadata::parse(&text);
        }
    }
}
