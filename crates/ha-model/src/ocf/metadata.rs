//! Parses the metadata of a resource agent.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::duration;
use roxmltree::{Document, Node, ParsingOptions};

/// Maximum size of the metadata in bytes.
pub const MAX_METADATA: usize = 1 << 20;
const MAX_XML_NODES: u32 = 20_000;

/// The reason why the metadata of a resource agent is unusable.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    #[error("the metadata is too large ({bytes} bytes)")]
    TooLarge { bytes: usize },
    #[error(transparent)]
    Xml(#[from] roxmltree::Error),
    #[error("the root element is <{0}>, not <resource-agent>")]
    WrongRoot(String),
}

/// The recommended timeouts and intervals, and the unique parameters, of a resource agent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    actions: BTreeMap<String, RecommendedTimes>,
    unique: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct RecommendedTimes {
    timeout: Option<Duration>,
    interval: Option<Duration>,
}

impl Metadata {
    /// Parses a `<resource-agent>` document (OCF RA API 1.0 and 1.1).
    ///
    /// # Errors
    /// Fails if the text is too large, is not XML, or has another root element.
    pub fn from_xml(text: &str) -> Result<Self, MetadataError> {
        if text.len() > MAX_METADATA {
            return Err(MetadataError::TooLarge { bytes: text.len() });
        }
        let options = ParsingOptions { allow_dtd: true, nodes_limit: MAX_XML_NODES, ..Default::default() };
        let document = Document::parse_with_options(text, options)?;
        let root = document.root_element();
        if !root.has_tag_name("resource-agent") {
            return Err(MetadataError::WrongRoot(root.tag_name().name().to_owned()));
        }

        // If there are several monitor actions, for different roles or depths, the first is the basic one.
        let mut actions = BTreeMap::new();
        for action in root.descendants().filter(|node| node.has_tag_name("action")) {
            let Some(name) = action.attribute("name") else { continue };
            actions.entry(name.to_owned()).or_insert(RecommendedTimes {
                timeout: action.attribute("timeout").and_then(duration::parse_ocf),
                interval: action.attribute("interval").and_then(duration::parse_ocf),
            });
        }

        let unique = root.descendants().filter(is_unique_parameter).filter_map(|node| node.attribute("name"));
        Ok(Self { actions, unique: unique.map(str::to_owned).collect() })
    }

    /// Like [`Self::from_xml`], but with the error as text. This function is part of the stable Rust API.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::from_xml(text).map_err(|error| error.to_string())
    }

    /// Returns the parameters whose combined values must be unique among resources.
    pub fn unique(&self) -> &[String] {
        &self.unique
    }

    /// Returns the recommended timeout of an action.
    pub fn timeout(&self, action: &str) -> Option<Duration> {
        self.actions.get(action)?.timeout.filter(|time| !time.is_zero())
    }

    /// Returns the recommended monitor interval.
    pub fn interval(&self) -> Option<Duration> {
        self.actions.get("monitor")?.interval.filter(|time| !time.is_zero())
    }
}

/// Version 1.1 of the API replaces the attribute `unique` with `unique-group`.
fn is_unique_parameter(node: &Node<'_, '_>) -> bool {
    node.has_tag_name("parameter")
        && (node.attribute("unique") == Some("1") || node.has_attribute("unique-group"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_and_intervals_are_parsed() {
        let text = r#"<?xml version="1.0"?>
            <!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
            <resource-agent name="x"><parameters>
              <parameter name="a" unique="1"/><parameter name="b" unique="0"/>
              <parameter name="c" unique-group="d"/></parameters><actions>
              <action name="start" timeout="300s"/><action name="stop" timeout="20"/>
              <action name="monitor" timeout="500ms" interval="10s" depth="0"/>
              <action name="monitor" timeout="9" interval="99" depth="10"/>
              <action name="meta-data" timeout="soon"/>
            </actions></resource-agent>"#;
        let metadata = Metadata::parse(text).unwrap();
        assert_eq!(metadata.timeout("start"), Some(Duration::from_secs(300)));
        assert_eq!(metadata.timeout("stop"), Some(Duration::from_secs(20)));
        assert_eq!(metadata.timeout("monitor"), Some(Duration::from_millis(500)));
        assert_eq!(metadata.interval(), Some(Duration::from_secs(10)));
        assert_eq!(metadata.timeout("meta-data"), None);
        assert_eq!(metadata.unique(), ["a", "c"]);
    }

    #[test]
    fn invalid_metadata_is_rejected() {
        for text in ["", "<", "<a/>", "<resource-agent>"] {
            assert!(Metadata::parse(text).is_err(), "{text}");
        }
        let bomb = r#"<!DOCTYPE b [<!ENTITY a "aaaaaaaaaa"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;">
            <!ENTITY c "&b;&b;&b;&b;&b;&b;&b;">]><resource-agent>&c;&c;&c;</resource-agent>"#;
        // Entity expansion may fail or succeed, but must not exhaust memory.
        let _ = Metadata::parse(bomb);
        assert!(Metadata::parse(&"x".repeat(MAX_METADATA + 1)).is_err());
    }
}
