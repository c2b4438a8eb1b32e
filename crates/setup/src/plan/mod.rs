//! Turns a site into the bundle of each host.

mod certificates;
mod check;
mod configuration;
mod connections;
pub(crate) mod seeds;
#[cfg(test)]
pub(crate) mod tests;
mod units;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_model::config::Problem;
use coordinatool_yaml::Node;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub(crate) use self::certificates::{Purpose, Signer};
pub(crate) use self::configuration::HA_FILE;
use self::configuration::REDIS_PASSWORD;
pub(crate) use self::connections::needed_ports;
use crate::bundle::{Bundle, FORMAT, File, FileKind, Members, Origin};
use crate::site::{self, Role, SECRETS_DIRECTORY, Site, is_secret_name_character};

/// Lists all certificates of the site for `ctool status` and `ctool doctor`, also those that no port shows.
const INVENTORY_FILE: &str = "/etc/coordinatool/certificates.json";

/// An issued certificate.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Credential {
    pub certificate: String,
    pub key: String,
    /// Seconds since the epoch.
    pub expires: u64,
    /// The digest of the certificate of its authority.
    pub authority: String,
}

/// The certificates of each host.
pub(crate) type Credentials = BTreeMap<String, BTreeMap<Purpose, Credential>>;

/// The authorities that hosts trust for one [`Signer`]: two during a replacement, and otherwise one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trusted {
    pub certificates: String,
    /// When the newest of them expires, in seconds since the epoch.
    pub expires: u64,
}

/// The keys and passwords from which bundles are made.
pub(crate) struct Material<'a> {
    pub origin: Origin,
    pub redis_password: &'a str,
    pub trusted: BTreeMap<Signer, Trusted>,
    pub credentials: &'a Credentials,
    /// The contents of the files in [`required_secrets`].
    pub secrets: &'a BTreeMap<String, String>,
}

/// Parses and checks a site file. The errors name `file`.
pub(crate) fn load(text: &str, file: &str) -> Result<Site, Vec<Problem>> {
    let site = site::read(text, file)?;
    let problems = check::problems(&site, file);
    if problems.is_empty() { Ok(site) } else { Err(problems) }
}

/// Returns the names of the files that the administrator must provide in `site-secrets`.
pub(crate) fn required_secrets(site: &Site) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for host in site.all_hosts() {
        names.extend(named_secrets(&configuration::files(site, &host)));
    }
    names.remove(REDIS_PASSWORD);
    names
}

fn named_secrets(files: &[File]) -> BTreeSet<String> {
    files.iter().flat_map(|file| secret_names(&file.content)).map(str::to_owned).collect()
}

/// Returns the names of the files in [`SECRETS_DIRECTORY`] that a configuration mentions.
fn secret_names(text: &str) -> impl Iterator<Item = &str> {
    let rests = text.split(SECRETS_DIRECTORY).skip(1);
    let names = rests.filter_map(|rest| rest.split(|character| !is_secret_name_character(character)).next());
    names.filter(|name| name.starts_with(char::is_alphanumeric))
}

/// Returns the bundle of a host. It is empty for a host that the site does not have.
pub(crate) fn bundle(site: &Site, host: &str, material: &Material<'_>) -> Bundle {
    let configuration = configuration::files(site, host);

    // The files that a configuration names come before it, so that an interrupted installation leaves no
    // service that cannot start.
    let mut files = certificate_files(site, host, material);
    for name in named_secrets(&configuration) {
        let content = match material.secrets.get(&name) {
            Some(content) => content.clone(),
            None if name == REDIS_PASSWORD => format!("{}\n", material.redis_password),
            None => continue,
        };
        files.push(File::new(format!("{SECRETS_DIRECTORY}{name}"), FileKind::Secret, content));
    }
    files.extend(configuration);
    if site.has_role(host, Role::Admin) {
        files.push(File::new(INVENTORY_FILE, FileKind::Inventory, inventory(site, material)));
    }

    let mut bundle = Bundle {
        format: FORMAT,
        origin: material.origin.clone(),
        host: host.to_owned(),
        units: units::Host { site, name: host, files: &files, material }.units(),
        files,
        members: Members {
            redis: site.hosts(Role::Redis).to_vec(),
            etcd: site.etcd_hosts().to_vec(),
            daemons: site.hosts(Role::Hsm).to_vec(),
        },
        redis_password: None,
        fence_agents: Vec::new(),
    };
    if site.has_role(host, Role::Redis) {
        bundle.redis_password = Some(material.redis_password.to_owned());
    }
    if site.has_role(host, Role::Managers) {
        bundle.fence_agents = fence_agents(site);
    }
    bundle
}

fn certificate_files(site: &Site, host: &str, material: &Material<'_>) -> Vec<File> {
    let mut files: Vec<File> = Vec::new();
    let mut purposes = Purpose::all_of(site, host);
    purposes.sort_by_key(|purpose| purpose.files());
    for purpose in purposes {
        let credential = material.credentials.get(host).and_then(|credentials| credentials.get(&purpose));
        let (Some(credential), Some(trusted)) = (credential, material.trusted.get(&purpose.signer())) else {
            continue;
        };

        let [authority, certificate, key] = purpose.files();
        if !files.iter().any(|file| file.path == authority) {
            files.push(File::new(authority, FileKind::Certificate, trusted.certificates.clone()));
        }
        let key = File::new(key, FileKind::Secret, credential.key.clone());
        files.push(File { group: purpose.group().map(str::to_owned), ..key });
        files.push(File::new(certificate, FileKind::Certificate, credential.certificate.clone()));
    }
    files
}

fn inventory(site: &Site, material: &Material<'_>) -> String {
    let mut entries = Vec::new();
    let mut signers = BTreeSet::new();
    for host in site.all_hosts() {
        for (purpose, credential) in material.credentials.get(&host).into_iter().flatten() {
            let [authority, certificate, _] = purpose.files();
            entries.push(inventory_entry(&host, &certificate, credential.expires, false));

            // All hosts have the same authorities, so each is listed only once.
            if signers.insert(purpose.signer())
                && let Some(trusted) = material.trusted.get(&purpose.signer())
            {
                entries.push(inventory_entry(&host, &authority, trusted.expires, true));
            }
        }
    }
    format!("[\n{}\n]\n", entries.join(",\n"))
}

fn inventory_entry(host: &str, path: &str, expires: u64, is_authority: bool) -> String {
    json!({"host": host, "path": path, "expires": expires, "is_authority": is_authority}).to_string()
}

fn fence_agents(site: &Site) -> Vec<String> {
    let levels = site.fencing.values().flatten();
    let devices = levels.flat_map(|level| level.items().unwrap_or(std::slice::from_ref(level)));
    let agents: BTreeSet<&str> =
        devices.filter_map(|device| device.get("agent").and_then(Node::text)).collect();
    agents.into_iter().map(str::to_owned).collect()
}
