//! Copies configuration files with only the values that are known to be harmless.
//!
//! The value of a key that is in none of these lists is hidden, unless it is a number or a switch. A key that
//! is added later is therefore safe by default. Comments are dropped, because they can hold old passwords.

use coordinatool_base::config::{LineKind, decode, lines};
use coordinatool_cli_common::services::WEB_UI_KEYS;
use coordinatool_ha_model::config::may_be_secret;
use coordinatool_ha_model::file_system::draft::scalar;
use coordinatool_yaml::{Node, Value as Yaml};
use serde_json::Value;

use super::secrets::{HIDDEN, Secrets};

/// The keys whose values are names, addresses, paths or conditions. This list applies to all configuration
/// files.
const HARMLESS_KEYS: &str = "\
    about action address admin after agent apart_from api_group api_listen api_read_group api_socket \
    archive archive_format archive_on_hosts archive_on_hosts_ch barred bulk_hint certificate changelog_user \
    class client_id dependents device etcd etcd_certificate exclude failover_hosts fair_share fence_agent \
    from_osts fsname ha home_host host hostname hosts hsm hsm_daemon https_certificate import_directory \
    journal_dir kind level levels limit_hint limit_mover limit_user listen local_group local_socket lustre \
    managers mds metrics_listen mgs mode mount mount_options mountpoint movers name nids observe \
    observe_tls observers oss plain_role plug policy pool pools port prefers priorities priority_weight \
    proxy_role proxy_socket record_dir redis redis_host redis_master redis_namespace redis_sentinel \
    redis_tls_ca redis_tls_cert reporting_dir reporting_hint resource role root serial severity \
    share_weight state_dir store tls_ca tls_cert tls_server_name together_with type unless until \
    user_listen user_service verbose web when";

/// The maps whose keys belong to other programs, such as fence agents. There, a number can be a password.
const FOREIGN_MAPS: [&str; 4] = ["parameters", "fence_parameters", "properties", "secrets"];
/// The harmless keys of [`FOREIGN_MAPS`].
const HARMLESS_PARAMETERS: &str =
    "device directory fstype ip ipaddr lanplus mountpoint plug pool target vgname";
/// The harmless options of an S3 destination.
const HARMLESS_URL_OPTIONS: [&str; 5] =
    ["endpoint", "region", "storage_class", "recall_tier", "recall_limit"];

/// The harmless directives of redis, and those of Sentinel that follow the word `sentinel`.
const HARMLESS_REDIS_DIRECTIVES: &str = "\
    announce-hostnames announce-ip appendfsync appendonly bind config-epoch current-epoch dir \
    down-after-milliseconds failover-timeout known-replica known-sentinel leader-epoch maxmemory \
    maxmemory-policy min-replicas-max-lag min-replicas-to-write monitor myid port protected-mode \
    replica-announce-ip replicaof resolve-hostnames save tls-ca-cert-file tls-cert-file tls-port tls-replication";

const SWITCHES: [&str; 9] = ["on", "off", "yes", "no", "true", "false", "none", "never", "null"];
const UNITS: &str = "% b k m g t p kb mb gb tb kib mib gib tib pib ms s sec min h d w y days weeks";

/// The part of a configuration that contains a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Own,
    /// The value is in one of the [`FOREIGN_MAPS`].
    Foreign,
    /// The value is in the map `secrets`, and is therefore the path of a file.
    SecretFiles,
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

fn is_number_or_switch(word: &str) -> bool {
    let unit = word.trim_start_matches(|letter: char| letter.is_ascii_digit() || ".-".contains(letter));
    let is_number = unit.len() < word.len() && (unit.is_empty() || is_listed(UNITS, unit));
    is_number || SWITCHES.iter().any(|switch| switch.eq_ignore_ascii_case(word))
}

/// Returns `value` or [`HIDDEN`], and records the decision in `secrets`.
fn filtered<'a>(key: &str, value: &'a str, place: Place, secrets: &mut Secrets) -> &'a str {
    let names_secret_file = place == Place::SecretFiles || key.ends_with("_file") || key == "credentials";
    if names_secret_file && value.starts_with('/') {
        secrets.files.insert(value.to_owned());
        return value;
    }

    let is_harmless = match place {
        Place::Own if is_listed(HARMLESS_KEYS, key) => true,
        Place::Own => !may_be_secret(key, "") && value.split_whitespace().all(is_number_or_switch),
        Place::Foreign => is_listed(HARMLESS_PARAMETERS, key),
        Place::SecretFiles => false,
    };
    // Even a harmless key can have a URL with a password.
    if is_harmless && !may_be_secret("", value) && !has_user(value) {
        secrets.note_shown(value);
        return value;
    }
    secrets.note_withheld(key, value);
    HIDDEN
}

