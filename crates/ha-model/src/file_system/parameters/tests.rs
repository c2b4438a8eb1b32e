//! Tests of parameter comparison and change planning, based on `lctl` output.

use coordinatool_ha_api::file_system::parameters::{Difference, DifferenceKind, Setting};

use super::*;

const REAL_PARAMS: &str = include_str!("../../../../../tests/data/lustre/llog_print.params.txt");
const LISTED: &str = "config_log: fs-OST0001\nconfig_log: fs-MDT0000\nconfig_log: fs-client\nconfig_log: fs2-client\nconfig_log: fs-sptlrpc\n";

/// Builds the parameters of a file system `fs` from lines of these forms: `P name=value` (`set_param -P`),
/// `LOG DEVICE name=value` (`conf_param`), `on HOST name=value` (a live value), and the recorded changes `set
/// name=value BEFORE` and `unset name`.
fn site(version: logs::Version, facts: &[&str]) -> Parameters {
    let mut texts: Vec<_> =
        logs::wanted("fs", version, LISTED).into_iter().map(|log| (log, String::new())).collect();
    let mut changes = Vec::new();
    let mut live = Vec::new();
    for (index, fact) in facts.iter().enumerate() {
        let mut write = |log: &str, record: String| {
            texts.iter_mut().find(|(name, _)| name == log).unwrap().1 +=
                &format!("- {{ index: {index}, event: {record} }}\n");
        };
        match fact.split(' ').collect::<Vec<_>>()[..] {
            ["P", what] => write(
                "params",
                format!("set_param, device: general, parameter: {}", what.replace('=', ", value: ")),
            ),
            ["on", host, what] => live.push((host, what)),
            ["set" | "unset", what, ref before @ ..] => {
                let (name, value) =
                    what.split_once('=').map_or((what, None), |(name, value)| (name, Some(value.to_owned())));
                let setting =
                    Setting { name: name.to_owned(), value, before: before.first().map(ToString::to_string) };
                changes.push(ParameterChange { setting, by: "anna".to_owned(), reason: None, at: 0 });
            }
            [log, device, what] => write(log, format!("conf_param, device: {device}, parameter: {what}")),
            _ => panic!("{fact}"),
        }
    }
    let mut known = Parameters::new("fs", Some(Logs::read("fs", version, &texts)), changes);
    for (host, what) in live {
        known.add_live_values(&host.into(), &[what.split('=').next().unwrap().to_owned()], what);
    }
    known
}

fn differences(known: &Parameters) -> Vec<Difference> {
    known.status(&known.names()).parameters.into_iter().flat_map(|parameter| parameter.differences).collect()
}

/// Plans setting `NAME=VALUE` or unsetting `NAME`. Returns the calls and notes, or the error.
fn outcome(known: &Parameters, entered: &str) -> String {
    let plan = match entered.split_once('=') {
        Some((name, value)) => known.set(&resolve(name, "fs").unwrap(), value, false, &["fs2".to_owned()]),
        None => known.unset(&resolve(entered, "fs").unwrap(), &[]),
    };
    let Plan { order, notes } = match plan {
        Ok(plan) => plan,
        Err(denied) => return denied.message,
    };
    let on_servers = order.on_servers.iter().map(|(host, call)| format!("{host}: {}", call.join(" ")));
    order
        .on_mgs
        .iter()
        .map(|call| call.join(" "))
        .chain(on_servers)
        .chain(notes)
        .collect::<Vec<_>>()
        .join(" | ")
}

#[test]
fn a_real_server_differs_from_its_real_log() {
    let logs = Logs::read(
        "testfs0",
        logs::version("version=2.17.57\n").unwrap(),
        &[("params".to_owned(), REAL_PARAMS.to_owned())],
    );
    let mut known = Parameters::new("testfs0", Some(logs), Vec::new());
    let names = known.names();
    assert_eq!(names[CATALOG.len()..], ["osc.testfs0-*.no_such"]);
    let printed = "osc.testfs0-OST0000-osc-ffff8881205a3800.max_dirty_mb=428\nmdt.testfs0-MDT0000.hsm_control=enabled\n";
    known.add_live_values(&"mds".into(), &names, printed);
    let (by_hand, others): (Vec<_>, Vec<_>) =
        differences(&known).into_iter().partition(|found| found.kind == DifferenceKind::SetByHand);
    assert_eq!((by_hand.len(), others.len()), (5, 1));
    assert_eq!(
        others[0].message,
        "osc.testfs0-OST0000-osc-ffff8881205a3800.max_dirty_mb is 428 on mds; the MGS has 128"
    );
}

