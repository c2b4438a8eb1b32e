//! Writes the configuration files of coordinatool's own programs.

use coordinatool_config::DEFAULT_PATH;
use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
use coordinatool_yaml::{Key, Node};

use super::certificates::{Purpose, has_own_https_certificate};
use super::seeds::MASTER_NAME;
use super::yaml::{Yaml, entry, list, mapping, string};
use crate::bundle::{File, FileKind};
use crate::service::{ETCD_CLIENT_PORT, POLICY_PORT};
use crate::site::{Role, SECRETS_DIRECTORY, Site, node_set};

pub(super) const HSM_FILE: &str = DEFAULT_PATH;
pub(crate) const HA_FILE: &str = "/etc/coordinatool/ha.yaml";
pub(super) const POLICY_FILE: &str = coordinatool_policy_core::config::DEFAULT_PATH;
pub(super) const WEB_FILE: &str = "/etc/coordinatool-web/web.conf";
pub(super) const AGENT_OPTIONS_FILE: &str = "/etc/sysconfig/coordinatool-agent";
pub(super) const OBSERVER_OPTIONS_FILE: &str = "/etc/sysconfig/coordinatool-observer";
pub(super) const MANAGER_OPTIONS_FILE: &str = "/etc/sysconfig/coordinatool-ha";
const MOVER_OPTIONS_FILE: &str = "/etc/sysconfig/coordinatool-native-mover";
/// The mover's configuration on an HSM node, where [`HSM_FILE`] names the daemon's certificate.
const SEPARATE_MOVER_FILE: &str = "/etc/coordinatool/mover.conf";
/// Tells `ctool` where the services of the site are.
const SERVICES_FILE: &str = "/etc/coordinatool/services.conf";

/// The name of the secret that setup generates itself.
pub(crate) const REDIS_PASSWORD: &str = "redis-password";

const HEADER: &str = "\
# Written by `ctool setup` from the site file. Prefer to make changes there.
# Setup keeps manual edits of this file, and stops if they conflict with its own changes.
";

/// A key and its value, in a file that has one on each line.
pub(super) type Setting = (String, String);

/// Returns the configuration files of a host. They contain no secret.
pub(super) fn files(site: &Site, host: &str) -> Vec<File> {
    let has = |role| site.has_role(host, role);
    let mut files = Vec::new();

    if site.is_server(host) {
        let [_, certificate, key] = Purpose::Agent.files();
        let options = format!("--certificate {certificate}");
        files.push(environment_file(OBSERVER_OPTIONS_FILE, "COORDINATOOL_OBSERVER_OPTS", &options));
        if site.uses(Role::Managers) {
            let options = format!("--host {host} --cert {certificate} --key {key}");
            files.push(environment_file(AGENT_OPTIONS_FILE, "COORDINATOOL_AGENT_OPTS", &options));
        }
    }
    if has(Role::Managers) {
        let options = format!("--api-listen 0.0.0.0:{HA_PORT} --advertise {host}");
        files.push(environment_file(MANAGER_OPTIONS_FILE, "COORDINATOOL_HA_OPTS", &options));
        files.push(File::new(HA_FILE, FileKind::HaConfiguration, ha_yaml(site).text()));
    }

    files.extend(hsm_files(site, host));
    if has(Role::Policy) {
        files.push(File::new(POLICY_FILE, FileKind::Configuration, policy_yaml(site).text()));
    }
    if has(Role::Web) {
        files.push(settings_file(WEB_FILE, ": ", &web_settings(site)));
    }
    if has(Role::Admin) {
        files.push(settings_file(SERVICES_FILE, ": ", &services(site)));
    }
    files
}

