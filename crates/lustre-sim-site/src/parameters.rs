//! Derives a host's Lustre devices and parameters from its mounts.

use std::collections::BTreeMap;
use std::io;

use glob::{MatchOptions, Pattern};

use crate::mgs::{self, Mgs, PARAMS, Setting};
use crate::site::{Mount, Site};

/// The writable parameters and their defaults for each device type. The first entry holds the host-wide
/// parameters.
const TUNABLES: [(&str, &str); 12] = [
    ("", "timeout=100 ldlm_timeout=20 at_min=5 at_max=600 at_history=600 jobid_var=disable jobid_name=%e.%u"),
    ("mds", "mdt/threads_min=4 mdt/threads_max=128"),
    ("ost", "ost/threads_max=128 ost_io/threads_min=4 ost_io/threads_max=128"),
    (
        "mdt",
        "hsm_control=stopped hsm/max_requests=3 hsm/loop_period=10 hsm/active_request_timeout=3600 \
         hsm/default_archive_id=1 identity_upcall=/usr/sbin/l_getidentity enable_remote_dir=1 enable_remote_dir_gid=0 \
         root_squash=0:0 nosquash_nids=NONE job_cleanup_interval=600 recovery_time_soft=300 recovery_time_hard=900",
    ),
    ("mdd", "atime_diff=60 changelog_gc=1"),
    ("lod", "stripecount=1 stripesize=4194304 qos_threshold_rr=17% qos_prio_free=91%"),
    (
        "obdfilter",
        "brw_size=4 degraded=0 sync_journal=0 job_cleanup_interval=600 recovery_time_soft=300 \
         recovery_time_hard=900",
    ),
    ("osd-ldiskfs", "read_cache_enable=1 writethrough_cache_enable=1"),
    ("osp", "active=1 max_create_count=20000 max_rpcs_in_flight=8"),
    ("osc", "active=1 checksums=1 max_dirty_mb=428 max_pages_per_rpc=1024 max_rpcs_in_flight=8"),
    ("mdc", "active=1 max_rpcs_in_flight=8 max_mod_rpcs_in_flight=7"),
    (
        "llite",
        "max_read_ahead_mb=1024 max_read_ahead_per_file_mb=256 statahead_max=128 xattr_cache=1 \
         root_squash=0:0 nosquash_nids=NONE",
    ),
];

/// A parameter file, in `/sys/fs/lustre` or one of Lustre's other parameter directories.
#[derive(Debug)]
pub struct Parameter {
    pub value: String,
    pub is_writable: bool,
}

/// The Lustre devices and parameters of one host.
#[derive(Debug, Default)]
pub struct Tree {
    /// The type and name of each device.
    pub devices: Vec<(&'static str, String)>,
    /// Keyed by path, such as `mdt/fs-MDT0000/hsm_control`.
    pub parameters: BTreeMap<String, Parameter>,
}

/// The total and used space or inodes of a target.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub total: u64,
    pub used: u64,
}

impl Tree {
    pub fn of(site: &Site, host: &str) -> io::Result<Self> {
        let mut tree = Self::default();
        tree.add_tunables("", "");
        tree.add_read_only("version".to_owned(), site.version(host));
        tree.add_read_only("health_check".to_owned(), "healthy");
        for mount in site.mounts(host) {
            tree.add_mount(site, host, mount)?;
        }
        for (path, parameter) in &mut tree.parameters {
            if let Some(value) =
                site.hosts.get(host).and_then(|machine| machine.values.get(&resolve_link(path)))
            {
                parameter.value.clone_from(value);
            }
        }
        Ok(tree)
    }

