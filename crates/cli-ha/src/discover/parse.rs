//! The probe script of `discover`, and parsers for its output and for `ldev.conf`.

use coordinatool_ha_model::config::mount_options_to_copy;

use super::disks::Links;

/// The result of probing one host.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Found {
    /// Mounted targets.
    pub mounts: Vec<Mount>,
    /// Names of the imported ZFS pools.
    pub pools: Vec<String>,
    /// ZFS datasets that have a target label, mounted or not, as (dataset, label).
    pub datasets: Vec<(String, String)>,
    /// Block devices that have a target label, mounted or not.
    pub devices: Vec<Disk>,
    /// The entries of the host's `/etc/ldev.conf`.
    pub ldev: Vec<LdevLine>,
    /// Symbolic links to the host's block devices.
    pub links: Links,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// True if the probe may have missed a target or failed to parse one.
    pub incomplete: bool,
}

/// A block device with a target on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// Device path, such as `/dev/sda`.
    pub device: String,
    /// Target label, such as `lustre-OST0000` or `MGS`.
    pub label: String,
    /// UUID of the file system on the device, if known.
    pub uuid: Option<String>,
}

/// A mounted target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// Block device path or ZFS dataset name.
    pub device: String,
    pub mountpoint: String,
    /// Target label, such as `lustre-OST0000` or `MGS`.
    pub label: String,
}

/// A line of `ldev.conf`: `local foreign label device`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LdevLine {
    /// The home host of the target.
    pub local: String,
    /// The failover host of the target.
    pub foreign: Option<String>,
    /// Target label, such as `lustre-OST0000`.
    pub label: String,
    /// Block device path or ZFS dataset name.
    pub device: String,
    /// True if `device` is a ZFS dataset.
    pub zfs: bool,
}

/// A parsed `ldev.conf`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ldev {
    /// One entry for each target.
    pub lines: Vec<LdevLine>,
    /// Warnings about invalid lines and unsupported features.
    pub warnings: Vec<String>,
    /// True if a line is invalid, or if its target needs an md array or an external journal, for which no
    /// resource is generated.
    pub incomplete: bool,
}

/// The probe script, which `sh` runs on each server. Lines that start with `=====` separate the sections of
/// its output.
pub const SCRIPT: &str = r#"PATH=$PATH:/sbin:/usr/sbin:/usr/local/sbin
export PATH LC_ALL=C
echo "=====user"; id -u
echo "=====mount"; mount -t lustre
echo "=====zpool"; if command -v zpool >/dev/null 2>&1; then zpool list -H -o name || echo "=====failed zpool"; fi
echo "=====zfs"; if command -v zfs >/dev/null 2>&1; then zfs get -H -o name,value -s local -t filesystem lustre:svname || echo "=====failed zfs"; fi
echo "=====blkid"; if command -v blkid >/dev/null 2>&1; then blkid -o full -s LABEL -s TYPE -s UUID; fi
echo "=====links"; find /dev/disk/by-id /dev/disk/by-uuid /dev/mapper -type l -printf '%p\t%l\n' 2>/dev/null
echo "=====ldev"; if [ -r /etc/ldev.conf ]; then cat /etc/ldev.conf; fi
echo "=====end"
"#;

/// Parses the output of [`SCRIPT`].
///
/// # Errors Fails if the output does not end with the section `end`.
pub fn output(text: &str) -> Result<Found, String> {
    let mut found = Found::default();
    let mut ldev_text = String::new();
    let mut section = "";
    for line in text.lines() {
        // The script starts each section with `=====NAME`, and ends with the section `end`.
        if let Some(name) = line.strip_prefix("=====") {
            section = name;
            // After a program has failed, the script prints `=====failed PROGRAM`.
            if let Some(program) = name.strip_prefix("failed ") {
                found.mark_incomplete(format!("{program} failed, so targets may be missing"));
            }
            continue;
        }

        match section {
            // This section has the uid.
            "user" if line.trim() != "0" => found.mark_incomplete(
                "the probe did not run as root, so unmounted targets may be missing; log in as root"
                    .to_owned(),
            ),
            "mount" => found.add_mount(line),
            "zpool" => found.pools.extend(pool(line)),
            "zfs" => found.datasets.extend(dataset(line)),
            "blkid" => found.devices.extend(device(line)),
            "links" => found.links.add(line),
            "ldev" => ldev_text.extend([line, "\n"]),
            // Ignore other output, such as a login banner.
            _ => {}
        }
    }

    // A broken connection must not look like a host with fewer targets.
    if section != "end" {
        return Err("the output of the probe script is incomplete".to_owned());
    }

    let ldev = ldev_conf(&ldev_text, "ldev.conf");
    found.ldev = ldev.lines;
    found.warnings.extend(ldev.warnings);
    found.incomplete |= ldev.incomplete;

    found.use_stable_device_names();
    Ok(found)
}