/// Returns whether an address without a scheme starts with `USER:PASSWORD@`. A NID also has an `@`, but
/// starts with an IP address.
fn has_user(value: &str) -> bool {
    let Some((user, _)) = value.split_once('@') else { return false };
    user.contains(':') && user.parse::<std::net::IpAddr>().is_err()
}

/// Filters `coordinatool.conf`, `services.conf` or `web.conf`.
pub(super) fn key_value_file(content: &[u8], secrets: &mut Secrets) -> String {
    let mut text = String::new();
    for line in lines(&decode(content)) {
        let (key, value) = match line.kind {
            LineKind::Pair { key, value } => (key, value),
            LineKind::Bare { key } => (key, ""),
            LineKind::NotText => (HIDDEN, ""),
        };

        // Hide an unknown key. It may be a password that was put on a line of its own by mistake.
        let name = key.to_ascii_lowercase();
        if coordinatool_config::find(&name).is_none()
            && !is_listed(HARMLESS_KEYS, &name)
            && !WEB_UI_KEYS.contains(&&*name)
        {
            secrets.note_withheld("", key);
            secrets.note_withheld(key, value);
            text += &format!("# line {} has an unknown key\n", line.number);
        } else if name == "destination" || name == "old_destination" {
            text += &format!("{name} {}\n", destination(value, secrets));
        } else {
            text += &format!("{name} {}\n", filtered(&name, value, Place::Own, secrets));
        }
    }
    text
}

/// Filters `ID DIRECTORY` or `ID s3://BUCKET/PREFIX?OPTION=VALUE&...`.
fn destination(value: &str, secrets: &mut Secrets) -> String {
    let (location, options) = value.split_once('?').unwrap_or((value, ""));
    let mut text = filtered("name", location, Place::Own, secrets).to_owned();
    for (index, option) in options.split_terminator('&').enumerate() {
        text.push(if index == 0 { '?' } else { '&' });
        match option.split_once('=') {
            Some((name, value)) => {
                let key = if HARMLESS_URL_OPTIONS.contains(&name) { "name" } else { name };
                text += &format!("{name}={}", filtered(key, value, Place::Own, secrets));
            }
            None => text += filtered("", option, Place::Foreign, secrets),
        }
    }
    text
}

/// Filters the configuration of redis or Sentinel. Only the lines with harmless directives remain.
pub(super) fn redis_file(content: &[u8], secrets: &mut Secrets) -> String {
    let mut text = String::new();
    for line in String::from_utf8_lossy(content).lines().map(str::trim).filter(|line| !line.starts_with('#'))
    {
        let mut words = line.split_whitespace().skip_while(|word| word.eq_ignore_ascii_case("sentinel"));
        let Some(directive) = words.next() else { continue };
        if is_listed(HARMLESS_REDIS_DIRECTIVES, directive) {
            text += &format!("{line}\n");
        } else if is_listed("requirepass masterauth primaryauth auth-pass sentinel-pass", directive) {
            secrets.note_withheld("password", words.last().unwrap_or_default().trim_matches(['"', '\'']));
        }
    }
    text
}

/// Filters the environment of etcd. Only the member's name, its directory and the addresses remain.
pub(super) fn etcd_file(content: &[u8], secrets: &mut Secrets) -> String {
    let mut text = String::new();
    for line in
        String::from_utf8_lossy(content).lines().map(str::trim).filter(|line| line.starts_with("ETCD_"))
    {
        let Some((variable, value)) = line.split_once('=') else { continue };
        if variable.ends_with("_URLS") || is_listed("ETCD_NAME ETCD_DATA_DIR ETCD_INITIAL_CLUSTER", variable)
        {
            text += &format!("{variable}={}\n", filtered("address", value, Place::Own, secrets));
        }
    }
    text
}

