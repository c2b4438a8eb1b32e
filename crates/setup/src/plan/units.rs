//! Decides which services run on a host, and which changes make each of them restart or reload.
//!
//! coordinatool's programs read changed certificates by themselves, so most units do not depend on them.

use coordinatool_config::{KEYS, Owner};
use coordinatool_yaml::{Key, Node};

use super::certificates::Purpose;
use super::configuration::{
    AGENT_OPTIONS_FILE, HA_FILE, HSM_FILE, MANAGER_OPTIONS_FILE, OBSERVER_OPTIONS_FILE, POLICY_FILE, Setting,
    WEB_FILE, cluster_settings, daemon_settings, mover_files, mover_settings,
};
use super::yaml::Yaml;
use super::{Material, secret_names, seeds};
use crate::bundle::{Destination, File, Unit, digest};
use crate::service::Service;
use crate::site::{Role, SECRETS_DIRECTORY, Site};

/// The keys of `policy.yaml` that a reload cannot change, in addition to those that start with `api_`.
const POLICY_RESTART_KEYS: [&str; 6] =
    ["scan_threads", "state_dir", "postgres_url_file", "journal_dir", "metrics_listen", "user_listen"];

/// The daemon reloads `observers`, and uses `host` only to find its own name. So a new MDS or standby does
/// not make the active daemon hand over. `destination` concerns a policy engine on the same host.
const KEYS_WITHOUT_DAEMON_RESTART: [&str; 3] = ["host", "observers", "destination"];

/// A host with its files.
pub(super) struct Host<'a> {
    pub site: &'a Site,
    pub name: &'a str,
    pub files: &'a [File],
    pub material: &'a Material<'a>,
}

/// The settings of a service, as text. Only their digests are stored and compared.
struct Inputs {
    /// The settings that the service reads only when it starts.
    restart: String,
    /// The settings that the service can apply while it runs.
    reload: String,
}