/// Returns `coordinatool.conf`, which the daemon, the mover and the policy engine all read.
fn hsm_files(site: &Site, host: &str) -> Vec<File> {
    let has = |role| site.has_role(host, role);
    let mut files = Vec::new();

    let mut settings = Vec::new();
    if has(Role::Hsm) {
        settings = daemon_settings(site);
    }
    if has(Role::Movers) && has(Role::Hsm) {
        files.push(environment_file(MOVER_OPTIONS_FILE, "COORDINATOOL_CONF", SEPARATE_MOVER_FILE));
        files.push(settings_file(SEPARATE_MOVER_FILE, " ", &mover_settings(site, host)));
    }
    if has(Role::Movers) && !has(Role::Hsm) {
        settings = mover_settings(site, host);
    } else if has(Role::Movers) || has(Role::Policy) {
        // Commands such as `coordinatool-mover --adopt` read this file, also if the mover's service has its own.
        settings.extend(destinations(site));
        if !has(Role::Hsm) {
            settings.extend(site.hsm.iter().cloned());
        }
    }

    if !settings.is_empty() {
        files.push(settings_file(HSM_FILE, " ", &settings));
    }
    files
}

/// Returns the paths of a mover's configuration files.
pub(super) fn mover_files(site: &Site, host: &str) -> &'static [&'static str] {
    if site.has_role(host, Role::Hsm) { &[MOVER_OPTIONS_FILE, SEPARATE_MOVER_FILE] } else { &[HSM_FILE] }
}

pub(super) fn daemon_settings(site: &Site) -> Vec<Setting> {
    let mut settings = connection_settings(site, Purpose::Daemon);
    settings.push(setting("plain", "off"));
    if site.uses(Role::Mds) {
        settings.push(setting("observers", node_set(site.hosts(Role::Mds))));
    }
    settings.push(setting("api_listen", format!("0.0.0.0:{HSM_PORT}")));

    if site.uses(Role::Redis) {
        let [authority, certificate, key] = Purpose::Daemon.files();
        let password = format!("{SECRETS_DIRECTORY}{REDIS_PASSWORD}");
        settings.extend([
            setting("redis_sentinel", site.hosts(Role::Redis).join(",")),
            setting("redis_master", MASTER_NAME),
            setting("redis_password_file", &password),
            setting("redis_sentinel_password_file", &password),
            setting("redis_tls_ca", authority),
            setting("redis_tls_cert", certificate),
            setting("redis_tls_key", key),
        ]);
    } else {
        settings.push(setting("store", "embedded"));
    }
    if site.hosts(Role::Hsm).len() > 1 {
        settings.push(setting("failover", "on"));
    }

    settings.extend(site.hsm.iter().cloned());
    settings
}

pub(super) fn mover_settings(site: &Site, host: &str) -> Vec<Setting> {
    let mut settings = connection_settings(site, Purpose::Mover);
    settings.extend(destinations(site));
    // The id must be in the certificate, and `hostname` may print another name.
    settings.push(setting("client_id", host));
    settings.extend(site.hsm.iter().cloned());
    settings
}

fn connection_settings(site: &Site, purpose: Purpose) -> Vec<Setting> {
    let [authority, certificate, key] = purpose.files();
    vec![
        setting("host", site.hosts(Role::Hsm).join(",")),
        setting("tls", "on"),
        setting("tls_ca", authority),
        setting("tls_cert", certificate),
        setting("tls_key", key),
    ]
}

fn destinations(site: &Site) -> impl Iterator<Item = Setting> {
    site.destinations.iter().map(|(id, destination)| setting("destination", format!("{id} {destination}")))
}

pub(super) fn ha_yaml(site: &Site) -> Yaml {
    let mut hosts = Vec::new();
    for server in site.servers() {
        let mut host = vec![entry("hostname", string(&server))];
        host.extend(site.fencing.get(&server).map(|levels| entry("fencing", list(levels.clone()))));
        hosts.push(mapping(host));
    }

    let mut cluster = Vec::new();
    if !site.etcd_hosts().is_empty() {
        let url = |host: &String| string(&format!("https://{host}:{ETCD_CLIENT_PORT}"));
        let [_, certificate, _] = Purpose::EtcdClient.files();
        cluster.push(entry("etcd", list(site.etcd_hosts().iter().map(url).collect())));
        cluster.push(entry("etcd_certificate", string(&certificate)));
    }
    cluster.push(entry("name", string(&site.name)));
    cluster.extend(cluster_settings(site).iter().cloned());

    // Put `hosts` at the top of the file. A new host then causes no merge conflict with keys that were
    // appended by hand.
    let mut entries = vec![entry("hosts", list(hosts)), entry("cluster", mapping(cluster))];
    entries.extend(site.ha.iter().filter(|(key, _)| key.text != "cluster").cloned());
    Yaml::new(HEADER, &entries)
}