    /// Returns the parameters whose names match an `lctl` pattern.
    pub fn matching(&self, pattern: &str) -> impl Iterator<Item = (&String, &Parameter)> + use<'_> {
        let matches = matcher(pattern);
        self.parameters.iter().filter(move |(path, _)| matches(path))
    }

    fn add_mount(&mut self, site: &Site, host: &str, mount: &Mount) -> io::Result<()> {
        let logs = site.disk(&mount.mgs)?.mgs;
        self.add_mgc(site, mount);
        let Some(serial) = &mount.serial else {
            self.add_device("llite", format!("{}-{}", mount.fsname, mount.instance()));
            for kind in ["lov", "lmv"] {
                self.add_device(kind, format!("{}-cli{kind}-{}", mount.fsname, mount.instance()));
            }
            for (target, _) in logs.connections(&mgs::client_log(&mount.fsname)) {
                let kind = if mgs::is_mdt(target) { "mdc" } else { "osc" };
                self.add_device(kind, format!("{target}-{kind}-{}", mount.instance()));
            }
            return Ok(());
        };
        let data = site.disk(serial)?.mountdata;
        let osd = self.add_device("osd-ldiskfs", data.unwrap_or_default().name());
        self.add_read_only(format!("{osd}/mntdev"), &mount.source);
        self.add_usage(site, &osd, serial)?;
        if mount.is_mgs {
            self.add_mgs(&logs);
        }
        let Some(name) = &mount.target else { return Ok(()) };
        let is_mdt = mgs::is_mdt(name);
        let (service, kind) = if is_mdt { (("mds", "MDS"), "mdt") } else { (("ost", "OSS"), "obdfilter") };
        self.add_device(service.0, service.1.to_owned());
        let own = self.add_device(kind, name.clone());
        self.add_read_only(format!("{own}/uuid"), format!("{name}_UUID"));
        self.add_read_only(format!("{own}/recovery_status"), "status: INACTIVE");
        self.add_exports(site, host, &own, mount);
        for directory in
            ["quota_slave", "quota_slave_dt"].into_iter().chain(is_mdt.then_some("quota_slave_md"))
        {
            let parameter = Parameter { value: "none".to_owned(), is_writable: true };
            self.parameters.insert(format!("{osd}/{directory}/enabled"), parameter);
        }
        if !is_mdt {
            let switch = if site.version_numbers(host) < [2, 16, 0] { "no_precreate" } else { "no_create" };
            let parameter = Parameter { value: "0".to_owned(), is_writable: true };
            self.parameters.insert(format!("{own}/{switch}"), parameter);
            return self.add_usage(site, &own, serial);
        }
        self.add_device("mdd", name.clone());
        self.add_device("lod", format!("{name}-mdtlov"));
        for (target, _) in logs.connections(name) {
            self.add_device("osp", mgs::proxy(name, target));
        }
        Ok(())
    }

    fn add_mgc(&mut self, site: &Site, mount: &Mount) {
        let nids: Vec<&str> = mount.mgs_nodes.iter().filter_map(|node| node.split(',').next()).collect();
        let Some(first) = nids.first() else { return };
        let current = nids.iter().find(|nid| site.find_mgs(&[(**nid).to_owned()]).is_some());
        let state = if current.is_some() { "FULL" } else { "DISCONN" };
        let import = format!(
            "import:\n    name: MGC{first}\n    target: MGS\n    state: {state}\n    connection:\n       \
             failover_nids: [ \"{}\" ]\n       current_connection: \"{}\"",
            nids.join("\", \""),
            current.unwrap_or(first)
        );
        let own = self.add_device("mgc", format!("MGC{first}"));
        self.add_read_only(format!("{own}/import"), import);
    }

    fn add_mgs(&mut self, logs: &Mgs) {
        let own = self.add_device("mgs", "MGS".to_owned());
        let mut systems = BTreeMap::<_, Vec<&str>>::new();
        for target in &logs.targets {
            systems.entry(mgs::fsname(target)).or_default().push(target);
        }
        self.add_read_only(
            format!("{own}/filesystems"),
            systems.keys().copied().collect::<Vec<_>>().join("\n"),
        );
        self.add_read_only(
            format!("{own}/live/{PARAMS}"),
            format!("fsname: {PARAMS}\nflags: 0x20     gen: 1"),
        );
        for (name, targets) in systems {
            let text =
                format!("fsname: {name}\nflags: 0x20     gen: {}\n{}", targets.len(), targets.join("\n"));
            self.add_read_only(format!("{own}/live/{name}"), text);
        }
    }

    /// Adds a target's exports, one for each connected client or target. The export of a client has a random
    /// UUID. The export of another target has a name that ends in `_UUID`.
    fn add_exports(&mut self, site: &Site, host: &str, own: &str, mount: &Mount) {
        let name = mount.target.as_deref().unwrap_or_default();
        let mut exports = BTreeMap::<_, Vec<String>>::new();
        for (at, peer) in site.all_mounts().filter(|(_, peer)| peer.fsname == mount.fsname) {
            let uuid = match peer.target.as_deref() {
                None if peer.serial.is_none() => peer.uuid(),
                Some(other) if mgs::is_mdt(other) && other != name => format!("{other}-mdtlov_UUID"),
                Some(other) if mgs::is_mdt(name) => {
                    format!("{name}-lwp-{}_UUID", other.rsplit('-').next().unwrap_or_default())
                }
                _ => continue,
            };
            let nid = site.nids(at).first().filter(|_| at != host).map_or("0@lo", String::as_str);
            exports.entry(nid).or_default().push(uuid);
        }
        self.add_read_only(format!("{own}/num_exports"), exports.values().map(Vec::len).sum::<usize>());
        for (nid, uuids) in exports {
            self.add_read_only(format!("{own}/exports/{nid}/uuid"), uuids.join("\n"));
        }
    }

    fn add_usage(&mut self, site: &Site, own: &str, serial: &str) -> io::Result<()> {
        let (space, files) = site.usage(serial)?;
        for (name, Usage { total, used }) in [("kbytes", space), ("files", files)] {
            self.add_read_only(format!("{own}/{name}total"), total);
            self.add_read_only(format!("{own}/{name}free"), total.saturating_sub(used));
        }
        self.add_read_only(format!("{own}/kbytesavail"), space.total.saturating_sub(space.used));
        Ok(())
    }

    /// Adds a device and its tunables, and returns its parameter directory.
    fn add_device(&mut self, kind: &'static str, name: String) -> String {
        let directory = format!("{kind}/{name}");
        self.add_tunables(kind, &format!("{directory}/"));
        if !self.devices.iter().any(|(other, known)| (*other, known) == (kind, &name)) {
            self.devices.push((kind, name));
        }
        directory
    }

    fn add_tunables(&mut self, kind: &str, prefix: &str) {
        let all = TUNABLES.iter().filter(|(of, _)| *of == kind).flat_map(|(_, all)| all.split(' '));
        for (name, value) in all.filter_map(|one| one.split_once('=')) {
            let parameter = Parameter { value: value.to_owned(), is_writable: true };
            self.parameters.insert(format!("{prefix}{name}"), parameter);
        }
    }

    fn add_read_only(&mut self, path: String, value: impl ToString) {
        self.parameters.insert(path, Parameter { value: value.to_string(), is_writable: false });
    }
}