impl Found {
    /// Adds the target of a line of `mount -t lustre`, with a warning if it has options of its own.
    fn add_mount(&mut self, line: &str) {
        let Some(mount) = mount(line) else { return };
        let shown = line.rsplit_once(" (").map_or("", |(_, options)| options.trim_end_matches(')'));
        let options = mount_options_to_copy(shown).join(",");
        if !options.is_empty() {
            self.warnings.push(format!(
                "{} is mounted with options; to keep them, add `mountoptions: -o {options}` to the \
                 parameters of its resource",
                mount.label
            ));
        }
        self.mounts.push(mount);
    }

    fn mark_incomplete(&mut self, warning: String) {
        self.warnings.push(warning);
        self.incomplete = true;
    }

    /// Replaces kernel names such as `/dev/sdb` with links that identify the same disk on every host.
    fn use_stable_device_names(&mut self) {
        let of_mounts = self.mounts.iter_mut().map(|mount| &mut mount.device);
        let of_disks = self.devices.iter_mut().map(|disk| &mut disk.device);
        let of_lines = self.ldev.iter_mut().map(|line| &mut line.device);
        for device in of_mounts.chain(of_disks).chain(of_lines) {
            *device = self.links.same_everywhere(device);
        }
    }
}

/// Parses a line of `mount -t lustre`: `DEVICE on DIRECTORY type lustre (OPTIONS)`. Returns `None` for a
/// client mount, which has no `svname` option.
pub fn mount(line: &str) -> Option<Mount> {
    let (device, rest) = line.split_once(" on ")?;
    let (mountpoint, options) = rest.rsplit_once(" type lustre (")?;
    let label = options.trim_end_matches(')').split(',').find_map(|option| option.strip_prefix("svname="))?;
    if !is_label(label) {
        return None;
    }
    Some(Mount {
        device: device.to_owned(),
        mountpoint: mountpoint.to_owned(),
        label: normalize_label(label),
    })
}

/// Parses a line of `zpool list -H -o name`.
pub fn pool(line: &str) -> Option<String> {
    let name = line.trim();
    if name.is_empty() || name.contains(char::is_whitespace) { None } else { Some(name.to_owned()) }
}

/// Parses a line of `zfs get -H -o name,value lustre:svname`.
fn dataset(line: &str) -> Option<(String, String)> {
    let (name, label) = line.split_once('\t')?;
    if is_label(label) { Some((name.to_owned(), normalize_label(label))) } else { None }
}

/// Parses a line of `blkid -o full`: `/dev/sda: LABEL="lustre-OST0000" UUID="..." TYPE="ext4"`.
fn device(line: &str) -> Option<Disk> {
    let (device, tags) = line.split_once(": ")?;
    let label = blkid_tag(tags, "LABEL").filter(|label| is_label(label))?;
    Some(Disk { device: device.to_owned(), label: normalize_label(&label), uuid: blkid_tag(tags, "UUID") })
}

fn blkid_tag(tags: &str, name: &str) -> Option<String> {
    // The space before the name keeps `UUID` from matching `PARTUUID`.
    let tags = format!(" {tags}");
    let (_, rest) = tags.split_once(&format!(" {name}=\""))?;
    Some(rest.split_once('"')?.0.to_owned())
}

