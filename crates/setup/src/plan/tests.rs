//! Tests of the bundles' contents, with placeholders for keys.

use super::*;
use crate::bundle::InvalidBundle;
use crate::service::Service;
use crate::site::TEMPLATE;
use crate::site::tests::site;

/// Returns the bundle of a host. `keys` and `authority` stand for one issue of each.
pub(crate) fn bundle_with(text: &str, host: &str, keys: &str, authority: &str) -> Bundle {
    let site = site(text);
    let mut credentials = Credentials::new();
    for host in site.all_hosts() {
        for purpose in Purpose::all_of(&site, &host) {
            let certificate = format!("certificate {keys} {purpose:?} of {host};");
            let key = format!("PRIVATE {keys} {purpose:?} of {host};");
            let credential = Credential { certificate, key, expires: 1, authority: String::new() };
            credentials.entry(host.clone()).or_default().insert(purpose, credential);
        }
    }

    let secrets = required_secrets(&site).into_iter().map(|name| (name.clone(), format!("PRIVATE {name}")));
    let trusted = Trusted { certificates: authority.to_owned(), expires: 2 };
    let material = Material {
        origin: Origin { site: "id".to_owned(), generation: 1, ..Origin::default() },
        redis_password: "PRIVATE-redis",
        trusted: [(Signer::Site, trusted.clone()), (Signer::Etcd, trusted)].into(),
        credentials: &credentials,
        secrets: &secrets.collect(),
    };
    bundle(&site, host, &material)
}

pub(crate) fn bundle_of(text: &str, host: &str) -> Bundle {
    bundle_with(text, host, "first", "first")
}

#[test]
fn a_host_gets_only_its_own_keys_and_passwords() {
    for host in site(TEMPLATE).all_hosts() {
        let bundle = bundle_of(TEMPLATE, &host);
        let json = serde_json::to_string(&bundle).unwrap();
        let keys = json.split("PRIVATE first ").skip(1).map(|rest| rest.split(';').next().unwrap());
        let holders: BTreeSet<_> = keys.map(|key| key.rsplit(' ').next().unwrap()).collect();
        assert_eq!(holders, [host.as_str()].into());

        assert_eq!(json.contains("PRIVATE bmc-password"), host.starts_with("mgmt"), "{host}");
        assert_eq!(json.contains("PRIVATE-redis"), host.starts_with("mgmt") || host.starts_with("hsm"));
        for file in &bundle.files {
            assert_eq!(file.content.contains("PRIVATE"), file.kind == FileKind::Secret, "{}", file.path);
        }
    }
}

#[test]
fn every_role_is_optional() {
    use Service::*;
    let purge = "hosts: {policy: a}\nmount: /m\npolicy: {changelog_user: none}";
    let ha = "hosts: {managers: a, oss: b}\nfencing: none";
    let monitoring = "hosts: {web: a, mds: b, oss: b}";
    let hsm = "hosts: {hsm: a, movers: 'a,b'}\nmount: /m\narchive: /a";
    for (text, on_a, on_b) in [
        (purge, &[Policy][..], &[][..]),
        (ha, &[Manager], &[Agent, Observer]),
        (monitoring, &[Web], &[Observer]),
        (hsm, &[Daemon, Mover], &[Mover]),
    ] {
        let services = |host| bundle_of(text, host).units.iter().map(|unit| unit.service).collect::<Vec<_>>();
        assert_eq!((&services("a")[..], &services("b")[..]), (on_a, on_b), "{text}");
        assert!(bundle_of(text, "other").is_empty());
    }
}

#[test]
fn commands_find_the_archive_on_every_mover_host() {
    let text = "hosts: {hsm: 'a,b', movers: 'b,c', managers: 'm[1-3]', mds: s}\nfencing: none\nmount: /m\narchive: /a";
    for (host, has_archive) in [("a", false), ("b", true), ("c", true)] {
        let bundle = bundle_of(text, host);
        let file = bundle.files.iter().find(|file| file.path == configuration::HSM_FILE).unwrap();
        assert_eq!(file.content.lines().any(|line| line == "destination 1 /a"), has_archive, "{host}");
    }
}

/// Returns the services of the template's hosts that need a restart, and those that need only a reload.
fn effects(changed: impl Fn(&str) -> Bundle) -> (Vec<Service>, Vec<Service>) {
    let mut restarted = BTreeSet::new();
    let mut reloaded = BTreeSet::new();
    for host in site(TEMPLATE).all_hosts() {
        for (old, new) in bundle_of(TEMPLATE, &host).units.iter().zip(changed(&host).units) {
            if old.restart_digest != new.restart_digest {
                restarted.insert(new.service);
            } else if old.reload_digest != new.reload_digest {
                reloaded.insert(new.service);
            }
        }
    }
    (restarted.into_iter().collect(), reloaded.into_iter().collect())
}

