use super::*;
use crate::discover::parse::{ldev_conf, output};

fn found(host: &str, text: &str) -> (String, Found) {
    (host.to_owned(), output(&format!("{text}=====end\n")).unwrap())
}

fn mounted(device: &str, label: &str) -> String {
    format!("=====mount\n{device} on /mnt/{label} type lustre (ro,svname={label},osd=x)\n")
}

/// Formats a group as `root home [failover hosts]: members`.
fn summary(group: &Group) -> String {
    let members: Vec<&str> = group.resources.iter().map(|resource| resource.name.as_str()).collect();
    format!("{} {} [{}]: {}", group.root, group.home, group.failover.join(" "), members.join(" "))
}

fn all(found: &[(String, Found)], ldev: &str) -> (Vec<String>, Vec<Group>, Vec<String>) {
    let (groups, warnings) = groups(found, &ldev_conf(ldev, "F").lines, "/mnt/lustre");
    (groups.iter().map(summary).collect(), groups, warnings)
}

#[test]
fn targets_are_under_their_pools() {
    let oss1 = format!(
        "{}a/ost1 on /mnt/ost1 type lustre (ro,svname=l-OST0001)\n=====zpool\na\nrpool\n",
        mounted("a/ost0", "l-OST0000")
    );
    let (summary, groups, warnings) = all(&[found("oss1", &oss1)], "");
    assert_eq!(summary, ["a oss1 []: a l-OST0000 l-OST0001"]);
    assert_eq!(groups[0].resources[0].parameters, [("pool".to_owned(), "a".to_owned())]);
    assert_eq!(
        groups[0].resources[1].parameters,
        [("target", "a/ost0"), ("mountpoint", "/mnt/l-OST0000")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
    );
    assert_eq!(groups[0].notes, [""; 0]);
    assert_eq!(warnings, ["pool rpool on oss1 has no Lustre target and was skipped"]);
}

#[test]
fn ldiskfs_targets_get_own_groups_and_fail_over_to_hosts_that_share_the_disk() {
    let oss1 = format!(
        "{}=====blkid\n/dev/sda: LABEL=\"l-OST0000\" TYPE=\"ext4\"\n/dev/sdb: LABEL=\"l-OST0001\" TYPE=\"ext4\"\n",
        mounted("/dev/mapper/ost0", "l-OST0000")
    );
    let oss2 = format!(
        "{}=====blkid\n/dev/sdx: LABEL=\"l-OST0000\" TYPE=\"ext4\"\n/dev/sdy: LABEL=\"l-OST0001\" TYPE=\"ext4\"\n",
        mounted("/dev/mapper/ost1", "l-OST0001")
    );
    let (summary, groups, _) = all(&[found("oss1", &oss1), found("oss2", &oss2)], "");
    assert_eq!(summary, ["l-OST0000 oss1 [oss2]: l-OST0000", "l-OST0001 oss2 [oss1]: l-OST0001"]);
    assert_eq!(groups[1].resources[0].parameters[0].1, "/dev/mapper/ost1");
}

#[test]
fn ldev_conf_sets_home_and_failover_hosts() {
    let oss2 = format!("{}=====zpool\na\n", mounted("a/ost0", "l-OST0000"));
    let (summary, groups, _) = all(&[found("oss2", &oss2)], "oss1 oss2 l-OST0000 zfs:a/ost0\n");
    assert_eq!(summary, ["a oss1 [oss2]: a l-OST0000"]);
    assert_eq!(groups[0].notes, ["l-OST0000 is currently mounted on oss2, which is not its home host"]);
    let (summary, groups, _) =
        all(&[], "mds1 mds2 MGS /dev/mgs\nmds1 mds2 l-MDT0000 /dev/mdt\noss1 - l-OST0000 zfs:a/o\n");
    assert_eq!(
        summary,
        ["MGS mds1 [mds2]: MGS", "l-MDT0000 mds1 [mds2]: l-MDT0000", "a oss1 []: a l-OST0000"]
    );
    assert_eq!(groups[0].notes, ["the mount point of MGS is unknown; assuming /mnt/lustre/MGS"]);
}

#[test]
fn double_mount_is_reported() {
    let text = mounted("/dev/a", "l-OST0000");
    let (_, groups, _) = all(&[found("oss1", &text), found("oss2", &text)], "");
    assert!(
        groups[0].notes[0]
            .starts_with("DANGER: l-OST0000 is mounted on several hosts at the same time: oss1, oss2.")
    );
}

#[test]
fn names_stay_unique() {
    let one = format!("{}=====zpool\ntank\n", mounted("tank/o", "l-OST0000"));
    let two = format!("{}=====zpool\ntank\n", mounted("tank/o", "l-OST0001"));
    let (summary, _, _) = all(&[found("oss1", &one), found("oss2", &two)], "");
    assert_eq!(summary, ["tank-oss1 oss1 []: tank-oss1 l-OST0000", "tank-oss2 oss2 []: tank-oss2 l-OST0001"]);
    let (summary, _, _) = all(&[], "a - MGS zfs:p/mgs\nb - MGS zfs:q/mgs\n");
    assert_eq!(summary, ["p a []: p MGS-p-mgs", "q b []: q MGS-q-mgs"]);
}

#[test]
fn disks_get_stable_names_or_a_warning() {
    let host = |disk: &str, wwn: &str| {
        format!(
            "=====blkid\n/dev/{disk}: LABEL=\"l-OST0000\" UUID=\"u\" TYPE=\"ext4\"\n\
             =====links\n/dev/disk/by-id/wwn-{wwn}\t../../{disk}\n"
        )
    };
    let (summary, groups, _) =
        all(&[found("oss1", &host("sdb", "0x1")), found("oss2", &host("sdx", "0x1"))], "");
    assert_eq!(summary, ["l-OST0000 oss1 [oss2]: l-OST0000"]);
    assert_eq!(groups[0].resources[0].parameters[0].1, "/dev/disk/by-id/wwn-0x1");
    assert!(groups[0].notes.iter().all(|note| !note.contains("one name")), "{groups:?}");

    let (_, groups, _) = all(&[found("oss1", &host("sdb", "0x1")), found("oss2", &host("sdx", "0x2"))], "");
    assert!(groups[0].notes.iter().any(|note| note.contains("give it one name on all hosts")), "{groups:?}");
    let (_, groups, _) = all(&[found("oss1", &mounted("/dev/vdb", "l-OST0000"))], "");
    assert!(groups[0].notes[0].starts_with("DANGER: /dev/vdb may refer to a different disk"), "{groups:?}");
}

#[test]
fn mgs_targets_of_different_file_systems_stay_separate() {
    let mgs =
        |uuid: &str| format!("=====blkid\n/dev/mapper/{uuid}: LABEL=\"MGS\" UUID=\"{uuid}\" TYPE=\"ext4\"\n");
    let hosts = [found("a1", &mgs("a")), found("a2", &mgs("a")), found("b1", &mgs("b"))];
    let (summary, _, _) = all(&hosts, "a1 a2 one-MGS0000 /dev/mapper/a\n");
    assert_eq!(
        summary,
        ["MGS-dev-mapper-a a1 [a2]: MGS-dev-mapper-a", "MGS-dev-mapper-b b1 []: MGS-dev-mapper-b"]
    );
    let (summary, _, _) = all(&[], "f1 f2 one-MGS0000 zfs:p/mgs\nf1 f2 one-MDT0000 zfs:p/mdt0\n");
    assert_eq!(summary, ["p f1 [f2]: p one-MDT0000 one-MGS0000"]);
}
