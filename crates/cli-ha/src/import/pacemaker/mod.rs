//! Imports a Pacemaker cluster from the output of `cibadmin -Q`, `pcs config` or `crm configure show`.
//!
//! Each format is parsed into the tree of a CIB ([`element`]), which [`cib`] reads into a [`cluster::Cluster`]. The other
//! modules translate that. Every part of the input is translated, listed as irrelevant, or reported.

mod cib;
mod clones;
mod cluster;
mod element;
mod fencing;
mod groups;
mod operations;
mod options;
mod order;
mod placement;
mod relations;
mod rules;
mod text;
mod values;

use self::element::Element;
use super::report::Report;
use super::secrets::Secrets;
use crate::draft::Draft;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Xml,
    Pcs,
    Crm,
}

impl Format {
    pub fn detect(text: &str) -> Option<Self> {
        let has_line =
            |starts: &[&str]| text.lines().any(|line| starts.iter().any(|start| line.starts_with(start)));
        if text.trim_start().starts_with('<') {
            Some(Self::Xml)
        } else if has_line(&["Pacemaker Nodes:", "Stonith Devices:", "Resources:"]) {
            Some(Self::Pcs)
        } else if has_line(&["primitive ", "property ", "xml <"]) {
            Some(Self::Crm)
        } else {
            None
        }
    }
}

/// Translates a cluster. Fails if the text is not a complete Pacemaker configuration.
pub(super) fn import(
    text: &str,
    format: Format,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Result<Draft, String> {
    let root = match format {
        Format::Xml => Element::from_xml(text, 1)?,
        Format::Pcs => text::pcs::parse(text, report),
        Format::Crm => text::crm::parse(text, report),
    };
    let cluster = cib::read(&root, report)?;
    if cluster.nodes.is_empty() {
        return Err(
            "the input lists no cluster nodes; import the complete output of `cibadmin -Q`".to_owned()
        );
    }
    let settings = options::cluster_settings(&cluster.properties, report);
    let hosts = fencing::hosts(&cluster, secrets, report);
    let clones = clones::translate(&cluster, report);
    let groups = groups::translate(&cluster, &clones, report);
    let clones = clones.imported.into_iter().map(|clone| clone.draft).collect();
    Ok(Draft { cluster: settings, hosts, groups, clones, ..Draft::default() })
}

#[cfg(test)]
mod tests;