#[test]
fn only_values_of_one_line_are_kept() {
    let mut known = Parameters::new("fs", None, Vec::new());
    let printed = "mdt.a.x=1\nmdt.b.x=\nlong\nmdt.c.x=first\nkey=second\nmdt.d.x=\nmdt.a.x=1\n";
    known.add_live_values(&"h".into(), &["mdt.*.x".to_owned()], printed);
    assert_eq!(known.values.iter().map(|live| live.value.as_str()).collect::<Vec<_>>(), ["1", "long"]);
}

#[test]
fn exactly_the_manual_changes_are_reported() {
    for (facts, expected) in [
        (&["set at_max=400", "P at_max=400", "on a at_max=400"][..], ""),
        (
            &["set at_max=400", "P at_max=400", "on a at_max=400", "on b at_max=500"],
            "at_max is 500 on b; the MGS has 400",
        ),
        (
            &["set at_max=400", "P at_max=500", "on a at_max=500"],
            "at_max was set to 500 manually with set_param -P; anna had set 400",
        ),
        (&["set at_max=400"], "at_max was removed from the MGS manually; anna had set 400"),
        (&["set at_max=400", "unset at_max", "on a at_max=600"], ""),
        (
            &["unset at_max", "P at_max=1"],
            "at_max was set to 1 manually with set_param -P; anna had unset it",
        ),
        (
            &["fs-client - sys.at_max=9", "fs-MDT0000 - sys.at_max=9"],
            "at_max was set to 9 manually with conf_param fs.sys.at_max",
        ),
        (&["on a at_max=500"], "at_max is 500 on a; it is not set on the MGS, and its default is 600"),
        (
            &["on a at_min=5", "on b at_min=9", "on c at_min=5"],
            "at_min is 9 on b; it is not set on the MGS, and other servers or targets have the value 5",
        ),
        (
            &["on a at_min=5", "on b at_min=9"],
            "at_min is 5 on a; it is not set on the MGS, and other servers or targets have the value 9 | \
             at_min is 9 on b; it is not set on the MGS, and other servers or targets have the value 5",
        ),
        (&["on a ldlm_timeout=6", "on b ldlm_timeout=20", "on a mdt.fs-MDT0000.hsm_control=stopped"], ""),
        (&["P osc.fs2-*.max_dirty_mb=1", "set osc.fs2-*.checksums=0"], ""),
        (
            &[
                "set osc.fs-*.max_pages_per_rpc=4M",
                "P osc.fs-*.max_pages_per_rpc=4M",
                "on a osc.fs-OST0001-osc-ff.max_pages_per_rpc=1024",
            ],
            "",
        ),
        (
            &[
                "set mdt.*.x=1",
                "P mdt.*.x=1",
                "set mdt.fs-MDT0001.x=2",
                "P mdt.fs-MDT0001.x=2",
                "on a mdt.fs-MDT0000.x=1",
                "on a mdt.fs-MDT0001.x=1",
            ],
            "mdt.fs-MDT0001.x is 1 on a; the MGS has 2",
        ),
    ] {
        let found: Vec<String> =
            differences(&site((2, 17), facts)).into_iter().map(|found| found.message).collect();
        assert_eq!(found.join(" | "), expected, "{facts:?}");
    }
}

#[test]
fn settings_are_checked_and_reach_all_servers() {
    for (facts, entered, expected) in [
        (&[][..], "max_dirty_mb=1G", "set_param -P osc.fs-*.max_dirty_mb=1024"),
        (
            &[],
            "max_dirty_mb=4096",
            "osc.max_dirty_mb accepts 0 to 2047 (MiB), not `4096` (use --force to set it anyway)",
        ),
        (
            &[],
            "osc.max_drity_mb=1",
            "unknown parameter `osc.fs-*.max_drity_mb`: it is not in the built-in catalog, and no server \
             reports it, did you mean `max_dirty_mb`? (use --force to set it anyway)",
        ),
        (&[], "at_max=", "the value is empty; to remove a setting, use `ctool fs param unset`"),
        (&[], "jobid_name=a'b", "a value cannot contain single quotes or control characters"),
        (
            &["on a mdt.fs-MDT0000.x=1"],
            "mdt.x=2",
            "set_param -P mdt.fs-*.x=2 | a: set_param mdt.fs-MDT0000.x=2",
        ),
        (
            &["P at_max=400", "on a at_max=400", "on b at_max=1"],
            "at_max=400",
            "set_param -P at_max=400 | b: set_param at_max=400 | note: this change also applies to \
                 fs2 on the same MGS",
        ),
        (
            &["fs-client fs-OST0001-osc osc.checksums=1"],
            "checksums=off",
            "set_param -P osc.fs-*.checksums=0 | conf_param -d fs-OST0001.osc.checksums",
        ),
        (
            &["P mdt.fs-*.x=1", "P mdt.fs-MDT0001.x=2", "on a mdt.fs-MDT0001.x=2"],
            "mdt.x=1",
            "set_param -P mdt.fs-*.x=1 | note: mdt.fs-MDT0001.x=2 was set later and still takes \
                 precedence",
        ),
    ] {
        assert_eq!(outcome(&site((2, 17), facts), entered), expected);
    }
    assert!(site((2, 17), &[]).set("osc.fs-*.no_such", "1", true, &[]).is_ok());
}