/// Filters a file of `/etc/sysconfig`. Only the names of the variables and of long options remain.
pub(super) fn environment_file(content: &[u8], secrets: &mut Secrets) -> String {
    let mut text = String::new();
    for line in String::from_utf8_lossy(content).lines().map(str::trim) {
        let Some((variable, value)) = line.split_once('=') else { continue };
        // Skip lines that do not start with a variable name. That includes comments.
        if !variable.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_') {
            continue;
        }

        let mut name = variable;
        let mut words = Vec::new();
        for word in value.trim_matches(['"', '\'']).split_whitespace() {
            let (option, argument) = word.split_once('=').unwrap_or((word, ""));
            if option.starts_with("--")
                && option.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
            {
                name = option;
                secrets.note_withheld(name, argument);
                words.push(if argument.is_empty() {
                    option.to_owned()
                } else {
                    format!("{option}={HIDDEN}")
                });
            } else {
                secrets.note_withheld(name, word);
                words.push(HIDDEN.to_owned());
            }
        }
        text += &format!("{variable}={}\n", words.join(" "));
    }
    text
}

/// Filters an HA configuration or a policy file. Returns `None` if it is not valid YAML.
pub(super) fn yaml_file(content: &[u8], secrets: &mut Secrets) -> Option<String> {
    let content = String::from_utf8_lossy(content);
    let Ok(root) = coordinatool_yaml::parse(&content, 0) else {
        // Error messages in the logs may quote this file, so record its possible secrets.
        for line in content.lines().filter(|line| may_be_secret(line, line)) {
            let (key, value) = line.rsplit_once(':').unwrap_or(("", line));
            secrets.note_withheld(key, value.trim());
        }
        return None;
    };

    let mut text = "---".to_owned();
    write_yaml(&root, "", Place::Own, 0, secrets, &mut text);
    Some(text)
}

/// Appends a node, which follows its key or its dash on the current line. `key` is the nearest key above it.
fn write_yaml(node: &Node, key: &str, place: Place, indent: usize, secrets: &mut Secrets, out: &mut String) {
    match &node.value {
        Yaml::Scalar { text, quoted } => {
            let value = filtered(key, text, place, secrets);
            let is_plain = value == HIDDEN || (!quoted && is_number_or_switch(value));
            *out += &format!(" {}\n", if is_plain { value.to_owned() } else { scalar(value) });
        }
        Yaml::List(items) => {
            out.push_str(if items.is_empty() { " []\n" } else { "\n" });
            for item in items {
                *out += &format!("{:indent$}-", "");
                write_yaml(item, key, place, indent + 2, secrets, out);
            }
        }
        Yaml::Map(entries) => {
            out.push('\n');
            let place = place_below(key, place);
            for (name, value) in entries {
                // A key can contain a secret: if the space after the colon is missing, YAML reads the value
                // as part of the key.
                let is_name =
                    name.text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
                let shown =
                    if is_name { &name.text } else { filtered("", &name.text, Place::Foreign, secrets) };
                *out += &format!("{:indent$}{shown}:", "");

                // The keys of `nids` are host names.
                let inner_key = if key == "nids" { key } else { &name.text };
                write_yaml(value, inner_key, place, indent + 2, secrets, out);
            }
        }
    }
}

fn place_below(key: &str, place: Place) -> Place {
    match key {
        "secrets" => Place::SecretFiles,
        _ if FOREIGN_MAPS.contains(&key) => Place::Foreign,
        _ => place,
    }
}

/// Filters the parameters of the resources in a status.
pub(super) fn status(value: &mut Value, secrets: &mut Secrets) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| status(item, secrets)),
        Value::Object(fields) => {
            for (name, field) in fields {
                match field {
                    Value::Object(parameters) if FOREIGN_MAPS.contains(&name.as_str()) => {
                        for (key, value) in parameters {
                            let text = value.as_str().unwrap_or(HIDDEN);
                            *value = filtered(key, text, Place::Foreign, secrets).into();
                        }
                    }
                    other => status(other, secrets),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_redis_and_etcd_lose_their_passwords() {
        let mut secrets = Secrets::default();
        let redis = "# requirepass old\nrequirepass \"hunter2\"\nuser default on >hunter3\nreplicaof a 6379\n\
                     sentinel auth-pass name hunter4\nsentinel monitor name a 6379 2\n";
        assert_eq!(
            redis_file(redis.as_bytes(), &mut secrets),
            "replicaof a 6379\nsentinel monitor name a 6379 2\n"
        );
        assert!(!secrets.scrub("AUTH hunter2 hunter4").contains("hunter"));

        let etcd = "ETCD_NAME=a\nETCD_AUTH_TOKEN=hunter5\nETCD_LISTEN_PEER_URLS=https://a:2380\n";
        assert_eq!(
            etcd_file(etcd.as_bytes(), &mut secrets),
            "ETCD_NAME=a\nETCD_LISTEN_PEER_URLS=https://a:2380\n"
        );
    }
}