#[test]
fn routine_changes_restart_no_daemon_and_no_manager() {
    use Service::*;
    let renewed = effects(|host| bundle_with(TEMPLATE, host, "second", "first"));
    assert_eq!(renewed, (vec![Sentinel], vec![Redis, Policy]));
    let new_authority = effects(|host| bundle_with(TEMPLATE, host, "first", "second"));
    assert_eq!(new_authority, (vec![Sentinel, Etcd], vec![Redis, Policy]));

    for (old, new, restarted, reloaded) in [
        ("oss[1-4]", "oss[1-5]", vec![], vec![Manager]),
        ("mds[1-2]", "mds[1-3]", vec![], vec![Manager, Daemon]),
        ("mover[1-2]", "mover[1-3]", vec![], vec![]),
        ("hsm[1-2]", "hsm[1-3]", vec![Mover, Web], vec![Daemon, Policy]),
        ("mgmt[1-3]", "mgmt[1-5]", vec![Manager, Web], vec![Etcd]),
        ("#hsm:\n#  max", "hsm:\n  max", vec![Mover], vec![Policy]),
        ("user: cl1", "user: cl2", vec![], vec![Policy]),
        ("user: cl1", "user: cl1\n  scan_threads: 2", vec![Policy], vec![]),
    ] {
        let text = TEMPLATE.replace(old, new);
        assert_eq!(effects(|host| bundle_of(&text, host)), (restarted, reloaded), "{new}");
    }
}

#[test]
fn fence_devices_reach_the_manager_for_each_server() {
    let text = "hosts: {managers: m, oss: 'o[1-2]'}
fencing:
- {agent: fence_a, parameters: {ip: '{host}-bmc', note: 'a: b #c'}, secrets: {password: 'bmc-{host}'}}
- {hosts: o2, devices: [{agent: fence_b, plug: 1}, {agent: fence_b, plug: 2}]}";
    assert_eq!(Vec::from_iter(required_secrets(&site(text))), ["bmc-o1", "bmc-o2"]);
    let bundle = bundle_of(text, "m");
    assert_eq!(bundle.fence_agents, ["fence_a", "fence_b"]);

    let file = bundle.files.iter().find(|file| file.kind == FileKind::HaConfiguration).unwrap();
    let root = coordinatool_yaml::parse(&file.content, 0).unwrap();
    let levels = root.get("hosts").unwrap().items().unwrap()[1].get("fencing").unwrap().items().unwrap();
    let parameter = |name| levels[0].get("parameters").unwrap().get(name).unwrap().text().unwrap();
    assert_eq!((parameter("ip"), parameter("note")), ("o2-bmc", "a: b #c"));
    assert_eq!(levels[1].items().unwrap().len(), 2);
}

#[test]
fn a_new_redis_host_follows_the_present_master() {
    let bundle = bundle_of(TEMPLATE, "mgmt1");
    let lines = |service, master, start: &str| {
        let seed = seeds::with_master(bundle.unit(service).unwrap().seed.as_ref().unwrap(), "mgmt1", master);
        seed.lines().filter(|line| line.starts_with(start)).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(lines(Service::Redis, "mgmt1", "replicaof"), "");
    assert_eq!(lines(Service::Redis, "mgmt3", "replicaof"), "replicaof mgmt3 6379");
    assert_eq!(lines(Service::Sentinel, "mgmt3", "replicaof"), "");
    let monitor = lines(Service::Sentinel, "mgmt3", "sentinel monitor");
    assert_eq!(monitor, "sentinel monitor coordinatool mgmt3 6379 2");
}

#[test]
fn a_damaged_bundle_is_rejected() {
    let json = serde_json::to_string(&bundle_of(TEMPLATE, "oss1")).unwrap();
    let error = |json: &str| Bundle::parse(json.as_bytes()).err();
    assert_eq!(error(&json), None);
    assert_eq!(error(&json[..json.len() / 2]), Some(InvalidBundle::Malformed));
    assert_eq!(error("{\"format\": 2}"), Some(InvalidBundle::NewerFormat(2)));
    let outside = json.replace("/etc/coordinatool/tls/ca.crt", "/etc/../ca.crt");
    assert_eq!(error(&outside), Some(InvalidBundle::Path("/etc/../ca.crt".to_owned())));
}
