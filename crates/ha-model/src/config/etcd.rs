//! Parses `cluster.etcd`, and checks that the rest of the configuration is suitable for being stored in etcd.

use std::net::Ipv6Addr;
use std::time::Duration;

use coordinatool_base::duration::exact_short;
use coordinatool_yaml::{Field, Key, Location, Node, Reader, Value};

use super::check::Locations;
use super::host::is_plain_host_name;
use super::model::{Config, Etcd, EtcdUser};
use super::secrets::is_secret;

const DEFAULT_PORT: u16 = 2379;
const DEFAULT_LEASE: Duration = Duration::from_secs(5);
/// The shortest lease that etcd grants with its default timing (`MinLeaseTTL` in `etcdserver/server.go`).
const MIN_LEASE: Duration = Duration::from_secs(2);

/// Parses `etcd`, `etcd_certificate` and `etcd_lease`. Returns `None` only if `etcd` is not set. Invalid
/// members are reported and left out, and the lease is rounded down to whole seconds.
pub(super) fn read(reader: &mut Reader, cluster: &Field<'_>) -> Option<Etcd> {
    let etcd = cluster.get("etcd");
    if !cluster.has("etcd") {
        return None;
    }

    let certificate = reader.text(&cluster.get("etcd_certificate"));
    let lease = reader.duration(&cluster.get("etcd_lease"), MIN_LEASE);
    let urls = reader.string_list(&etcd);

    if urls.is_empty() {
        reader.error(&etcd.at, "at least one etcd member is required");
    } else if certificate.is_none() {
        let risk = if cluster.has("etcd_user") {
            "the password of `etcd_user` crosses the network in plain text"
        } else {
            "anyone who can reach etcd can run commands as root on the servers"
        };
        let message = format!("etcd is used without certificates, so {risk}");
        reader.warn_with_hint(&etcd.at, message, "set `etcd_certificate`".to_owned());
    }

    let mut members = Vec::new();
    for (at, url) in &urls {
        match parse_member(url, certificate.is_some()) {
            Ok(member) => members.push(member),
            Err(error) => reader.error(at, error.to_string()),
        }
    }

    // etcd grants leases only in whole seconds.
    let lease = lease.map_or(DEFAULT_LEASE, |lease| Duration::from_secs(lease.as_secs()));
    Some(Etcd { members, certificate: certificate.map(str::to_owned), lease })
}

/// Parses `etcd_user` and `etcd_password_file`.
pub(super) fn read_user(reader: &mut Reader, cluster: &Field<'_>) -> Option<EtcdUser> {
    let user = cluster.get("etcd_user");
    let file = cluster.get("etcd_password_file");
    let (at, message) = match (reader.text(&user), reader.text(&file)) {
        (None, None) => return None,
        (Some(name), Some(path)) if path.starts_with('/') => {
            return Some(EtcdUser { name: name.to_owned(), password_file: path.to_owned() });
        }
        // The message does not show the value, because the value may be the password itself.
        (Some(_), Some(_)) => (&file.at, "expected the absolute path of a file that contains the password"),
        (Some(_), None) => (&user.at, "`etcd_user` requires `etcd_password_file`"),
        (None, Some(_)) => (&file.at, "`etcd_password_file` requires `etcd_user`"),
    };
    reader.error(at, message);
    None
}

/// The reason why a URL is not an etcd member. It does not quote the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
enum InvalidMember {
    #[error("invalid etcd member: expected https://HOST:PORT")]
    Malformed,
    #[error("an https URL requires `etcd_certificate`")]
    NeedsCertificate,
    #[error("`etcd_certificate` requires an https URL")]
    NeedsHttps,
}

/// Parses the URL of an etcd member into host and port.
fn parse_member(url: &str, has_certificate: bool) -> Result<(String, u16), InvalidMember> {
    let address = match (url.split_once("://"), has_certificate) {
        (None, _) => url,
        (Some(("https", address)), true) | (Some(("http", address)), false) => address,
        (Some(("https", _)), false) => return Err(InvalidMember::NeedsCertificate),
        (Some(("http", _)), true) => return Err(InvalidMember::NeedsHttps),
        _ => return Err(InvalidMember::Malformed),
    };

    // The colons of an IPv6 address in brackets do not start a port.
    let address = address.trim_end_matches('/');
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => {
            (host, port.parse().map_err(|_| InvalidMember::Malformed)?)
        }
        _ => (address, DEFAULT_PORT),
    };

    let host = host.trim_matches(['[', ']']);
    if !is_plain_host_name(host) && host.parse::<Ipv6Addr>().is_err() {
        return Err(InvalidMember::Malformed);
    }
    Ok((host.to_owned(), port))
}

/// Reports settings that are unsafe with etcd.
pub(super) fn check(reader: &mut Reader, config: &Config, locations: &Locations) {
    let Some(etcd) = &config.settings.etcd else { return };

    // The whole configuration is stored in etcd, so it must not contain secrets.
    for at in reader.inline_secrets.clone() {
        let hint = "put it in a file on each manager's host, and name that file under `secrets`".to_owned();
        reader.error_with_hint(&at, "this secret would be stored in etcd", hint);
    }
    for (id, at) in &locations.resources {
        let Some(resource) = config.resources.get(id) else { continue };
        for name in resource.spec.parameters.keys().filter(|name| is_secret(name)) {
            let message =
                format!("the parameter {name} looks like a secret and is stored in etcd in plain text");
            reader.warn(at, message);
        }
    }

    // No manager contacts the hosts while a standby takes over from the leader. If that lasts too long, each
    // host with `self_protection` is reset by its watchdog. Allow for two lease periods plus a margin,
    // because etcd restarts all leases when it elects its own new leader (`Promote` in `lease/lessor.go`).
    let takeover_time = etcd.lease * 2 + Duration::from_secs(5);
    for host in config.hosts.values() {
        if host.self_protection.is_some_and(|watchdog_time| watchdog_time < takeover_time) {
            let message = format!("host {} may reset itself while a standby manager takes over", host.id);
            let hint = format!("set the host's `self_protection` to at least {}", exact_short(takeover_time));
            let place = locations.hosts.get(&host.id).map(|at| at.place).unwrap_or_default();
            reader.warn_with_hint(&Location::new(place, "hosts"), message, hint);
        }
    }
}