/// Returns whether `label` is a Lustre target label: `MGS`, or a name such as `lustre-OST0000`. The separator
/// is `:` before the first mount and `=` after a writeconf. Some sites label an MGS `lustre-MGS0000` in
/// `ldev.conf`.
fn is_label(label: &str) -> bool {
    if label == "MGS" {
        return true;
    }
    let Some(at) = label.rfind(['-', ':', '=']) else { return false };
    let fsname = &label[..at];
    let target = &label[at + 1..];
    let number = ["OST", "MDT", "MGS"].iter().find_map(|kind| target.strip_prefix(kind));
    !fsname.is_empty()
        && fsname.len() <= 8
        && fsname.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-')
        && number
            .is_some_and(|number| number.len() == 4 && number.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Returns whether `label` is the label of a management target.
pub fn is_mgs(label: &str) -> bool {
    label == "MGS" || label.contains("-MGS")
}

/// Returns the form that a label has after the target was mounted, with `-` as the separator.
fn normalize_label(label: &str) -> String {
    match label.rfind(['-', ':', '=']) {
        Some(at) => format!("{}-{}", &label[..at], &label[at + 1..]),
        None => label.to_owned(),
    }
}

/// The reason why a line of `ldev.conf` is ignored completely or in part.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum LdevProblem {
    #[error("expected at least four fields (local, foreign, label, device)")]
    TooFewFields,
    #[error("the third field is not a Lustre target label")]
    InvalidLabel,
    #[error("no resource is generated to assemble the target's md array")]
    MdArray,
    #[error("no resource is generated for the target's external journal")]
    ExternalJournal,
}

/// Parses an `ldev.conf`. Each line is `local foreign|- label [md|zfs:]device [journal|- [raidtab]]`, and `#`
/// starts a comment. Invalid lines produce warnings.
pub fn ldev_conf(text: &str, file: &str) -> Ldev {
    parse_ldev_conf(text, &format!("{file}:"))
}

/// Like [`ldev_conf`], but each warning starts with `prefix` and the line number.
pub(crate) fn parse_ldev_conf(text: &str, prefix: &str) -> Ldev {
    let mut ldev = Ldev::default();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or("").trim();
        if line.is_empty() {
            continue;
        }

        let problems = match ldev_line(line) {
            Ok((parsed, unsupported)) => {
                ldev.lines.push(parsed);
                unsupported
            }
            Err(problem) => vec![problem],
        };
        ldev.incomplete |= !problems.is_empty();
        ldev.warnings.extend(problems.iter().map(|problem| format!("{prefix}{number}: {problem}: {line:?}")));
    }
    ldev
}