/// Returns the keys of `ha.cluster` in the site file.
pub(super) fn cluster_settings(site: &Site) -> &[(Key, Node)] {
    let cluster = site.ha.iter().find(|(key, _)| key.text == "cluster");
    cluster.and_then(|(_, node)| node.entries()).unwrap_or_default()
}

pub(super) fn policy_yaml(site: &Site) -> Yaml {
    let [authority, certificate, key] = Purpose::Policy.files();
    let mut entries = vec![entry("mount", string(site.mount.as_deref().unwrap_or_default()))];
    if site.uses(Role::Hsm) {
        let address = |host: &String| string(&format!("{host}:{HSM_PORT}"));
        entries.push(entry("hsm_daemon", list(site.hosts(Role::Hsm).iter().map(address).collect())));
    }
    entries.extend([
        entry("api_listen", string(&format!("0.0.0.0:{POLICY_PORT}"))),
        entry("tls_ca", string(&authority)),
        entry("tls_cert", string(&certificate)),
        entry("tls_key", string(&key)),
    ]);
    entries.extend(site.policy.iter().cloned());
    Yaml::new(HEADER, &entries)
}

fn web_settings(site: &Site) -> Vec<Setting> {
    let mut settings = apis(site);
    // The web UI learns the servers from the managers, so a new server needs no restart.
    if !site.uses(Role::Managers) && !site.servers().is_empty() {
        settings.push(setting("observe", node_set(&site.servers())));
    }
    settings.push(setting("observe_tls", "yes"));
    if !has_own_https_certificate(site) {
        let [_, certificate, _] = Purpose::Https.files();
        settings.push(setting("https_certificate", certificate));
    }
    settings.extend(site.web.iter().cloned());
    settings
}

fn services(site: &Site) -> Vec<Setting> {
    let mut settings = apis(site);
    if !site.servers().is_empty() {
        settings.push(setting("observe", node_set(&site.servers())));
        settings.push(setting("observe_tls", "yes"));
    }

    // Behind a proxy, the web UI has no port of its own unless `listen` gives it one.
    let web_setting = |name: &str| site.web.iter().find(|(key, _)| key == name).map(|(_, value)| value);
    let port = web_setting("listen").and_then(|address| address.rsplit_once(':'));
    if port.is_some() || web_setting("proxy_socket").is_none() {
        let port = port.map(|(_, port)| format!(":{port}")).unwrap_or_default();
        settings.extend(site.hosts(Role::Web).iter().map(|host| setting("web", format!("{host}{port}"))));
    }
    settings
}

/// Lists the APIs in the syntax of `web.conf`, where `+` joins a service with its standbys.
fn apis(site: &Site) -> Vec<Setting> {
    let services = [("ha", Role::Managers), ("hsm", Role::Hsm), ("policy", Role::Policy)];
    let used = services.into_iter().filter(|(_, role)| site.uses(*role));
    used.map(|(key, role)| setting(key, site.hosts(role).join("+"))).collect()
}

fn setting(key: &str, value: impl Into<String>) -> Setting {
    (key.to_owned(), value.into())
}

fn settings_file(path: &str, separator: &str, settings: &[Setting]) -> File {
    let lines: String = settings.iter().map(|(key, value)| format!("{key}{separator}{value}\n")).collect();
    File::new(path, FileKind::Configuration, format!("{HEADER}{lines}"))
}

fn environment_file(path: &str, variable: &str, value: &str) -> File {
    settings_file(path, "=", &[setting(variable, format!("\"{value}\""))])
}
