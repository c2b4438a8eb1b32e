//! Tests of loading whole configurations, and of their errors and warnings.

use std::time::Duration;

use coordinatool_alert::receiver::{Parameter, Secret};

use super::*;
use crate::config::*;

const HALO: &str = "\
hosts:
- hostname: oss1:8000
  fence_agent: powerman
  fence_parameters: null
- hostname: oss2:8001
  fence_agent: redfish
  fence_parameters: {username: admin, password: hidden}
resources:
- name: pool1
  kind: heartbeat/ZFS
  parameters: {pool: pool1, importforce: true}
  dependents: [ost1, ost0]
- name: ost0
  kind: lustre/Lustre
  parameters: {target: pool1/ost0, mountpoint: /mnt/ost0, index: 7}
  dependents: []
- name: ost1
  kind: lustre/Lustre
  parameters: {target: pool1/ost1, mountpoint: /mnt/ost1}
  dependents: []
resource_groups:
- root: pool1
  home_host: oss1:8000
  failover_hosts: [oss2]
";

fn load_valid(text: &str) -> Loaded {
    load(text, "ha.yaml").unwrap_or_else(|problems| panic!("{problems:#?}"))
}

#[test]
fn halo_configuration_loads_unchanged() {
    let Loaded { config, warnings, secrets, .. } = load_valid(HALO);
    assert_eq!(warnings, []);
    assert_eq!(secrets, [(7, "hosts[1].fence_parameters.password".to_owned())]);
    assert_eq!(config.settings, Settings::default());
    let device = |host: &str| config.hosts[host].fencing[0].devices[0].clone();
    let plain = |text: &str| Parameter::Plain(text.to_owned());
    let powerman = device("oss1");
    assert_eq!(
        (powerman.agent.as_str(), powerman.name.as_str()),
        ("fence_powerman", "fence_powerman(localhost, oss1)")
    );
    let expected = [("ipaddr".to_owned(), plain("localhost")), ("plug".to_owned(), plain("oss1"))];
    assert_eq!(powerman.parameters, expected.into());
    let redfish = device("oss2");
    assert_eq!(redfish.agent, "fence_redfish");
    assert_eq!(redfish.parameters["ipaddr"], plain("oss2"));
    assert_eq!(redfish.parameters["ssl-insecure"], plain("true"));
    assert_eq!(redfish.parameters["password"], Parameter::Secret(Secret("hidden".into())));
    assert!(!format!("{config:?}").contains("hidden"));
    assert_eq!((config.hosts["oss2"].address.as_str(), config.hosts["oss2"].port), ("oss2", 8001));
    let group = &config.groups["pool1"];
    assert_eq!(group.members, ["pool1", "ost1", "ost0"].map(Into::into));
    assert_eq!((group.home.as_str(), group.failover[0].as_str()), ("oss1", "oss2"));
    assert_eq!(config.resources["ost0"].spec.parameters["index"], "7");
    assert_eq!(config.resources["pool1"].spec.parameters["importforce"], "true");
    assert_eq!(config.resources["ost0"].parent, Some("pool1".into()));
}

/// Applies replacements to a valid file, and returns the resulting errors as line, key, and message with
/// hint.
fn errors_after(changes: &[(&str, &str)]) -> Vec<(usize, String, String)> {
    let mut text = HALO.to_owned();
    for (old, new) in changes {
        assert!(text.contains(old), "{old}");
        text = text.replacen(old, new, 1);
    }
    let problems = load(&text, "ha.yaml").expect_err(&text);
    assert!(problems.iter().all(|problem| problem.file == "ha.yaml"), "{problems:?}");
    let describe =
        |problem: &Problem| format!("{}; {}", problem.message, problem.hint.as_deref().unwrap_or_default());
    problems.iter().map(|problem| (problem.line, problem.key.clone(), describe(problem))).collect()
}

