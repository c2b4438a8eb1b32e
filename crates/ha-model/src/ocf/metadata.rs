//! What a resource agent's meta-data advises.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::duration;

/// Longest meta-data that are read, in bytes.
pub const MAX_METADATA: usize = 1 << 20;

/// Advice of a resource agent for its operations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    actions: BTreeMap<String, (Option<Duration>, Option<Duration>)>,
    unique: Vec<String>,
}

impl Metadata {
    /// Reads `<resource-agent>` (OCF RA API 1.0 and 1.1).
    ///
    /// # Errors
    /// When it is no XML, or not that.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_METADATA {
            return Err(format!("{} bytes of meta-data are too many", text.len()));
        }
        let options =
            roxmltree::ParsingOptions { allow_dtd: true, nodes_limit: 20_000, ..Default::default() };
        let document =
            roxmltree::Document::parse_with_options(text, options).map_err(|error| error.to_string())?;
        let root = document.root_element();
        if !root.has_tag_name("resource-agent") {
            return Err(format!("<{}> instead of <resource-agent>", root.tag_name().name()));
        }
        let mut metadata = Self::default();
        for action in root.descendants().filter(|node| node.has_tag_name("action")) {
            let Some(name) = action.attribute("name") else { continue };
            let duration = |attribute| action.attribute(attribute).and_then(duration::parse);
            // Of several monitors (roles, depths) the first is the plain one.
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

    /// Parameters whose values together no two resources may have.
    pub fn unique(&self) -> &[String] {
        &self.unique
    }

    /// How long an action may take.
    pub fn timeout(&self, action: &str) -> Option<Duration> {
        self.actions.get(action)?.0.filter(|time| !time.is_zero())
    }

    /// How often a monitor shall run.
    pub fn interval(&self) -> Option<Duration> {
        self.actions.get("monitor")?.1.filter(|time| !time.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_actions() {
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
    fn what_is_no_metadata_is_refused() {
        for text in ["", "<", "<a/>", "<resource-agent>"] {
            assert!(Metadata::parse(text).is_err(), "{text}");
        }
        let bomb = r#"<!DOCTYPE b [<!ENTITY a "aaaaaaaaaa"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;"><!ENTITY c "&b;&b;&b;&b;&b;&b;&b;">]><resource-agent>&c;&c;&c;</resource-agent>"#;
        // Either refused or small: never an explosion.
        let _ = Metadata::parse(bomb);
        assert!(Metadata::parse(&"x".repeat(MAX_METADATA + 1)).is_err());
    }
}
