//! Loads a configuration from text, collecting all errors and warnings.

use std::collections::BTreeMap;

use super::file_systems::Systems;
use super::model::Config;
use super::problem::Problem;
use super::read::{Field, Location, Reader};
use super::yaml::{self, Node, Place};
use super::{check, clones, etcd, groups, halo_pairs, host, keys, notify, resource, settings};
use crate::ids::{HostId, ResourceId};

/// A valid configuration, with its warnings and source locations.
#[derive(Debug, Clone)]
pub struct Loaded {
    pub config: Config,
    /// Problems that do not prevent loading, in file order.
    pub warnings: Vec<Problem>,
    /// The file name that was passed to [`load`].
    pub file: String,
    /// The line of each host.
    pub host_lines: BTreeMap<HostId, usize>,
    /// The line of each resource.
    pub resource_lines: BTreeMap<ResourceId, usize>,
    /// The file of each resource that is defined outside the main file.
    pub resource_files: BTreeMap<ResourceId, String>,
    /// The line and key of each secret that is written inline in the file.
    pub secrets: Vec<(usize, String)>,
}

impl Loaded {
    /// Returns the file and line where a resource is defined.
    pub fn place_of(&self, id: &ResourceId) -> (&str, usize) {
        (self.resource_files.get(id).unwrap_or(&self.file), self.resource_lines.get(id).copied().unwrap_or(0))
    }
}

/// A file in `ha.d`, which defines one file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    /// The path, for messages. If it ends in `NAME.yaml`, the file system must be named `NAME`.
    pub name: String,
    /// The file's content.
    pub text: String,
}

impl File {
    fn stem(&self) -> Option<&str> {
        self.name.strip_suffix(".yaml")?.rsplit('/').next()
    }
}

const TOML_ERROR: &str =
    "this file is in TOML, the format that HALO used until January 2026; only YAML is supported";
/// The command prints JSON, which is valid YAML.
const TOML_HINT: &str = "convert it with: python3 -c 'import json, sys, tomllib; \
     print(json.dumps(tomllib.load(sys.stdin.buffer), indent=1))' < OLD > NEW";

fn is_toml(text: &str) -> bool {
    text.lines().any(|line| line.trim_end() == "[[hosts]]")
}

/// Loads a configuration in HALO's YAML (or JSON) format with the optional [`keys`]. HALO's format from
/// before July 2026 is also accepted. This does no I/O: secret files are not read, names are not resolved,
/// and `file` is used only in messages.
///
/// # Errors
/// Returns all errors, in file order.
pub fn load(text: &str, file: &str) -> Result<Loaded, Vec<Problem>> {
    load_with(text, file, &[])
}