impl Parameter {
    /// Returns whether the parameter can be set to `value`. A numeric parameter accepts only numbers.
    pub fn accepts(&self, value: &str) -> bool {
        let is_number =
            |text: &str| text.trim_end_matches(['k', 'K', 'm', 'M', 'g', 'G']).parse::<i64>().is_ok();
        self.is_writable && (is_number(value) || !is_number(&self.value))
    }
}

impl Site {
    /// Returns a target's space usage in KiB and its inode usage. An empty target uses some of both, and each
    /// object uses 1 MiB.
    pub fn usage(&self, serial: &str) -> io::Result<(Usage, Usage)> {
        let size = self.size(serial)?;
        let objects = self.disk(serial)?.objects.len() as u64;
        let space = Usage { total: size / 10 * 9, used: 1548 + 1024 * objects };
        Ok((space, Usage { total: size / 16, used: 369 + objects }))
    }

    /// Applies permanent parameters to a host. Skips a setting if the host does not have the parameter or
    /// rejects the value.
    pub fn apply<'a>(
        &mut self,
        host: &str,
        settings: impl IntoIterator<Item = &'a Setting>,
    ) -> io::Result<()> {
        let tree = Tree::of(self, host)?;
        let values = &mut self.machine(host).values;
        values.retain(|path, _| tree.parameters.contains_key(path));
        for Setting { pattern, value, .. } in settings {
            let taken = tree.matching(pattern).filter(|(_, parameter)| parameter.accepts(value));
            values.extend(taken.map(|(path, _)| (resolve_link(path), value.clone())));
        }
        Ok(())
    }
}

impl Mount {
    /// Returns the names of the configuration logs that this mount reads.
    pub fn logs(&self) -> Vec<String> {
        let own =
            if self.serial.is_none() { Some(mgs::client_log(&self.fsname)) } else { self.target.clone() };
        own.map_or_else(Vec::new, |own| vec![own, PARAMS.to_owned()])
    }
}

/// Resolves the `quota_slave` link, which points to the inode quota directory on an MDT and to the block
/// quota directory on an OST (`qsd_init` in `lustre/quota/qsd_lib.c`).
pub fn resolve_link(path: &str) -> String {
    path.replace("/quota_slave/", if path.contains("-MDT") { "/quota_slave_md/" } else { "/quota_slave_dt/" })
}

/// Converts a parameter name to a path. Dots become slashes, except within a NID (`jt_clean_path` in
/// `lustre/utils/lustre_param.c`).
pub fn path_of(name: &str) -> String {
    let mut parts: Vec<String> = Vec::new();
    for part in name.split(['.', '/']) {
        let begins = if part.contains('@') { parts.len().checked_sub(3) } else { None };
        let is_address =
            |at: &usize| parts[*at..].iter().all(|it| it.ends_with(|last: char| last.is_ascii_digit()));
        let mut whole = begins.filter(is_address).map_or_else(Vec::new, |at| parts.split_off(at));
        whole.push(part.to_owned());
        parts.push(whole.join("."));
    }
    parts.join("/")
}

/// Matches paths as `glob` with `GLOB_BRACE` does.
pub fn matcher(pattern: &str) -> impl Fn(&str) -> bool + use<> {
    let patterns: Vec<_> =
        expand(pattern).iter().filter_map(|one| Pattern::new(&path_of(one)).ok()).collect();
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    move |path| patterns.iter().any(|pattern| pattern.matches_with(path, options))
}

fn expand(pattern: &str) -> Vec<String> {
    let braces = pattern.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?)));
    let Some((before, (choices, after))) = braces else { return vec![pattern.to_owned()] };
    choices.split(',').flat_map(|choice| expand(&format!("{before}{choice}{after}"))).collect()
}