impl Host<'_> {
    pub(super) fn units(&self) -> Vec<Unit> {
        self.services().into_iter().map(|service| self.unit(service)).collect()
    }

    fn services(&self) -> Vec<Service> {
        let site = self.site;
        let mut services = Vec::new();
        for role in site.roles(self.name) {
            services.extend_from_slice(match role {
                Role::Redis => &[Service::Redis, Service::Sentinel],
                Role::Managers if site.etcd_hosts().is_empty() => &[Service::Manager],
                Role::Managers => &[Service::Etcd, Service::Manager],
                Role::Mds | Role::Oss if site.uses(Role::Managers) => &[Service::Agent, Service::Observer],
                Role::Mds | Role::Oss => &[Service::Observer],
                Role::Hsm => &[Service::Daemon],
                Role::Movers => &[Service::Mover],
                Role::Policy => &[Service::Policy],
                Role::Web => &[Service::Web],
                Role::Admin => &[],
            });
        }
        services.sort();
        services.dedup();
        services
    }

    fn unit(&self, service: Service) -> Unit {
        let Inputs { restart, reload } = self.inputs(service);
        let mut unit = Unit {
            service,
            mount: None,
            directories: Vec::new(),
            destinations: Vec::new(),
            configuration: self.configuration(service).iter().map(|path| (*path).to_owned()).collect(),
            restart_digest: digest(&restart),
            reload_digest: digest(&reload),
            seed: self.seed(service),
        };

        if matches!(service, Service::Daemon | Service::Mover | Service::Policy) {
            unit.mount.clone_from(&self.site.mount);
        }
        if matches!(service, Service::Mover | Service::Policy) {
            let destinations = self.site.destinations.iter().map(|(_, destination)| destination);
            unit.directories =
                destinations.filter(|destination| destination.starts_with('/')).cloned().collect();
        }
        if service == Service::Mover {
            unit.destinations =
                self.site.destinations.iter().map(|(id, text)| Destination::new(*id, text)).collect();
        }
        unit
    }

    fn configuration(&self, service: Service) -> &'static [&'static str] {
        match service {
            Service::Redis | Service::Sentinel | Service::Etcd => &[],
            Service::Agent => &[AGENT_OPTIONS_FILE],
            Service::Observer => &[OBSERVER_OPTIONS_FILE],
            Service::Manager => &[MANAGER_OPTIONS_FILE, HA_FILE],
            Service::Daemon => &[HSM_FILE],
            Service::Mover => mover_files(self.site, self.name),
            Service::Policy => &[POLICY_FILE, HSM_FILE],
            Service::Web => &[WEB_FILE],
        }
    }

    fn inputs(&self, service: Service) -> Inputs {
        let site = self.site;
        match service {
            Service::Redis => {
                Inputs { restart: String::new(), reload: self.contents(&Purpose::Redis.files()) }
            }
            // Sentinel has no command that reloads certificates.
            Service::Sentinel => Inputs {
                restart: self.contents(&Purpose::Redis.files()),
                reload: site.hosts(Role::Redis).join(","),
            },
            // etcd reads its certificate for each connection, but its authorities only once.
            Service::Etcd => Inputs {
                restart: self.contents(&Purpose::Etcd.files()[..1]),
                reload: site.etcd_hosts().join(","),
            },
            Service::Agent | Service::Observer | Service::Web => {
                Inputs { restart: self.contents(self.configuration(service)), reload: String::new() }
            }
            Service::Manager => self.manager_inputs(),
            Service::Daemon => self.daemon_inputs(),
            Service::Mover => self.mover_inputs(),
            Service::Policy => self.policy_inputs(),
        }
    }

    fn manager_inputs(&self) -> Inputs {
        let etcd = self.site.etcd_hosts().join(",") + &selected(cluster_settings(self.site), is_etcd_key);
        Inputs { restart: self.contents(&[MANAGER_OPTIONS_FILE]) + &etcd, reload: self.contents(&[HA_FILE]) }
    }

    fn daemon_inputs(&self) -> Inputs {
        let mut settings = daemon_settings(self.site);
        let reload = lines(&settings, Owner::Client);

        settings.retain(|(key, _)| !KEYS_WITHOUT_DAEMON_RESTART.contains(&key.as_str()));
        Inputs { restart: self.with_secrets(lines(&settings, Owner::Client)), reload }
    }

    fn mover_inputs(&self) -> Inputs {
        let settings = lines(&mover_settings(self.site, self.name), Owner::Server);
        let paths = self.configuration(Service::Mover).concat();
        Inputs { restart: self.with_secrets(settings) + &paths, reload: String::new() }
    }

    fn policy_inputs(&self) -> Inputs {
        let mount = self.site.mount.clone().unwrap_or_default();
        let restart = mount + &selected(&self.site.policy, is_policy_restart_key);

        // The engine's client for the HSM daemon reads its certificate only at a reload.
        let files = self.with_secrets(self.contents(self.configuration(Service::Policy)));
        Inputs { restart, reload: files + &self.contents(&Purpose::Policy.files()) }
    }

    fn seed(&self, service: Service) -> Option<String> {
        let site_id = &self.material.origin.site;
        let redis_hosts = self.site.hosts(Role::Redis);
        let password = self.material.redis_password;
        match service {
            Service::Redis => Some(seeds::redis(site_id, self.name, redis_hosts, password)),
            Service::Sentinel => Some(seeds::sentinel(site_id, self.name, redis_hosts, password)),
            Service::Etcd => Some(seeds::etcd(site_id, self.name, self.site.etcd_hosts())),
            _ => None,
        }
    }

    fn contents(&self, paths: &[impl AsRef<str>]) -> String {
        let files = self.files.iter().filter(|file| paths.iter().any(|path| path.as_ref() == file.path));
        files.map(|file| file.content.as_str()).collect()
    }

    /// Appends the content of each secret that the text names.
    fn with_secrets(&self, text: String) -> String {
        let paths: Vec<String> =
            secret_names(&text).map(|name| format!("{SECRETS_DIRECTORY}{name}")).collect();
        text + &self.contents(&paths)
    }
}

/// Formats the settings of `coordinatool.conf`. Omits the keys that only the program `ignored` reads.
fn lines(settings: &[Setting], ignored: Owner) -> String {
    let is_ignored = |name: &str| KEYS.iter().any(|key| key.name == name && key.owner == ignored);
    settings
        .iter()
        .filter(|(key, _)| !is_ignored(key))
        .map(|(key, value)| format!("{key} {value}\n"))
        .collect()
}

fn selected(entries: &[(Key, Node)], is_selected: fn(&str) -> bool) -> String {
    let entries: Vec<_> = entries.iter().filter(|(key, _)| is_selected(&key.text)).cloned().collect();
    Yaml::new("", &entries).text()
}

fn is_etcd_key(key: &str) -> bool {
    key.starts_with("etcd")
}

fn is_policy_restart_key(key: &str) -> bool {
    key.starts_with("api_") || POLICY_RESTART_KEYS.contains(&key)
}
