//! From a file's text to a configuration, or to everything that is wrong with it.

use std::collections::BTreeMap;

use super::model::Config;
use super::problem::Problem;
use super::read::{At, Field, Reader};
use super::yaml::{self, Place};
use super::{check, clones, etcd, groups, halo_pairs, host, keys, notify, resource, settings};
use crate::ha::ids::{HostId, ResourceId};

/// A configuration, and what there is to say about it.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// What looks wrong, but can be used. In the order of the file.
    pub warnings: Vec<Problem>,
    /// The file, as it was named to [`load`].
    pub file: String,
    /// The line of each host.
    pub host_lines: BTreeMap<HostId, usize>,
    /// The line of each resource.
    pub resource_lines: BTreeMap<ResourceId, usize>,
    /// Line and key of each secret that is written in the file itself.
    pub secrets: Vec<(usize, String)>,
}

const TOML: &str = "this is TOML, which HALO read until January 2026";
/// What it prints is JSON, and so YAML.
const FROM_TOML: &str = "python3 -c 'import json, sys, tomllib; print(json.dumps(tomllib.load(sys.stdin.buffer), indent=1))' \
                         < OLD > NEW writes it as this program reads it";

fn is_toml(text: &str) -> bool {
    text.lines().any(|line| line.trim_end() == "[[hosts]]")
}

/// Reads a configuration: HALO's YAML (or JSON) with optional keys, see [`keys`], also in its form until July 2026. Files with secrets are not read, and
/// nothing is looked up; `file` is only for the messages.
///
/// # Errors
/// Everything that is wrong, in the order of the file.
pub fn load(text: &str, file: &str) -> Result<Loaded, Vec<Problem>> {
    let mut reader = Reader::new(file);
    let root = match yaml::parse(text) {
        Ok(root) if root.entries().is_some() => root,
        _ if is_toml(text) => return Err(vec![Problem::of_file(file, TOML).hint(FROM_TOML)]),
        Ok(root) => root,
        Err(faults) => {
            faults.into_iter().for_each(|fault| reader.fault(fault));
            return Err(reader.errors);
        }
    };
    let root = halo_pairs::current(&mut reader, root);
    let mut config = Config::default();
    let mut host_lines = BTreeMap::new();
    let mut resource_lines: BTreeMap<ResourceId, usize> = BTreeMap::new();
    if let Some(fields) = reader.fields(Field::new(&root, String::new()), &keys::TOP) {
        config.settings = settings::read(&mut reader, fields.get("cluster"));
        config.notify = notify::read(&mut reader, &fields.get("notify"));
        // Groups of processes need none.
        let needs_none = fields.get("resource_groups").node.is_some_and(groups::are_processes);
        for key in ["hosts", "resources", "resource_groups"] {
            if !(fields.has(key) || key == "resources" && needs_none) {
                reader.error(&At::new(Place::default(), key), "this key is missing");
            }
        }
        let hosts = host::read(&mut reader, &fields.get("hosts"));
        let (raw, mut index) = resource::read(&mut reader, &fields.get("resources"));
        host_lines = hosts.places.iter().map(|(id, at)| (id.clone(), at.place.line)).collect();
        resource_lines = raw.iter().map(|raw| (raw.spec.id.clone(), raw.at.place.line)).collect();
        let resource_places = raw.iter().map(|raw| (raw.spec.id.clone(), raw.at.clone())).collect();
        if fields.has("resource_groups") {
            let clones = clones::read(&mut reader, &fields.get("clones"), &hosts);
            (config.groups, config.resources) =
                groups::read(&mut reader, &fields.get("resource_groups"), clones, &hosts, raw, &mut index);
        }
        for group in config.groups.values() {
            let line = group.clone_of.as_ref().and_then(|clone| resource_lines.get(clone.as_str()).copied());
            resource_lines.extend(group.members.iter().filter_map(|member| Some((member.clone(), line?))));
        }
        config.hosts = hosts.all;
        let places = check::Places { hosts: hosts.places, resources: resource_places };
        check::check(&mut reader, &config, &places);
        etcd::check(&mut reader, &config, &places);
        config.source = config.settings.etcd.as_ref().map(|_| etcd::source(&root).into());
    }
    let in_order =
        |problems: &mut Vec<Problem>| problems.sort_by_key(|problem| (problem.line, problem.column));
    in_order(&mut reader.errors);
    in_order(&mut reader.warnings);
    if !reader.errors.is_empty() {
        return Err(reader.errors);
    }
    let secrets = reader.secrets.into_iter().map(|at| (at.place.line, at.path)).collect();
    let warnings = reader.warnings;
    Ok(Loaded { config, warnings, file: file.to_owned(), host_lines, resource_lines, secrets })
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
