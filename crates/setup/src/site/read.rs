//! Parses the site file.

use std::path::Path;

use coordinatool_config::KEYS as HSM_KEYS;
use coordinatool_ha_model::config::may_be_secret;
use coordinatool_yaml::{Dialect, ErrorLocation, Field, Key, Node, NullValue, Problem, Reader};

use super::values;
use super::{Role, Site, fencing, hosts};

const DIALECT: Dialect = Dialect {
    null: NullValue::Missing,
    errors_at: ErrorLocation::ValueWithPath,
    allows_extension_keys: false,
    max_errors: usize::MAX,
};

const KEYS: [&str; 9] = ["name", "hosts", "mount", "archive", "fencing", "ha", "hsm", "policy", "web"];
const DEFAULT_NAME: &str = "lustre";

/// The keys whose values follow from the roles. Another value would disconnect the services.
const OWN_CLUSTER_KEYS: &[&str] = &["name", "etcd", "etcd_certificate"];
const OWN_POLICY_KEYS: &[&str] = &["mount", "api_listen", "hsm_daemon", "tls_ca", "tls_cert", "tls_key"];
const OWN_WEB_KEYS: &[&str] = &["observe_tls", "certificate"];
const OWN_HSM_KEYS: &[&str] = &[
    "api_listen",
    "client_id",
    "destination",
    "failover",
    "host",
    "observers",
    "plain",
    "redis_host",
    "redis_master",
    "redis_password_file",
    "redis_sentinel",
    "redis_sentinel_password_file",
    "redis_tls",
    "redis_tls_ca",
    "redis_tls_cert",
    "redis_tls_key",
    "store",
    "tls",
    "tls_ca",
    "tls_cert",
    "tls_key",
    "tls_port",
];

/// Parses the text of a site file. The errors name `file`, and are in the order of their lines.
pub(crate) fn read(text: &str, file: &str) -> Result<Site, Vec<Problem>> {
    let mut reader = Reader::new(&DIALECT, vec![file.to_owned()]);
    let mut site = Site { name: DEFAULT_NAME.to_owned(), ..Site::default() };
    if let Some(root) = reader.parse(text, 0) {
        let root = reader.root(&root);
        read_root(&mut reader, &root, &mut site);
    }

    reader.errors.sort_by_key(|problem| problem.line);
    if reader.errors.is_empty() { Ok(site) } else { Err(reader.errors) }
}

/// Stops after an error in `hosts`, because the other keys are checked against the roles.
fn read_root(reader: &mut Reader, root: &Field<'_>, site: &mut Site) {
    reader.mapping_with_keys(root.clone(), &KEYS);
    let Some(hosts) = root.find("hosts") else {
        return reader.error(&root.at, "the key `hosts` is missing");
    };
    hosts::read(reader, &hosts, site);
    if !reader.errors.is_empty() {
        return;
    }
    check_sections(reader, root, site);

    if let Some(name) = root.find("name") {
        site.name = read_name(reader, &name);
    }
    if let Some(mount) = root.find("mount") {
        site.mount = read_mount(reader, &mount);
    }
    if let Some(archive) = root.find("archive") {
        site.destinations = read_archive(reader, &archive, site.mount.as_deref());
    }
    if let Some(devices) = root.find("fencing") {
        fencing::read(reader, &devices, site);
    }

    // The remaining keys are copied into the services' own files.
    if let Some(ha) = root.find("ha") {
        site.ha = read_settings(reader, &ha, &["hosts"]);
        if let Some(cluster) = ha.find("cluster") {
            read_settings(reader, &cluster, OWN_CLUSTER_KEYS);
        }
    }
    if let Some(policy) = root.find("policy") {
        site.policy = read_settings(reader, &policy, OWN_POLICY_KEYS);
    }
    if let Some(hsm) = root.find("hsm") {
        reader.mapping_with_keys(hsm.clone(), &HSM_KEYS.iter().map(|key| key.name).collect::<Vec<_>>());
        site.hsm = read_lines(reader, &hsm, OWN_HSM_KEYS);
    }
    if let Some(web) = root.find("web") {
        site.web = read_lines(reader, &web, OWN_WEB_KEYS);
    }
}