/// Builds [`Config::source`]. The contents of the `ha.d` files are appended to the `file_systems` list.
pub(super) fn source(root: &Node, extra_files: &[Node]) -> String {
    const KEY: &str = "file_systems";
    if extra_files.is_empty() {
        return json(root, true);
    }
    let listed = root.get(KEY).and_then(Node::items).unwrap_or_default();
    let all = Node::new(root.place, Value::List([listed, extra_files].concat()));
    let others = root.entries().into_iter().flatten().filter(|(key, _)| key.text != KEY).cloned();
    let entries = others.chain([(Key { place: root.place, text: KEY.to_owned() }, all)]);
    json(&Node::new(root.place, Value::Map(entries.collect())), true)
}

/// Returns whether the mapping under `key` has a fixed set of keys. In the other mappings, the administrator
/// chooses the keys freely, so the prefix `x-` has no special meaning there.
pub(super) fn holds_known_keys(key: &Key) -> bool {
    !matches!(key.text.as_str(), "parameters" | "fence_parameters" | "secrets" | "nids")
}

/// Serializes a node as JSON. `x-` keys are dropped only if `has_known_keys` is set, which means that the
/// keys come from [`super::keys`] and are not agent parameters or host names.
fn json(node: &Node, has_known_keys: bool) -> String {
    match &node.value {
        _ if node.is_null() => "null".to_owned(),
        Value::Scalar { text, .. } => quoted(text),
        Value::List(items) => {
            format!("[{}]", items.iter().map(|item| json(item, has_known_keys)).collect::<Vec<_>>().join(","))
        }
        Value::Map(entries) => {
            let kept = entries.iter().filter(|(key, _)| !(has_known_keys && key.text.starts_with("x-")));
            let written = kept
                .map(|(key, value)| format!("{}: {}", quoted(&key.text), json(value, holds_known_keys(key))));
            format!("{{{}}}", written.collect::<Vec<_>>().join(","))
        }
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load;

    #[test]
    fn member_urls_are_parsed() {
        for (url, tls, expected) in [
            ("https://m1:2379/", true, Some(("m1", 2379))),
            ("m1", false, Some(("m1", 2379))),
            ("http://[::1]:23", false, Some(("::1", 23))),
            ("[::1]", true, Some(("::1", 2379))),
            ("https://m1", false, None),
            ("http://m1", true, None),
            ("http://me:secret@m1:1", false, None),
            ("m1:2379,m2:2379", false, None),
        ] {
            assert_eq!(
                parse_member(url, tls).ok(),
                expected.map(|(host, port)| (host.to_owned(), port)),
                "{url}"
            );
        }
    }

    #[test]
    fn an_etcd_user_needs_a_password_file() {
        let user = |keys: &str| {
            let text = format!(
                "cluster: {{etcd: [m1], {keys}}}
hosts: [{{hostname: a}}]
resources: [{{name: r, kind: exec, parameters: {{command: x}}}}]
resource_groups: [{{root: r, home_host: a}}]"
            );
            load(&text, "file")
                .map(|loaded| loaded.config.settings.etcd_user)
                .map_err(|all| all[0].to_string())
        };
        let expected = EtcdUser { name: "ha".to_owned(), password_file: "/etc/p".to_owned() };
        assert_eq!(user("etcd_user: ha, etcd_password_file: /etc/p"), Ok(Some(expected)));
        for (keys, error) in [
            ("etcd_user: ha", "requires `etcd_password_file`"),
            ("etcd_password_file: /etc/p", "requires `etcd_user`"),
            ("etcd_user: ha, etcd_password_file: hunter2", "absolute path"),
        ] {
            let message = user(keys).unwrap_err();
            assert!(message.contains(error) && !message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn stored_configuration_is_equivalent_and_has_no_secrets() {
        let text = |password: &str| {
            format!(
                "x-old: hunter2 # hunter2
cluster: {{etcd: [m1], manage: yes, detection_time: 9}}
hosts: [{{hostname: a, fencing: [{{agent: fence_ipmilan, {password}}}]}}]
resources: [{{name: r, kind: exec, parameters: {{command: \"echo 'ü\\t' \\\\ # x\", user: 'null'}}}}]
resource_groups: [{{root: r, home_host: a, failover_hosts: ~}}]"
            )
        };
        let config = load(&text("secrets: {password: /etc/bmc}"), "file").unwrap().config;
        let source = config.source.clone().unwrap();
        assert!(!source.contains("hunter2"), "{source}");
        assert_eq!(load(&source, "etcd").unwrap().config, config);
        let problems = load(&text("parameters: {password: hunter2}"), "file").unwrap_err();
        assert_eq!(problems[0].message, "this secret would be stored in etcd");
    }
}
