//! Reading `cluster.etcd`, and what follows from it for the rest of a configuration: it is stored there.

use std::time::Duration;

use super::check::Places;
use super::fencing::is_secret;
use super::model::{Config, Etcd};
use super::read::{At, Field, Reader, show};
use super::yaml::{Key, Node, Value};

const PORT: u16 = 2379;
const LEASE: Duration = Duration::from_secs(5);
/// What etcd grants at least with its default times (`MinLeaseTTL` in `etcdserver/server.go`).
const SHORTEST_LEASE: Duration = Duration::from_secs(2);

pub(super) fn read(reader: &mut Reader, cluster: &Field<'_>) -> Option<Etcd> {
    let etcd = cluster.get("etcd");
    etcd.node?;
    let certificate = reader.text(&cluster.get("etcd_certificate"));
    let lease = reader.duration(&cluster.get("etcd_lease"), SHORTEST_LEASE);
    let urls = reader.names(&etcd);
    if urls.is_empty() {
        reader.error(&etcd.at, "at least one member is needed");
    } else if certificate.is_none() {
        let message = "without certificates, whoever reaches etcd decides what servers run as root";
        reader.warn(&etcd.at, message, "see etcd_certificate".to_owned());
    }
    let members = urls
        .iter()
        .filter_map(|(at, url)| member(url, certificate.is_some()).map_err(|why| reader.error(at, why)).ok());
    let lease = lease.map_or(LEASE, |lease| Duration::from_secs(lease.as_secs()));
    Some(Etcd { members: members.collect(), certificate: certificate.map(str::to_owned), lease })
}

/// The error does not repeat the text, which may hold a password.
fn member(url: &str, has_certificate: bool) -> Result<(String, u16), &'static str> {
    const WRONG: &str = "https://HOST:PORT is expected";
    let rest = match (url.split_once("://"), has_certificate) {
        (None, _) => url,
        (Some(("https", rest)), true) | (Some(("http", rest)), false) => rest,
        (Some(("https", _)), false) => return Err("https needs etcd_certificate"),
        (Some(("http", _)), true) => return Err("etcd_certificate needs https"),
        _ => return Err(WRONG),
    };
    let rest = rest.trim_end_matches('/');
    let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
        Some((host, port)) => (host, port.parse().map_err(|_| WRONG)?),
        None => (rest, PORT),
    };
    let host = host.trim_matches(['[', ']']);
    let is_name =
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (is_name || host.parse::<std::net::Ipv6Addr>().is_ok()).then(|| (host.to_owned(), port)).ok_or(WRONG)
}

pub(super) fn check(reader: &mut Reader, config: &Config, places: &Places) {
    let Some(etcd) = &config.settings.etcd else { return };
    for at in reader.secrets.clone() {
        let hint = "put it into a file on each manager's host, and name that under `secrets`".to_owned();
        reader.error_with_hint(&at, "this secret would be stored in etcd", hint);
    }
    for (id, at) in &places.resources {
        let names = config.resources.get(id).into_iter().flat_map(|resource| resource.spec.parameters.keys());
        for name in names.filter(|name| is_secret(name)) {
            reader.warn(at, format!("the parameter {name} is stored in etcd as it is written"), None);
        }
    }
    // etcd begins all leases anew when it elects a leader of its own (`Promote` in `lease/lessor.go`).
    let takeover = etcd.lease * 2 + Duration::from_secs(5);
    for host in
        config.hosts.values().filter(|host| host.self_protection.is_some_and(|lease| lease < takeover))
    {
        let message = format!("{} may reset itself while a standby takes over", host.id);
        let hint = format!("its self_protection should be at least {}", show(takeover));
        let place = places.hosts.get(&host.id).map(|at| at.place).unwrap_or_default();
        reader.warn(&At::new(place, "hosts"), message, hint);
    }
}

/// See [`Config::source`]. What the files of `ha.d` hold is added to the list `file_systems`.
pub(super) fn source(root: &Node, further: &[Node]) -> String {
    const KEY: &str = "file_systems";
    if further.is_empty() {
        return json(root, true);
    }
    let listed = root.get(KEY).and_then(Node::items).unwrap_or_default();
    let all = Node::new(root.place, Value::List([listed, further].concat()));
    let others = root.entries().into_iter().flatten().filter(|(key, _)| key.text != KEY).cloned();
    let entries = others.chain([(Key { place: root.place, text: KEY.to_owned() }, all)]);
    json(&Node::new(root.place, Value::Map(entries.collect())), true)
}

/// `ours`: the keys are those of [`super::keys`], not parameters of an agent or names of hosts.
fn json(node: &Node, ours: bool) -> String {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    match &node.value {
        _ if node.is_null() => "null".to_owned(),
        Value::Scalar { text, .. } => quoted(text),
        Value::List(items) => {
            format!("[{}]", items.iter().map(|item| json(item, ours)).collect::<Vec<_>>().join(","))
        }
        Value::Map(entries) => {
            let kept = entries.iter().filter(|(key, _)| !(ours && key.text.starts_with("x-")));
            let written = kept.map(|(key, value)| {
                let ours =
                    !matches!(key.text.as_str(), "parameters" | "fence_parameters" | "secrets" | "nids");
                format!("{}: {}", quoted(&key.text), json(value, ours))
            });
            format!("{{{}}}", written.collect::<Vec<_>>().join(","))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::load;

    #[test]
    fn members_are_read_as_etcd_writes_them() {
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
            assert_eq!(member(url, tls).ok(), expected.map(|(host, port)| (host.to_owned(), port)), "{url}");
        }
    }

    #[test]
    fn what_is_stored_means_the_same_and_holds_no_secret() {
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
