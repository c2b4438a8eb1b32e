//! Loads a configuration from text, collecting all errors and warnings.

use std::collections::BTreeMap;

use coordinatool_alert::receiver::{HA_DIALECT, read_receivers};
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_yaml::{Field, Location, Node, Place, Problem, Reader};

use super::check::Locations;
use super::file_systems::Systems;
use super::model::Config;
use super::{check, clones, etcd, groups, halo_pairs, host, keys, resource, settings};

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
    fn file_stem(&self) -> Option<&str> {
        self.name.strip_suffix(".yaml")?.rsplit('/').next()
    }
}

/// The index of the main file in a [`Place`]. The files of `ha.d` follow it.
const MAIN_FILE: usize = 0;

const TOML_ERROR: &str =
    "this file is in TOML, the format that HALO used until January 2026; only YAML is supported";
/// The hint for a file in TOML. The suggested command prints JSON, which is valid YAML.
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

/// Like [`load`], but also loads the files of `ha.d`. `file` is the name of the main file, whose content is
/// `text`. Nothing is read from disk.
///
/// # Errors
/// Returns all errors, grouped by file.
pub fn load_with(text: &str, file: &str, extra_files: &[File]) -> Result<Loaded, Vec<Problem>> {
    let names = [file].into_iter().chain(extra_files.iter().map(|file| file.name.as_str()));
    let mut reader = Reader::new(&HA_DIALECT, names.map(str::to_owned).collect());

    // Parse all files before giving up, so that their syntax errors are reported together.
    let root = reader.parse(text, MAIN_FILE);
    if root.as_ref().and_then(Node::entries).is_none() && is_toml(text) {
        return Err(vec![Problem::of_file(file, TOML_ERROR).hint(TOML_HINT)]);
    }
    let extra_roots: Vec<Node> = extra_files
        .iter()
        .zip(MAIN_FILE + 1..)
        .filter_map(|(file, number)| reader.parse(&file.text, number))
        .collect();
    let root = match root {
        Some(root) if reader.errors.is_empty() => halo_pairs::to_current_format(&mut reader, root),
        _ => return Err(reader.errors),
    };

    let Some(fields) = reader.mapping_with_keys(reader.root(&root), &keys::TOP.names()) else {
        return Err(reader.errors);
    };
    let (mut config, locations) = read_sections(&mut reader, &fields, extra_files, &extra_roots);
    check::check(&mut reader, &config, &locations);
    etcd::check(&mut reader, &config, &locations);

    // With etcd, the configuration is stored there as one text, from which the next leader loads it.
    if config.settings.etcd.is_some() {
        config.source = Some(etcd::source(&root, &extra_roots).into());
    }

    // The problems of the main file come first.
    for problems in [&mut reader.errors, &mut reader.warnings] {
        problems.sort_by_key(|problem| {
            (problem.file != file, problem.file.clone(), problem.line, problem.column)
        });
    }
    if !reader.errors.is_empty() {
        return Err(reader.errors);
    }

    let in_extra_files = locations.resources.iter().filter(|(_, at)| at.place.file != MAIN_FILE);
    Ok(Loaded {
        file: file.to_owned(),
        host_lines: locations.hosts.iter().map(|(id, at)| (id.clone(), at.place.line)).collect(),
        resource_lines: resource_lines(&config, &locations),
        resource_files: in_extra_files.map(|(id, at)| (id.clone(), reader.file(at).to_owned())).collect(),
        secrets: reader.inline_secrets.into_iter().map(|at| (at.place.line, at.path)).collect(),
        warnings: reader.warnings,
        config,
    })
}

/// Returns the line of each resource. The resources of a clone's instances get the line of the clone's root.
fn resource_lines(config: &Config, locations: &Locations) -> BTreeMap<ResourceId, usize> {
    let mut lines: BTreeMap<ResourceId, usize> =
        locations.resources.iter().map(|(id, at)| (id.clone(), at.place.line)).collect();
    for group in config.groups.values() {
        if let Some(clone) = &group.clone_of
            && let Some(&line) = lines.get(clone.as_str())
        {
            lines.extend(group.members.iter().map(|member| (member.clone(), line)));
        }
    }
    lines
}

/// Returns the top-level keys that the main file needs but does not have.
fn missing_sections(fields: &Field<'_>, has_targets: bool) -> Vec<&'static str> {
    let mut required = vec!["hosts"];

    // Groups of processes generate their own resources.
    if fields.get("resource_groups").node.is_some_and(|groups| !groups::are_processes(groups)) {
        required.push("resources");
    }

    // A file with resources needs `resource_groups`. The exception is a file that has both clones and
    // targets: its resources may all belong to the clones, and the targets generate their own groups.
    let needs_groups = if fields.has("clones") { !has_targets } else { fields.has("resources") };
    if needs_groups {
        required.push("resource_groups");
    }

    required.retain(|key| !fields.has(key));
    required
}

/// Reads the sections of the main file, and the files of `ha.d`, whose trees are `extra_roots`. Problems go
/// to `reader`, and the configuration is usable only if there is no error.
fn read_sections(
    reader: &mut Reader,
    fields: &Field<'_>,
    extra_files: &[File],
    extra_roots: &[Node],
) -> (Config, Locations) {
    let settings = settings::read(reader, fields.get("cluster"));
    let notify = read_receivers(reader, &fields.get("notify"));
    let mut config = Config { settings, notify, ..Config::default() };

    let groups = fields.get("resource_groups");
    let has_targets = fields.has("file_systems") || !extra_files.is_empty();
    let missing_sections = missing_sections(fields, has_targets);
    for key in &missing_sections {
        reader.error(&Location::new(Place::default(), key), "this required key is missing");
    }

    let hosts = host::read(reader, &fields.get("hosts"));
    let (mut raw, mut index) = resource::read(reader, &fields.get("resources"));
    let mut systems = Systems::default();
    for item in reader.list(&fields.get("file_systems")).unwrap_or_default() {
        systems.read(reader, item, None, &hosts);
    }
    for (file, root) in extra_files.iter().zip(extra_roots) {
        systems.read(reader, reader.root(root), file.file_stem(), &hosts);
    }

    // Pools and targets become ordinary resources and groups.
    let written_count = raw.len();
    let generated_groups = systems.add_generated_resources(reader, &mut raw, &mut index);
    let generated = raw[written_count..].iter().map(|raw| raw.spec.id.clone()).collect();
    let resource_locations = raw.iter().map(|raw| (raw.spec.id.clone(), raw.at.clone())).collect();

    // If `resource_groups` is missing, further errors would only be consequences of that.
    if !missing_sections.contains(&"resource_groups") {
        let clones = clones::read(reader, &fields.get("clones"), &hosts);
        (config.groups, config.resources) =
            groups::read(reader, &groups, generated_groups, clones, &hosts, raw, &mut index);
        config.file_systems = systems.resolve(reader, &config);
    }

    config.hosts = hosts.all;
    (config, Locations { hosts: hosts.locations, resources: resource_locations, generated })
}

#[cfg(test)]
#[path = "load_tests.rs"]
mod tests;
