//! Parses the metadata of a resource agent.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::duration;

/// Maximum size of the metadata in bytes.
pub const MAX_METADATA: usize = 1 << 20;

/// The recommended timeouts and intervals, and the unique parameters, of a resource agent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    actions: BTreeMap<String, (Option<Duration>, Option<Duration>)>,
    unique: Vec<String>,
}

impl Metadata {
    /// Parses a `<resource-agent>` document (OCF RA API 1.0 and 1.1).
    ///
    /// # Errors
    /// Fails if the text is too large, is not XML, or has another root element.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_METADATA {
            return Err(format!("the metadata is too large ({} bytes)", text.len()));
        }
        let options =
            roxmltree::ParsingOptions { allow_dtd: true, nodes_limit: 20_000, ..Default::default() };
        let document =
            roxmltree::Document::parse_with_options(text, options).map_err(|error| error.to_string())?;
        let root = document.root_element();
        if !root.has_tag_name("resource-agent") {
            return Err(format!("the root element is <{}>, not <resource-agent>", root.tag_name().name()));
        }
        let mut metadata = Self::default();
        for action in root.descendants().filter(|node| node.has_tag_name("action")) {
            let Some(name) = action.attribute("name") else { continue };
            let duration = |attribute| action.attribute(attribute).and_then(duration::parse);
            // If there are several monitor actions, for different roles or depths, the first is the basic
            // one.
            metadata.actions.entry(name.to_owned()).or_insert((duration("timeout"), duration("interval")));
        }
        let unique = |node: &roxmltree::Node<'_, '_>| {
            node.has_tag_name("parameter")
                && (node.attribute("unique") == Some("1") || node.has_attribute("unique-group"))
        };
        let names = root.descendants().filter(unique).filter_map(|node| node.attribute("name"));
        metadata.unique = names.map(str::to_owned).collect();
        Ok(metadata)
    }

    /// Returns the parameters whose combined values must be unique among resources.
    pub fn unique(&self) -> &[String] {
        &self.unique
    }

    /// Returns the recommended timeout of an action.
    pub fn timeout(&self, action: &str) -> Option<Duration> {
        self.actions.get(action)?.0.filter(|time| !time.is_zero())
    }

    /// Returns the recommended monitor interval.
    pub fn interval(&self) -> Option<Duration> {
        self.actions.get("monitor")?.1.filter(|time| !time.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_and_intervals_are_parsed() {
        let text = r#"<?xml version="1.0"?>
            <!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
            <resource-agent name="x"><parameters><parameter name="a" unique="1"/><parameter name="b" unique="0"/>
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
        let bomb = r#"<!DOCTYPE b [<!ENTITY a "aaaaaaaaaa"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;"><!ENTITY c "&b;&b;&b;&b;&b;&b;&b;">]><resource-agent>&c;&c;&c;</resource-agent>"#;
        // Entity expansion may fail or succeed, but must not exhaust memory.
        let _ = Metadata::parse(bomb);
        assert!(Metadata::parse(&"x".repeat(MAX_METADATA + 1)).is_err());
    }
}
