//! Imports a Pacemaker cluster from the output of `cibadmin -Q`, `pcs config` or `crm configure show`.
//!
//! Each format is parsed into the tree of a CIB ([`element`]), which [`cib`] reads into a
//! [`cluster::Cluster`]. The other modules translate that. Every part of the input is translated, listed as
//! irrelevant, or reported.

mod cib;
mod clones;
mod cluster;
mod element;
mod error;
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
pub(crate) use self::error::InvalidInput;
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
    pub(super) fn detect(text: &str) -> Option<Self> {
        if text.trim_start().starts_with('<') {
            Some(Self::Xml)
        } else if has_line_starting_with(text, &["Pacemaker Nodes:", "Stonith Devices:", "Resources:"]) {
            Some(Self::Pcs)
        } else if has_line_starting_with(text, &["primitive ", "property ", "xml <"]) {
            Some(Self::Crm)
        } else {
            None
        }
    }
}

fn has_line_starting_with(text: &str, prefixes: &[&str]) -> bool {
    text.lines().any(|line| prefixes.iter().any(|prefix| line.starts_with(prefix)))
}

/// Translates a cluster. Fails if the text is not a complete Pacemaker configuration.
pub(super) fn import(
    text: &str,
    format: Format,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Result<Draft, InvalidInput> {
    let root = match format {
        Format::Xml => Element::from_xml(text, 1)?,
        Format::Pcs => text::pcs::parse(text, report),
        Format::Crm => text::crm::parse(text, report),
    };
    let cluster = cib::read(&root, report)?;
    if cluster.nodes.is_empty() {
        return Err(InvalidInput::NoNodes);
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
