//! Fuzzes the parsers for HA configurations, imported configurations and stored state.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coordinatool_cli_ha::draft::{Draft, Host, render};
use coordinatool_cli_ha::import::{openmosix, translate_pacemaker};
use coordinatool_ha_core::election::readiness::Published;
use coordinatool_ha_core::election::{authentication, gateway};
use coordinatool_ha_model::config::replication::{
    Base, Document, FileId, LocalFile, ModificationTime, UpdateMode, VersionNumber, plan_update,
};
use coordinatool_ha_model::config::{check_host, check_mode, difference, halo_state, load};
use coordinatool_ha_model::file_system::draft::append;
use coordinatool_ha_model::file_system::zfs::pool::NewPool;
use coordinatool_ha_model::ocf::environment;
use coordinatool_ha_model::state::record::State;

/// Checks that a valid file has exactly the wanted content after an update, whatever its layout.
fn updated_file(text: &str) {
    let parse = |text: &str| LocalFile::parse(&FileId::Main, text.to_owned(), ModificationTime(0));
    let files = std::collections::BTreeMap::from([(FileId::Main, parse(text).unwrap())]);
    let last_line = text.trim_end().rfind('\n').unwrap_or(0);
    for edited in
        [text.replacen('1', "2", 1), text.replacen("hostname", "address", 1), text[..last_line].to_owned()]
    {
        let Ok(wanted) = Document::parse(&edited) else { continue };
        if load(&edited, "f").is_err() {
            continue;
        }
        let in_force = (VersionNumber(1), &wanted);
        let update =
            plan_update(&files, &Base::unconfirmed(&files), in_force, UpdateMode::DiscardEdits).unwrap();
        let mut after = files.clone();
        for (id, text) in update.writes {
            after.insert(id.clone(), LocalFile::parse(&id, text.unwrap(), ModificationTime(0)).unwrap());
        }
        assert_eq!(Document::join(after.values().map(|file| &file.content)), wanted);
    }
}

/// Checks that a configuration is either rejected with valid line numbers, or has no dangling references and
/// is acceptable to agents.
pub fn config(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(longer) = append(&text, "nids:\n  h: [1@kfi]\ntargets:\n- name: OST0000\n") {
        assert!(longer.len() > text.len());
    }
    let loaded = match load(&text, "f") {
        Ok(loaded) => loaded,
        Err(problems) => {
            assert!(!problems.is_empty());
            let lines = text.split(['\n', '\r']).count() + 1;
            assert!(problems.iter().all(|problem| problem.line <= lines), "{problems:?}");
            assert!(problems.iter().all(|problem| !problem.to_string().contains('\n')), "{problems:?}");
            return;
        }
    };
    let config = &loaded.config;
    for group in config.groups.values() {
        assert!(group.hosts().all(|host| config.hosts.contains_key(host)));
        assert_eq!(group.members[0], group.root);
        for (place, member) in group.members.iter().enumerate() {
            let resource = &config.resources[member];
            assert_eq!(resource.group, group.id);
            let parent = resource.parent.as_ref();
            assert!(parent.map_or(place == 0, |parent| group.members[..place].contains(parent)));
        }
    }
    let members: usize = config.groups.values().map(|group| group.members.len()).sum();
    assert_eq!(members, config.resources.len());
    for resource in config.resources.values() {
        environment::script(Path::new("/"), &resource.spec).unwrap();
    }
    for system in config.file_systems.values() {
        assert!(system.mgs.is_mgs);
        for target in &system.targets {
            assert!(config.resources.contains_key(&target.resource) && !target.hosts.is_empty());
            assert!(target.format.is_none() || system.nodes(target).len() == target.hosts.len());
        }
    }
    for pool in config.zpools() {
        assert!(config.groups.contains_key(pool.name.as_str()));
        assert!(NewPool::of(&pool).is_none_or(|pool| !pool.arguments().contains(&"-f".to_owned())));
    }
    assert!(difference(config, config).is_empty());
    updated_file(&text);
    check_mode(&loaded, 0o644);
    for host in config.hosts.keys() {
        check_host(config, host, &Default::default());
    }
}

/// Checks that importing a HALO state file terminates and yields records that can be applied.
pub fn halo(data: &[u8]) {
    let imported = halo_state::import(data, 1_800_000_000_000_000_000);
    let mut state = State::default();
    imported.records.iter().for_each(|record| state.apply(record));
    assert!(state.fences.values().flatten().all(|attempt| attempt.result.is_some()));
}