/// Like [`load`], but also loads the files of `ha.d`.
///
/// # Errors
/// Returns all errors, grouped by file.
pub fn load_with(text: &str, file: &str, extra_files: &[File]) -> Result<Loaded, Vec<Problem>> {
    let names = [file].into_iter().chain(extra_files.iter().map(|file| file.name.as_str()));
    let mut reader = Reader::new(names.map(str::to_owned).collect());
    let mut parse = |text, number| {
        yaml::parse(text, number)
            .map_err(|faults| faults.into_iter().for_each(|fault| reader.fault(fault)))
            .ok()
    };
    let root = parse(text, 0);
    if root.as_ref().and_then(Node::entries).is_none() && is_toml(text) {
        return Err(vec![Problem::of_file(file, TOML_ERROR).hint(TOML_HINT)]);
    }
    let roots: Vec<Node> =
        extra_files.iter().zip(1..).filter_map(|(file, number)| parse(&file.text, number)).collect();
    let Some(root) = root.filter(|_| reader.errors.is_empty()) else { return Err(reader.errors) };
    let root = halo_pairs::current(&mut reader, root);
    let Some(fields) = reader.fields(Field::new(&root, String::new()), &keys::TOP) else {
        return Err(reader.errors);
    };
    let (mut config, places) = read(&mut reader, &fields, extra_files.iter().zip(&roots));
    check::check(&mut reader, &config, &places);
    etcd::check(&mut reader, &config, &places);
    config.source = config.settings.etcd.as_ref().map(|_| etcd::source(&root, &roots).into());
    for problems in [&mut reader.errors, &mut reader.warnings] {
        problems.sort_by_key(|problem| {
            (problem.file != file, problem.file.clone(), problem.line, problem.column)
        });
    }
    if !reader.errors.is_empty() {
        return Err(reader.errors);
    }
    let host_lines = places.hosts.iter().map(|(id, at)| (id.clone(), at.place.line)).collect();
    let mut resource_lines: BTreeMap<ResourceId, usize> =
        places.resources.iter().map(|(id, at)| (id.clone(), at.place.line)).collect();
    for group in config.groups.values() {
        let line = group.clone_of.as_ref().and_then(|clone| resource_lines.get(clone.as_str()).copied());
        resource_lines.extend(group.members.iter().filter_map(|member| Some((member.clone(), line?))));
    }
    let elsewhere = places.resources.iter().filter(|(_, at)| at.place.file > 0);
    let resource_files = elsewhere.map(|(id, at)| (id.clone(), reader.file(at).to_owned())).collect();
    let secrets = reader.secrets.into_iter().map(|at| (at.place.line, at.path)).collect();
    let file = file.to_owned();
    let warnings = reader.warnings;
    Ok(Loaded { config, warnings, file, host_lines, resource_lines, resource_files, secrets })
}

fn read<'a>(
    reader: &mut Reader,
    fields: &Field<'_>,
    extra_files: impl Iterator<Item = (&'a File, &'a Node)>,
) -> (Config, check::Locations) {
    let settings = settings::read(reader, fields.get("cluster"));
    let mut config =
        Config { settings, notify: notify::read(reader, &fields.get("notify")), ..Config::default() };
    // `resources` and `resource_groups` are optional if the servers run nothing yet, or only file systems.
    // Process groups need no `resources`.
    let groups = fields.get("resource_groups");
    // Clones may exist only to serve targets, which generate their own groups.
    let mut extra_files = extra_files.peekable();
    let has_targets = fields.has("file_systems") || extra_files.peek().is_some();
    let needs_groups = if fields.has("clones") { !has_targets } else { fields.has("resources") };
    let needs_resources = groups.node.is_some_and(|groups| !groups::are_processes(groups));
    for (key, is_needed) in
        [("hosts", true), ("resources", needs_resources), ("resource_groups", needs_groups)]
    {
        if is_needed && !fields.has(key) {
            reader.error(&Location::new(Place::default(), key), "this required key is missing");
        }
    }
    let hosts = host::read(reader, &fields.get("hosts"));
    let (mut raw, mut index) = resource::read(reader, &fields.get("resources"));
    let mut systems = Systems::default();
    for item in reader.list(&fields.get("file_systems")).unwrap_or_default() {
        systems.read(reader, item, None, &hosts);
    }
    for (file, root) in extra_files {
        systems.read(reader, Field::new(root, String::new()), file.stem(), &hosts);
    }
    let written = raw.len();
    let of_targets = systems.join(reader, &mut raw, &mut index);
    let derived = raw[written..].iter().map(|raw| raw.spec.id.clone()).collect();
    let resources = raw.iter().map(|raw| (raw.spec.id.clone(), raw.at.clone())).collect();
    if groups.node.is_some() || !needs_groups {
        let clones = clones::read(reader, &fields.get("clones"), &hosts);
        (config.groups, config.resources) =
            groups::read(reader, &groups, of_targets, clones, &hosts, raw, &mut index);
        config.file_systems = systems.resolve(reader, &config);
    }
    config.hosts = hosts.all;
    (config, check::Locations { hosts: hosts.places, resources, derived })
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