#[test]
fn errors_have_line_key_and_suggestion() {
    type Row = (&'static str, &'static str, usize, &'static str, &'static [&'static str]);
    let table: &[Row] = &[
        // Errors that HALO accepts silently.
        (
            "fence_agent: powerman",
            "fence_agnt: powerman",
            3,
            "hosts[0].fence_agnt",
            &["unknown key", "did you mean fence_agent?"],
        ),
        (
            "resource_groups:",
            "resource_group:",
            21,
            "resource_group",
            &["unknown key", "did you mean resource_groups?"],
        ),
        ("dependents: []", "depends: []", 16, "resources[1].depends", &["unknown key"]),
        ("name: ost1", "name: ost0", 17, "resources[2].name", &["ost0 is already defined", "line 13"]),
        ("oss2:8001", "oss1:8000", 5, "hosts[1].hostname", &["oss1 is already defined", "line 2"]),
        ("oss2:8001", "oss1:8001", 5, "hosts[1].hostname", &["oss1 is already defined", "`address`"]),
        ("[oss2]", "[oss1]", 24, "resource_groups[0].failover_hosts[0]", &["cannot also be a failover host"]),
        ("[oss2]", "[oss2, oss2]", 24, "resource_groups[0].failover_hosts[1]", &["already in this list"]),
        (
            "pool: pool1, importforce",
            "pool: pool1, pool: pool1, importforce",
            11,
            "resources[0].parameters.pool",
            &["duplicate key"],
        ),
        // Errors that make HALO panic or crash.
        (
            "home_host: oss1:8000",
            "home_host: oss7",
            23,
            "resource_groups[0].home_host",
            &["no host \"oss7\"", "did you mean oss"],
        ),
        (
            "[oss2]",
            "[os2]",
            24,
            "resource_groups[0].failover_hosts[0]",
            &["no host \"os2\"", "did you mean oss2?"],
        ),
        (
            "dependents: [ost1, ost0]",
            "dependents: [ost1, osto]",
            12,
            "resources[0].dependents[1]",
            &["no resource \"osto\"", "did you mean ost0?"],
        ),
        (
            "root: pool1",
            "root: pool",
            22,
            "resource_groups[0].root",
            &["no resource pool", "did you mean pool1?"],
        ),
        (
            "fence_agent: powerman",
            "fence_agent: powermann",
            3,
            "hosts[0].fence_agent",
            &["unknown fence agent", "did you mean powerman?"],
        ),
        (
            "fence_agent: powerman",
            "fence_agent: ipmilan",
            3,
            "hosts[0].fence_agent",
            &["unknown fence agent", "fence_ipmilan"],
        ),
        (", password: hidden", "", 6, "hosts[1].fence_parameters", &["requires the parameter password"]),
        ("oss1:8000", "oss1:eight", 2, "hosts[0].hostname", &["\"eight\" is not a port"]),
        (
            "dependents: []",
            "dependents: [pool1]",
            9,
            "resources[0].dependents",
            &["dependency cycle", "pool1 after ost0 after pool1"],
        ),
        (
            "dependents: []",
            "dependents: [ost0]",
            16,
            "resources[1].dependents[0]",
            &["ost0 depends on itself"],
        ),
        (
            "dependents: []",
            "dependents: [ost1]",
            16,
            "resources[1].dependents[0]",
            &["ost1 is already a dependent", "pool1 in line 9"],
        ),
        (
            "root: pool1",
            "root: ost1",
            22,
            "resource_groups[0].root",
            &["cannot be a root", "make pool1 the root"],
        ),
        // Errors that HALO also reports clearly.
        ("- name: pool1\n", "- nam: pool1\n", 9, "resources[0].name", &["missing"]),
        ("root: pool1\n", "x-root: pool1\n", 22, "resource_groups[0].root", &["missing"]),
        (
            "kind: lustre/Lustre",
            "kind: Lustre",
            14,
            "resources[1].kind",
            &["not a valid resource agent", "did you mean lustre/Lustre?"],
        ),
        (
            "kind: lustre/Lustre",
            "kind: ../../bin/touch",
            14,
            "resources[1].kind",
            &["not a valid resource agent", "must be inside resource.d"],
        ),
        (
            "kind: heartbeat/ZFS",
            "kind: ocf:heartbeat:ZFS",
            10,
            "resources[0].kind",
            &["did you mean heartbeat/ZFS?"],
        ),
        ("hosts:\n", "hosts: {}\nnodes:\n", 1, "hosts", &["expected a list"]),
        ("index: 7", "in-dex: 7", 15, "resources[1].parameters.in-dex", &["invalid parameter name"]),
        ("index: 7", "index: [7]", 15, "resources[1].parameters.index", &["expected a string, found a list"]),
        ("index: 7", "index:", 15, "resources[1].parameters.index", &["\"\""]),
        (
            "target: pool1/ost1",
            "target: pool1/ost0",
            17,
            "resources[2].parameters",
            &["same device pool1/ost0 as ost0 in line 13"],
        ),
        (
            "username: admin",
            "username: admin, action: on",
            7,
            "hosts[1].fence_parameters.action",
            &["set by the manager"],
        ),
    ];
    for (old, new, line, key, expected_text) in table {
        let found = errors_after(&[(old, new)]);
        let fits = |(at, path, message): &(usize, String, String)| {
            at == line && path == key && expected_text.iter().all(|part| message.contains(part))
        };
        assert!(found.iter().any(fits), "{new}: {line} {key} {expected_text:?}: {found:#?}");
    }
}

#[test]
fn all_errors_are_reported_in_file_order() {
    let found = errors_after(&[
        ("fence_agent: powerman", "fence_agnt: x"),
        ("kind: lustre/Lustre", "kind: x"),
        ("[oss2]", "[oss9, oss1]"),
    ]);
    let lines: Vec<usize> = found.iter().map(|(line, ..)| *line).collect();
    assert_eq!(lines, [3, 14, 24, 24], "{found:#?}");
    // Errors that only follow from another error are suppressed.
    for wrong_host in ["oss1:x", "oss1:8001"] {
        let found = errors_after(&[("oss2:8001", wrong_host), ("[oss2]", &format!("['{wrong_host}']"))]);
        assert!(found.len() == 1 && found[0].0 == 5, "{found:#?}");
    }
}

/// Loads a configuration with hosts a and b and two single-resource groups. Each argument is a resource's
/// kind and parameters.
fn load_two_resources(first: (&str, &str), second: (&str, &str)) -> Result<Loaded, Vec<Problem>> {
    let text = format!(
        "hosts: [{{hostname: a, fence_agent: powerman}}, {{hostname: b, fence_agent: powerman}}]\n\
         resources:\n- {{name: r0, kind: {}, parameters: {{{}}}}}\n- {{name: r1, kind: {}, parameters: {{{}}}}}\n\
         resource_groups:\n- {{root: r0, home_host: a, failover_hosts: [b]}}\n\
         - {{root: r1, home_host: b, failover_hosts: [a]}}\n",
        first.0, first.1, second.0, second.1
    );
    load(&text, "f")
}

#[test]
fn same_device_is_a_duplicate_despite_other_parameters() {
    for (kind, one, other) in [
        ("llnl/lustre", "dataset: tank/ost0, mountpoint: /a", "dataset: tank/ost0, mountpoint: /b"),
        ("llnl/zpool", "pool: tank", "pool: tank, import_options: -f"),
        ("site/mount", "device: /dev/sdb, target: /a", "device: /dev/sdb, target: /b"),
        ("site/volume", "target: volume7", "target: volume7, mountpoint: /b"),
    ] {
        let problems = load_two_resources((kind, one), (kind, other)).expect_err(one);
        assert!(problems.len() == 1 && problems[0].message.contains("has the same device"), "{problems:#?}");
    }
    for (kind, one, other) in [
        // A network file system may be mounted on both hosts.
        (
            "heartbeat/Filesystem",
            "device: 's:/home', directory: /h, fstype: nfs",
            "device: 's:/home', directory: /h, fstype: nfs",
        ),
        ("heartbeat/sfex", "device: /dev/sdb, index: 1", "device: /dev/sdb, index: 2"),
        ("site/address", "device: eth0, ip: 10.0.0.1", "device: eth0, ip: 10.0.0.2"),
        ("ceph/rbd", "pool: rbd, name: one", "pool: rbd, name: two"),
        ("heartbeat/iscsi", "target: iqn.2026-01.a, portal: one", "target: iqn.2026-01.a, portal: two"),
    ] {
        load_two_resources((kind, one), (kind, other))
            .unwrap_or_else(|problems| panic!("{kind}: {problems:#?}"));
    }
    let loaded = load_two_resources(
        ("site/lock", "device: /dev/sdb"),
        ("lustre/Lustre", "target: /dev/sdb, mountpoint: /a"),
    );
    let warnings = loaded.expect("a lock resource may use the same device").warnings;
    assert!(
        warnings.iter().any(|warning| warning.message.contains("r1 and r0 both use /dev/sdb")),
        "{warnings:#?}"
    );
}

#[test]
fn a_host_local_name_may_repeat_on_pairs_without_a_common_host() {
    let pairs = |kind: &str, parameters: &str, third: &str| {
        let text = format!(
            "hosts: [{{hostname: a}}, {{hostname: b}}, {{hostname: c}}, {{hostname: d}}]\n\
             resources:\n- {{name: r0, kind: {kind}, parameters: {{{parameters}}}}}\n\
             - {{name: r1, kind: {kind}, parameters: {{{parameters}}}}}\n\
             resource_groups:\n- {{root: r0, home_host: a, failover_hosts: [b]}}\n\
             - {{root: r1, home_host: d, failover_hosts: [{third}]}}\n"
        );
        load(&text, "f")
    };
    for (kind, parameters) in [
        ("heartbeat/ZFS", "pool: tank"),
        ("lustre/Lustre", "target: /dev/mapper/mpatha, mountpoint: /o"),
        ("lustre/Lustre", "target: tank/ost, mountpoint: /o"),
        ("heartbeat/LVM-activate", "vgname: data, vg_access_mode: system_id"),
        ("site/volume", "target: volume7"),
    ] {
        let warnings = pairs(kind, parameters, "c").expect(parameters).warnings;
        assert!(
            warnings.iter().any(|warning| warning.message.contains("they use different devices")),
            "{warnings:#?}"
        );
        assert!(pairs(kind, parameters, "b").is_err(), "{parameters} with a common host");
    }
    for (kind, parameters) in [
        ("lustre/Lustre", "target: /dev/disk/by-id/wwn-0x5000c50000000001, mountpoint: /o"),
        ("lustre/Lustre", "target: /dev/mapper/3600a098000a4b28d000003ae5a2f3c11, mountpoint: /o"),
        ("heartbeat/Filesystem", "device: UUID=12-34, directory: /o, fstype: xfs"),
        ("heartbeat/IPaddr2", "ip: 10.0.0.1"),
    ] {
        assert!(pairs(kind, parameters, "c").is_err(), "{parameters} is the same on all hosts");
    }
}

#[test]
fn fence_agents_that_cannot_prove_off_cause_warnings() {
    for (fencing, expected_text) in [
        ("[{agent: fence_kdump}]", "no fence device of host a can confirm that the host is off"),
        ("[{agent: fence_kdump}, {agent: fence_ipmilan}]", ""),
        ("[[{agent: fence_heuristics_ping}, {agent: fence_ipmilan}]]", ""),
        ("[{agent: fence_brocade}]", "disables a switch port instead of the power"),
        ("[{agent: fence_scsi}]", "no resource will be started on this host"),
        ("[{agent: fence_rcd_serial}]", "can only reset"),
    ] {
        let text = format!(
            "hosts: [{{hostname: a, fencing: {fencing}}}, {{hostname: b, fence_agent: powerman}}]\n\
             resources: [{{name: r, kind: heartbeat/Dummy}}]\n\
             resource_groups: [{{root: r, home_host: a, failover_hosts: [b]}}]\n"
        );
        let warnings = load_valid(&text).warnings;
        let is_reported = warnings.iter().any(|warning| warning.message.contains(expected_text));
        assert!(
            if expected_text.is_empty() { warnings.is_empty() } else { is_reported },
            "{fencing}: {warnings:#?}"
        );
    }
}

#[test]
fn contradictory_settings_are_errors() {
    let table: &[(&str, &str, &str)] = &[
        ("heartbeat_interval: 4s", "cluster.heartbeat_interval", "more than 8s"),
        ("detection_time: 2s", "cluster.detection_time", "more than 2s"),
        ("fresh_time: 8", "cluster.fresh_time", "less than detection_time"),
        ("fresh_time: 1", "cluster.fresh_time", "more than heartbeat_interval"),
        ("proof_age: 9s", "cluster.proof_age", "not be more than"),
        ("blast_radius: 0", "cluster.blast_radius", "1 to 100"),
        ("agent_grace: 5 fortnights", "cluster.agent_grace", "500ms, 30s, 2m"),
        ("fence_attempts: twice", "cluster.fence_attempts", "{count: 3, window: 1h}"),
        ("fence_attempts: {count: 2}", "cluster.fence_attempts", "both"),
        ("monitor_intervall: 2", "cluster.monitor_intervall", "did you mean monitor_interval?"),
        ("manage: maybe", "cluster.manage", "true or false"),
    ];
    for (setting, key, expected_text) in table {
        let found = errors_after(&[("hosts:", &format!("cluster: {{{setting}}}\nhosts:"))]);
        let fits = |(line, path, message): &(usize, String, String)| {
            *line == 1 && path == key && message.contains(expected_text)
        };
        assert!(found.iter().any(fits), "{setting}: {found:#?}");
    }
    let lease = errors_after(&[("fence_parameters: null", "self_protection: 2s")]);
    assert!(lease[0].1 == "hosts[0].self_protection" && lease[0].2.contains("more than 2s"), "{lease:?}");
}

#[test]
fn suspicious_configuration_loads_with_warnings() {
    let table: &[(&str, &str, usize, &str)] = &[
        ("  fence_agent: powerman\n", "", 2, "oss1 cannot be fenced"),
        ("[ost1, ost0]", "[ost1]", 13, "ost0 is not in any group"),
        ("fence_agent: powerman", "fence_agent: fence_powrman", 3, "did you mean fence_powerman?"),
        (
            "mountpoint: /mnt/ost1",
            "mountpoint: /mnt/ost0/",
            13,
            "and ost1 have the same mount point /mnt/ost0, and both may run on oss1",
        ),
        ("target: pool1/ost0, ", "taget: pool1/ost0, ", 15, "did you mean target?"),
        ("fence_parameters: null", "self_protection: 5s", 2, "before the manager considers it lost"),
    ];
    for (old, new, line, expected_text) in table {
        let text = HALO.replacen(old, new, 1);
        let warnings = load_valid(&text).warnings;
        let fits = |warning: &Problem| warning.line == *line && warning.to_string().contains(expected_text);
        assert!(warnings.iter().any(fits), "{new}: {warnings:#?}");
    }
    let none = "hosts: [{hostname: a}]\nresources: []\nresource_groups: []\n";
    assert!(load_valid(none).warnings[0].message.contains("no groups"));
}

#[test]
fn hosts_can_share_an_address_and_fail_over_in_a_ring() {
    let text = "\
hosts:
- {hostname: 'localhost:8001', fence_agent: fence_test, fence_parameters: {target: h1, test_id: t}}
- {hostname: 'localhost:8002', fence_agent: fence_test, fence_parameters: {target: h2, test_id: t}}
- {hostname: h3, address: localhost, port: 8003, fencing: [{agent: fence_dummy}]}
- {hostname: '[::1]:8004', fencing: [{agent: fence_dummy}]}
resources:
- {name: a, kind: x/y, parameters: {n: 1}}
- {name: b, kind: x/y, parameters: {n: 2}}
- {name: c, kind: x/y, parameters: {n: 3}}
resource_groups:
- {root: a, home_host: 'localhost:8001', failover_hosts: ['localhost:8002']}
- {root: b, home_host: h2, failover_hosts: [h3, '::1']}
- {root: c, home_host: h3, failover_hosts: ['[::1]:8004', h1], auto_failback: true}
";
    let Loaded { config, warnings, .. } = load_valid(text);
    assert_eq!(warnings, []);
    let listens = |host: &str| (config.hosts[host].address.as_str(), config.hosts[host].port);
    assert_eq!(listens("h1"), ("localhost", 8001));
    assert_eq!(listens("h3"), ("localhost", 8003));
    assert_eq!(listens("::1"), ("::1", 8004));
    assert_eq!(config.groups["b"].failover, ["h3".into(), "::1".into()]);
    assert!(config.groups["c"].auto_failback);
    let twice = load(&text.replacen("8002", "8001", 1), "f")
        .expect_err("two hosts cannot have the same address and port");
    assert!(twice[0].message.contains("port 8001 is already used by host h1"), "{twice:?}");
    let short =
        load(&text.replacen("home_host: 'localhost:8001'", "home_host: localhost", 1), "f").expect_err("two");
    assert!(short[0].message.contains("2 hosts have the name"), "{short:?}");
}

#[test]
fn very_long_chains_and_cycles_do_not_overflow_the_stack() {
    let chain = |count: usize, last: &str| {
        let mut text = "hosts: [{hostname: a}]\nresources:\n".to_owned();
        for n in 0..count {
            text +=
                &format!("- {{name: r{n}, kind: x/y, parameters: {{n: {n}}}, dependents: [r{}]}}\n", n + 1);
        }
        text += &format!("- {{name: r{count}, kind: x/y, parameters: {{}}, dependents: [{last}]}}\n");
        text + "resource_groups: [{root: r0, home_host: a, failover_hosts: []}]\n"
    };
    let config = load_valid(&chain(100_000, "")).config;
    assert_eq!(config.groups["r0"].members.len(), 100_001);
    let cycle = load(&chain(10_000, "r0"), "f").expect_err("circle");
    assert!(cycle[0].message.contains("dependency cycle"), "{:?}", cycle[0]);
}

#[test]
fn sample_has_every_key_and_shows_the_real_defaults() {
    let text = include_str!("../../../../conf/ha.yaml");
    let Loaded { config, warnings, secrets, .. } = load_valid(text);
    assert_eq!((warnings, secrets), (vec![], vec![]));
    for section in keys::SECTIONS {
        let of_file_system = include_str!("../../../../conf/ha.d/scratch.yaml.sample");
        let text = if section.path.starts_with("file_systems") { of_file_system } else { text };
        for (key, _) in section.keys {
            assert!(text.contains(&format!("{key}:")), "{key} of {} is not in its sample", section.path);
        }
    }
    let window = Duration::from_secs(3600);
    let sample = Settings {
        manage: Some(false),
        fence_attempts: FenceAttempts::Within { count: 3, window },
        ..Settings::default()
    };
    assert_eq!(config.settings, sample);
    let failures = FailurePolicy { threshold: Some(20), ..FailurePolicy::default() };
    assert_eq!(config.resources["ost0"].failures, failures);
    let device = &config.hosts["oss1"].fencing[0].devices[0];
    let default = &config.hosts["oss2"].fencing[0].devices[0];
    assert_eq!(
        (device.timeout, device.delay, device.attempts),
        (default.timeout, default.delay, default.attempts)
    );
}

#[test]
fn systemd_unit_is_a_resource_kind() {
    let with = |kind: &str| {
        format!(
            "hosts: [{{hostname: a}}]\nresources:\n- {{name: r, kind: {kind}}}\nresource_groups: [{{root: r, home_host: a}}]\n"
        )
    };
    let spec = load_valid(&with("'systemd:nfs-ganesha@1.service'")).config.resources["r"].spec.clone();
    assert_eq!(
        (spec.kind.as_str(), spec.parameters["unit"].as_str()),
        ("coordinatool/systemd", "nfs-ganesha@1.service")
    );
    for kind in [
        "'systemd:'",
        "'systemd:-H'",
        "'systemd:a b'",
        "'systemd:../x'",
        "'systemd:a', parameters: {unit: b}",
    ] {
        assert!(load(&with(kind), "f").is_err(), "{kind}");
    }
}

#[test]
fn a_pool_that_is_not_imported_by_force_cannot_fail_over() {
    for (parameters, failover_hosts, has_warning) in [
        (", importforce: false", "b", true),
        (", importforce: false", "", false),
        (", importforce: false, importargs: -f", "b", false),
        (", importforce: yes", "b", false),
        ("", "b", false),
    ] {
        let text = format!(
            "hosts: [{{hostname: a}}, {{hostname: b}}]\n\
             resources: [{{name: tank, kind: heartbeat/ZFS, parameters: {{pool: tank{parameters}}}, dependents: []}}]\n\
             resource_groups: [{{root: tank, home_host: a, failover_hosts: [{failover_hosts}]}}]\n"
        );
        let warnings = super::load(&text, "ha.yaml").unwrap().warnings;
        assert_eq!(
            warnings.iter().any(|warning| warning.message.contains("importforce")),
            has_warning,
            "{text}"
        );
    }
}