/// Fuzzes the metadata of resource agents, which may come from third parties.
pub fn metadata(data: &[u8]) {
    use coordinatool_ha_model::ocf::metadata::Metadata;
    let text = String::from_utf8_lossy(data);
    if let Ok(metadata) = Metadata::parse(&text) {
        for action in ["start", "stop", "monitor"] {
            assert!(metadata.timeout(action).is_none_or(|time| !time.is_zero()));
        }
        assert!(metadata.interval().is_none_or(|time| !time.is_zero()));
    }
}

/// Checks that a manager's journal yields the same records after it is truncated at the last good line. Input
/// lines that start with `!` are used verbatim; the others get a valid checksum.
pub fn records(data: &[u8]) {
    use coordinatool_ha_model::records::read;
    use coordinatool_ha_model::state::log::recover;

    let mut bytes = Vec::new();
    for text in data.split_inclusive(|byte| *byte == b'\n') {
        if let Some(raw) = text.strip_prefix(b"!") {
            bytes.extend_from_slice(raw);
        } else {
            let json = text.strip_suffix(b"\n").unwrap_or(text);
            bytes.extend_from_slice(format!("{:08x} ", crc32fast::hash(json)).as_bytes());
            bytes.extend_from_slice(text);
        }
    }
    let found = read::<serde_json::Value>(&bytes);
    let good = usize::try_from(found.good).unwrap();
    let again = read::<serde_json::Value>(&bytes[..good]);
    assert_eq!((again.records, again.torn), (found.records, false));
    if let Ok(recovered) = recover(&bytes) {
        let again = recover(&bytes).unwrap();
        assert_eq!(format!("{:?}", again.state), format!("{:?}", recovered.state));
    }
}

/// Checks that each decoded key, value and token is a whole string of the etcd response, and that a token is
/// valid in an HTTP header.
pub fn etcd(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(answer) = gateway::decode("", data) {
        for (key, value) in &answer.values {
            assert_has_json_string(&text, &BASE64.encode(key));
            // etcd omits an empty value.
            if !value.is_empty() {
                assert_has_json_string(&text, &BASE64.encode(value));
            }
        }
        Published::decode(&answer);
    }

    if let Ok(token) = authentication::decode(data) {
        assert_has_json_string(&text, &token);
        assert!(!token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()), "{token:?}");
    }
    gateway::quota_used(&text);
}

/// Accepts any JSON text with escapes, because it can spell the string in other ways.
fn assert_has_json_string(json: &str, string: &str) {
    assert!(json.contains('\\') || json.contains(&format!("\"{string}\"")), "{string:?} is not in {json}");
}

/// Checks that imported commands reach the configuration unchanged. The input is a hactl, an empty line and a
/// cltab.
pub fn cltab(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (hactl, cltab) = text.split_once("\n\n").unwrap_or(("", &text));
    let (processes, _) = openmosix::cltab(cltab, &openmosix::hactl(hactl).unwrap_or_default());
    let draft = Draft { hosts: vec![Host::named("a")], processes, ..Draft::default() };
    let Ok(loaded) = load(&render(&draft), "f") else { return };
    for command in loaded.config.resources.values().filter_map(|one| one.spec.parameters.get("command")) {
        assert!(cltab.contains(command), "{command:?}");
    }
}

/// Fuzzes the import of a Pacemaker configuration, as XML or as the output of pcs or crmsh. Each resource
/// must be imported at most once, and only onto nodes of the cluster. Unless an error is reported, every
/// reference in the result must be defined.
pub fn pacemaker(data: &[u8]) {
    let Some((draft, errors)) = translate_pacemaker(&String::from_utf8_lossy(data)) else { return };
    let in_groups = draft.groups.iter().flat_map(|group| &group.resources);
    let resources: Vec<_> = in_groups.chain(draft.clones.iter().flat_map(|clone| &clone.resources)).collect();
    let names: std::collections::BTreeSet<_> = resources.iter().map(|resource| &resource.name).collect();
    assert_eq!(names.len(), resources.len());
    for group in &draft.groups {
        for name in group.failover.iter().chain([&group.home]) {
            assert!(draft.hosts.iter().any(|host| host.name == *name));
        }
        assert!(group.prefers.iter().chain(&group.apart_from).all(|name| names.contains(name)));
    }
    let mut references =
        resources.iter().flat_map(|resource| resource.after.iter().chain(&resource.dependents));
    assert!(!errors.is_empty() || references.all(|name| names.contains(name)));
    drop(load(&render(&draft), "f"));
}