/// Parses `HOME FAILOVER|- LABEL [md:|zfs:]DEVICE [JOURNAL|-]`, where `-` means none. Also returns
/// the features that the line uses and that are not supported.
fn ldev_line(line: &str) -> Result<(LdevLine, Vec<LdevProblem>), LdevProblem> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [local, foreign, label, device, ..] = fields[..] else { return Err(LdevProblem::TooFewFields) };
    if !is_label(label) {
        return Err(LdevProblem::InvalidLabel);
    }

    // Any other colon is part of the device's path.
    let (backend, device) = match device.split_once(':') {
        Some((backend @ ("zfs" | "md"), device)) => (Some(backend), device),
        _ => (None, device),
    };

    // A target on an md array or with an external journal cannot be mounted without that array or journal. No
    // resource is generated for either, so report them.
    let mut unsupported = Vec::new();
    if backend == Some("md") {
        unsupported.push(LdevProblem::MdArray);
    }
    if fields.get(4).is_some_and(|journal| *journal != "-") {
        unsupported.push(LdevProblem::ExternalJournal);
    }

    let parsed = LdevLine {
        local: local.to_owned(),
        foreign: if foreign == "-" { None } else { Some(foreign.to_owned()) },
        label: normalize_label(label),
        device: device.to_owned(),
        zfs: backend == Some("zfs"),
    };
    Ok((parsed, unsupported))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draft::{Draft, Host, render};

    #[test]
    fn mounted_targets_are_found() {
        let line = "oss01e0/ost2 on /mnt/ost2 type lustre \
                    (ro,svname=test-OST0002,mgsnode=10.0.0.1@tcp:10.0.0.2@tcp,osd=osd-zfs)";
        let expected = Mount {
            device: "oss01e0/ost2".into(),
            mountpoint: "/mnt/ost2".into(),
            label: "test-OST0002".into(),
        };
        assert_eq!(mount(line), Some(expected));
        let line = "/dev/mapper/mgs on /mnt/a b type lustre (ro,svname=MGS,nosvc,mgs,osd=osd-ldiskfs)";
        assert_eq!(mount(line).unwrap().mountpoint, "/mnt/a b");
        for other in [
            "10.0.0.1@tcp:/test on /test type lustre (rw,flock,lazystatfs)",
            "tmpfs on /run type tmpfs (rw,svname=x)",
            "a on b type lustre (svname=x)",
            "",
            "on",
        ] {
            assert_eq!(mount(other), None, "{other}");
        }
    }

    #[test]
    fn pools_are_found() {
        assert_eq!(
            "zpool_1\nzpool_2\n\n".lines().filter_map(pool).collect::<Vec<_>>(),
            ["zpool_1", "zpool_2"]
        );
        assert_eq!(pool("no pools available"), None);
    }

    #[test]
    fn target_labels_are_recognized() {
        for (line, expected) in [
            ("/dev/sda: LABEL=\"lustre-OST0000\" TYPE=\"ext4\"", Some(("/dev/sda", "lustre-OST0000"))),
            ("/dev/sda: LABEL=\"lustre:OST00fa\" TYPE=\"ext4\"", Some(("/dev/sda", "lustre-OST00fa"))),
            ("/dev/sda: TYPE=\"ext4\" LABEL=\"lu-st=MDT0001\"", Some(("/dev/sda", "lu-st-MDT0001"))),
            ("/dev/md0: LABEL=\"MGS\" TYPE=\"ext4\"", Some(("/dev/md0", "MGS"))),
            ("/dev/sda: LABEL=\"lab-MGS0000\" TYPE=\"ext4\"", Some(("/dev/sda", "lab-MGS0000"))),
            ("/dev/sda: LABEL=\"root\" TYPE=\"ext4\"", None),
            ("/dev/sda: LABEL=\"lustre-OST000\" TYPE=\"ext4\"", None),
            ("/dev/sda: LABEL=\"lustre-XXX0000\" TYPE=\"ext4\"", None),
            ("/dev/sda: LABEL=\"toolonger-OST0000\" TYPE=\"ext4\"", None),
            ("/dev/sda: TYPE=\"swap\"", None),
            ("LABEL=\"MGS\"", None),
        ] {
            let expected =
                expected.map(|(device, label): (&str, &str)| (device.to_owned(), label.to_owned()));
            assert_eq!(device(line).map(|disk| (disk.device, disk.label)), expected, "{line}");
        }
        assert_eq!(dataset("tank/ost0\tlustre:OST0000"), Some(("tank/ost0".into(), "lustre-OST0000".into())));
        assert_eq!(dataset("tank/ost0\t-"), None);
    }

    #[test]
    fn ldev_conf_is_read() {
        let text = "# pairs\noss1 oss2 lustre-OST0000 zfs:pool1/ost0\noss2  - lustre-OST0001 /dev/mapper/ost1 # c\n\
                    mds1 mds2 MGS md:/dev/md0\nmds1 mds2 lustre-MDT0000 /dev/sdb /dev/sdj\nshort line\na b c d\n";
        let Ldev { lines, warnings, incomplete } = ldev_conf(text, "F");
        assert!(incomplete);
        let shown: Vec<_> = lines
            .iter()
            .map(|line| {
                (
                    line.local.as_str(),
                    line.foreign.as_deref(),
                    line.label.as_str(),
                    line.device.as_str(),
                    line.zfs,
                )
            })
            .collect();
        assert_eq!(
            shown,
            [
                ("oss1", Some("oss2"), "lustre-OST0000", "pool1/ost0", true),
                ("oss2", None, "lustre-OST0001", "/dev/mapper/ost1", false),
                ("mds1", Some("mds2"), "MGS", "/dev/md0", false),
                ("mds1", Some("mds2"), "lustre-MDT0000", "/dev/sdb", false),
            ]
        );
        assert_eq!(
            warnings,
            [
                "F:4: no resource is generated to assemble the target's md array: \"mds1 mds2 MGS \
                     md:/dev/md0\"",
                "F:5: no resource is generated for the target's external journal: \"mds1 mds2 \
                     lustre-MDT0000 /dev/sdb /dev/sdj\"",
                "F:6: expected at least four fields (local, foreign, label, device): \"short line\"",
                "F:7: the third field is not a Lustre target label: \"a b c d\"",
            ]
        );
    }

    #[test]
    fn a_target_that_needs_an_array_or_a_journal_makes_the_result_incomplete() {
        for (line, is_incomplete) in
            [("a b MGS md:/dev/md0", true), ("a b MGS /dev/x /dev/j", true), ("a b MGS /dev/x -", false)]
        {
            assert_eq!(ldev_conf(line, "F").incomplete, is_incomplete, "{line}");
        }
    }

    #[test]
    fn mount_options_are_not_dropped_silently() {
        let text = "=====mount\np/o on /m type lustre (ro,svname=l-OST0000,noscrub,osd=osd-zfs)\n=====end\n";
        assert!(output(text).unwrap().warnings[0].contains("`mountoptions: -o noscrub`"));
    }

    #[test]
    fn complete_probe_output_is_parsed() {
        let text = "Welcome!\n=====mount\np/o on /m type lustre (ro,svname=l-OST0000,osd=osd-zfs)\n=====zpool\np\nrpool\n\
                    =====zfs\np/o\tl-OST0000\n=====blkid\n/dev/sda: LABEL=\"MGS\" UUID=\"1\" TYPE=\"ext4\"\n=====links\n\
                    /dev/disk/by-id/wwn-1\t../../sda\n=====ldev\na b l-OST0000 zfs:p/o\nx\n=====end\n";
        let found = output(text).unwrap();
        assert!(found.incomplete && !output("=====user\n0\n=====end\n").unwrap().incomplete);
        assert!(output("=====user\n1000\n=====end\n").unwrap().incomplete);
        assert!(output("=====zfs\n=====failed zfs\n=====end\n").unwrap().incomplete);
        assert_eq!(found.devices[0].device, "/dev/disk/by-id/wwn-1");
        assert_eq!((found.mounts.len(), found.pools.len(), found.datasets.len()), (1, 2, 1));
        assert_eq!((found.devices.len(), found.ldev.len(), found.warnings.len()), (1, 1, 1));
        assert!(output("=====mount\n").is_err());
        assert!(output("").is_err());
    }

    proptest::proptest! {
        /// The output of a server is untrusted, so no output may cause a panic.
        #[test]
        fn arbitrary_probe_output_does_not_panic(lines in proptest::collection::vec(
            "(=====(mount|zpool|zfs|blkid|ldev|end)|.{0,30}|a on b type lustre \\(svname=.{0,9}\\)|/d: LABEL=\"[a-z:=-]{0,9}OST0000\".*|a b c-MDT0000 .{0,9})", 0..20)) {
            if let Ok(found) = output(&(lines.join("\n") + "\n=====end")) {
                let (groups, _) = super::super::layout::groups(&[("h".to_owned(), found)], &[], "/m");
                let draft = Draft { hosts: vec![Host::named("h")], groups: groups.clone(), ..Draft::default() };
                let text = render(&draft);
                if !groups.is_empty() {
                    let loaded = coordinatool_ha_model::config::load(&text, "f");
                    let problems = loaded.err().unwrap_or_default();
                    // Validation may reject unusual names, but the text must be valid YAML with known keys.
                    proptest::prop_assert!(problems.iter().all(|problem| problem.line > 0), "{problems:?}\n{text}");
                }
            }
        }
    }
}