#[test]
fn the_first_value_is_remembered_through_later_changes() {
    for (facts, expected) in [
        (&["on a at_min=5", "on b at_min=5"][..], Some("5")),
        (&["on a at_min=5", "on b at_min=6"], None),
        (&["P at_min=7", "on a at_min=7"], None),
        (&["set at_min=7 5", "P at_min=7", "on a at_min=7"], Some("5")),
        (&["set at_min=7 5", "unset at_min 5", "on a at_min=0"], Some("0")),
    ] {
        let plan = site((2, 17), facts).set("at_min", "9", false, &[]).unwrap();
        assert_eq!(plan.order.setting.before.as_deref(), expected, "{facts:?}");
    }
}

#[test]
fn unsetting_restores_the_previous_value() {
    for (facts, entered, expected) in [
        (
            &[
                "set mdt.fs-*.hsm.max_requests=9 5",
                "P mdt.fs-*.hsm.max_requests=9",
                "on a mdt.fs-MDT0000.hsm.max_requests=9",
            ][..],
            "max_requests",
            "set_param -P -d mdt.fs-*.hsm.max_requests | a: set_param mdt.fs-MDT0000.hsm.max_requests=5",
        ),
        (
            &["on a mdt.fs-MDT0000.hsm_control=enabled"],
            "hsm_control",
            "a: set_param mdt.fs-MDT0000.hsm_control=shutdown",
        ),
        (
            &["P osc.fs-*.checksums=0"],
            "checksums",
            "set_param -P -d osc.fs-*.checksums | note: clients keep the current value until they \
                 remount",
        ),
        (
            &["P ldlm_timeout=9", "on a ldlm_timeout=9"],
            "ldlm_timeout",
            "set_param -P -d ldlm_timeout | note: the previous value is unknown, so servers keep \
                 the current value until they reload the Lustre modules",
        ),
        (
            &["fs-client - sys.at_extra=9", "fs-MDT0000 - sys.at_extra=9", "on a at_extra=9"],
            "at_extra",
            "--device MGS llog_cancel fs-MDT0000 1 | --device MGS llog_cancel fs-client 0 | a: set_param at_extra=30",
        ),
        (&["fs-OST0001 fs quota.ost=ug"], "quota.ost", "conf_param -d fs.quota.ost"),
        (&["set at_extra=9"], "at_extra", "--device MGS llog_catlist"),
        (&["on a at_extra=30"], "at_extra", "at_extra is not set"),
        (
            &["P osc.*.checksums=0"],
            "checksums",
            "osc.fs-*.checksums is not set; osc.*.checksums=0 remains set; to remove it, unset \
                 that exact name",
        ),
        (
            &["fs-client fs-OST0001-osc osc.active=1"],
            "osc.active",
            "refusing to remove fs-OST0001.osc.active: that would deactivate its target permanently",
        ),
    ] {
        assert_eq!(outcome(&site((2, 17), facts), entered), expected);
    }
}

#[test]
fn old_mgs_uses_conf_param_and_lists_removed_settings() {
    assert_eq!(logs::version("version=\nlustre: 2.5.3\nkernel: patchless_client\n"), Some((2, 5)));
    let known = site(
        (2, 10),
        &[
            "set osc.fs-*.checksums=0",
            "fs-client fs-OST0001-osc osc.checksums=0",
            "fs-client - sys.at_max=1",
            "unset at_max",
        ],
    );
    assert_eq!(differences(&known), []);
    assert!(
        outcome(&known, "max_dirty_mb=64")
            .starts_with("conf_param fs-OST0001.osc.max_dirty_mb=64 | warning: the MGS is older")
    );
    assert_eq!(
        outcome(&known, "jobid_name=%j"),
        "cannot set jobid_name: the MGS is older than Lustre 2.12, so only `conf_param` can be used, and \
         `conf_param` does not support this parameter"
    );
}