/// Reports each key that a role requires and the file lacks, and each key that no host would use.
fn check_sections(reader: &mut Reader, root: &Field<'_>, site: &Site) {
    use Role::{Hsm, Managers, Movers, Policy, Web};

    // Each entry has a key, the roles that require the key, and the roles that use it.
    let sections: [(&str, &[Role], &[Role]); 7] = [
        ("mount", &[Hsm, Movers, Policy], &[Hsm, Movers, Policy]),
        ("archive", &[Movers], &[Movers, Policy]),
        ("fencing", &[Managers], &[Managers]),
        ("ha", &[], &[Managers]),
        ("hsm", &[], &[Hsm]),
        ("policy", &[Policy], &[Policy]),
        ("web", &[], &[Web]),
    ];
    for (key, required_by, used_by) in sections {
        match (root.find(key), required_by.iter().find(|role| site.uses(**role))) {
            (None, Some(role)) => {
                let hosts = root.get("hosts").get(role.key());
                reader.error(&hosts.at, format!("this role needs the top-level key `{key}`"));
            }
            (Some(section), _) if !used_by.iter().any(|role| site.uses(*role)) => {
                let roles = used_by.iter().map(|role| role.key()).collect::<Vec<_>>().join(" or ");
                reader
                    .error(&section.at, format!("no host has the role {roles}; add one, or delete this key"));
            }
            _ => {}
        }
    }
}

fn read_name(reader: &mut Reader, field: &Field<'_>) -> String {
    let name = values::line(reader, field).unwrap_or(DEFAULT_NAME);
    if !name.chars().all(|character| character.is_ascii_alphanumeric() || "-_".contains(character)) {
        reader.error(&field.at, "use only letters, digits, - and _");
    }
    name.to_owned()
}

/// Returns the path without a trailing or repeated slash, as the mount table has it.
fn read_mount(reader: &mut Reader, field: &Field<'_>) -> Option<String> {
    let text = values::line(reader, field)?;
    let parts: Vec<&str> = text.split('/').filter(|part| !part.is_empty()).collect();
    let is_plain = |part: &&str| ![".", ".."].contains(part) && !part.contains([' ', '\\']);
    if !text.starts_with('/') || parts.is_empty() || !parts.iter().all(is_plain) {
        reader.error(&field.at, "expected an absolute path without spaces, such as /mnt/lustre");
    }
    Some(format!("/{}", parts.join("/")))
}

/// Reads the destinations of archive 1, or a mapping from archive ids to their destinations.
fn read_archive(reader: &mut Reader, archive: &Field<'_>, mount: Option<&str>) -> Vec<(u32, String)> {
    let mut by_id = Vec::new();
    for (id, field) in archive.entries() {
        match id.text.parse() {
            Ok(number @ 1..) => by_id.push((number, field)),
            _ => {
                let at = archive.at.reported_at(id.place);
                reader.error(&at, "expected an archive id, which is a number of 1 or more");
            }
        }
    }
    if archive.node.and_then(Node::entries).is_none() {
        by_id.push((1, archive.clone()));
    }

    let mut destinations = Vec::new();
    for (id, field) in by_id {
        let lines = values::lines(reader, &field);
        if !(1..=2).contains(&lines.len()) {
            reader.error(&field.at, "an archive has one or two destinations");
        }
        for line in lines {
            if !Path::new(line).is_absolute() && !line.starts_with("s3://") {
                reader.error(&field.at, "expected an absolute path or an s3:// URL");
            } else if line.starts_with("s3://") && may_be_secret("", line) {
                let message = "the site file must contain no secret; use the URL's option `credentials`";
                reader.error(&field.at, message);
            } else if mount.is_some_and(|mount| Path::new(line).starts_with(mount)) {
                reader.error(&field.at, "the archive must be outside the Lustre file system");
            }
            destinations.push((id, line.to_owned()));
        }
    }
    destinations
}

/// Returns the keys of a section. Those in `own` are errors.
fn read_settings(reader: &mut Reader, section: &Field<'_>, own: &[&str]) -> Vec<(Key, Node)> {
    let entries = reader.value(section, "a mapping", Node::entries).unwrap_or_default();
    for (key, _) in entries.iter().filter(|(key, _)| own.contains(&key.text.as_str())) {
        let message = format!("setup sets `{}` itself; delete this key", key.text);
        reader.error(&section.at.reported_at(key.place), message);
    }
    entries.to_vec()
}

/// Like [`read_settings`], for a file with one key on each line. A list repeats its key.
fn read_lines(reader: &mut Reader, section: &Field<'_>, own: &[&str]) -> Vec<(String, String)> {
    read_settings(reader, section, own);

    let mut lines = Vec::new();
    for (key, field) in section.entries() {
        if !key.text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_') {
            let at = section.at.reported_at(key.place);
            reader.error(&at, "a key consists of lower-case letters, digits and _");
            continue;
        }
        for line in values::lines(reader, &field) {
            lines.push((key.text.clone(), line.to_owned()));
        }
    }
    lines
}