#[test]
fn enoent_is_tolerated_only_for_removals() {
    let call = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let missing = "error: executing set_param: No such file or directory";
    assert!(was_removed_already(&call("set_param -P -d at_max"), missing));
    assert!(!was_removed_already(&call("set_param at_max=1"), missing));
    assert!(!was_removed_already(
        &call("conf_param -d fs.sys.timeout"),
        "error: conf_param: Invalid argument"
    ));
}

#[test]
fn edit_does_not_start_from_a_value_of_only_some_targets() {
    let one = "P osp.fs-OST0000-*.max_create_count=0";
    let own = "on a osp.fs-OST0000-osc-MDT0000.max_create_count=0";
    let other = "on a osp.fs-OST0001-osc-MDT0000.max_create_count=64";
    for (facts, expected) in [
        (&[][..], Some("20000")),
        (&[other], Some("64")),
        (&["P osp.*.max_create_count=64", one, own, other], Some("64")),
        (&[one, own, other], None),
        (&[one], None),
        (&[own, other], None),
    ] {
        let status = site((2, 17), facts).status(&["osp.fs-*.max_create_count".to_owned()]);
        assert_eq!(status.parameters[0].present(), expected, "{facts:?}");
    }
}

#[test]
fn block_quota_and_root_squash_reach_every_device_that_enforces_them() {
    for (facts, entered, expected) in [
        (
            &["fs-OST0001 fs quota.ost=u", "on a osd-zfs.fs-MDT0000.quota_slave_dt.enabled=u"][..],
            "quota.ost=ug",
            "set_param -P osd-*.fs-*.quota_slave_dt.enabled=ug | conf_param -d fs.quota.ost \
             | a: set_param osd-zfs.fs-MDT0000.quota_slave_dt.enabled=ug",
        ),
        (
            &["P osd-*.fs-OST*.quota_slave.enabled=u", "P osd-*.fs-MDT*.quota_slave.enabled=u"],
            "quota.ost=g",
            "set_param -P osd-*.fs-*.quota_slave_dt.enabled=g | set_param -P -d osd-*.fs-OST*.quota_slave.enabled",
        ),
        (
            &["P osd-*.fs-OST*.quota_slave.enabled=u", "on a osd-zfs.fs-OST0001.quota_slave_dt.enabled=u"],
            "quota.ost",
            "set_param -P -d osd-*.fs-OST*.quota_slave.enabled | a: set_param osd-zfs.fs-OST0001.quota_slave_dt.enabled=none",
        ),
        (
            &["fs-MDT0000 fs-MDT0000 mdt.root_squash=9:9", "P mdt.fs-*.root_squash=8:8"],
            "root_squash=7:7",
            "set_param -P *.fs-*.root_squash=7:7 | conf_param -d fs.mdt.root_squash | set_param -P -d mdt.fs-*.root_squash",
        ),
        (
            &["fs-MDT0000 fs-MDT0000 mdt.root_squash=9:9"],
            "mdt.fs-*.root_squash=7:7",
            "set_param -P mdt.fs-*.root_squash=7:7 | note: *.fs-*.root_squash=9:9 stays in the MGS logs, \
             but the new setting overrides it where both apply | note: clients older than Lustre 2.15.2 \
             ignore this name; to apply the setting to these clients too, use only the part of the name \
             after the last dot",
        ),
    ] {
        assert_eq!(outcome(&site((2, 17), facts), entered), expected);
    }
    let earlier = [
        "set osd-*.fs-OST*.quota_slave.enabled=u",
        "P osd-*.fs-OST*.quota_slave.enabled=u",
        "on a osd-zfs.fs-OST0001.quota_slave_dt.enabled=u",
        "set mdt.fs-*.root_squash=8:8",
        "P mdt.fs-*.root_squash=8:8",
        "on a mdt.fs-MDT0000.root_squash=8:8",
    ];
    assert_eq!(differences(&site((2, 17), &earlier)), []);
}

#[test]
fn a_standby_may_lack_a_setting_but_may_not_keep_a_removed_one() {
    for (facts, expected) in [
        (&["set at_max=400", "P at_max=400", "on a at_max=400", "on b at_max=600"][..], ""),
        (
            &["on a at_max=600", "on b at_max=400"],
            "at_max is 400 on b; it is not set on the MGS, and its default is 600",
        ),
    ] {
        let mut known = site((2, 17), facts);
        known.set_standbys(["b".into()].into());
        assert_eq!(differences(&known).into_iter().map(|found| found.message).collect::<String>(), expected);
    }
}
