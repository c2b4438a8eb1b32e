//! `mkfs.lustre` and `tunefs.lustre` (`lustre/utils/mkfs_lustre.c`), for ldiskfs and for datasets in an existing
//! ZFS pool.

use super::zfs;
use crate::disk::{Disk, MDT, MGS, Mountdata, NEED_INDEX, NO_PRIMNODE, OST, UPDATE, VIRGIN, WRITECONF};
use crate::exit::{EEXIST, EINVAL, ENODEV, ENOENT, Exit, Result, strerror};
use crate::host::Host;
use crate::nids::{canonical_node, split_nodes};
use crate::options::Options;
use crate::pools::{dataset_serial, is_dataset};
use crate::site::Site;

const MKFS_OPTIONS: &str = "mgs|G nomgs|N mdt|M ost|O fsname|L= index|i= mgsnode|mgsnid|m= failnode|failover|f= \
    servicenode|s= param|p= network|t= mountfsoptions|o= comment|u= dryrun|print|n quiet|q verbose|v replace|R \
    skipmmp force-nohostid|U reformat|r backfstype|b= mkfsoptions|k= device-size|d= stripe-count-hint|c= \
    backfs-mount-opts|B=";
const TUNEFS_OPTIONS: &str = "mgs|G nomgs|N fsname|L= index|i= mgsnode|mgsnid|m= failnode|failover|f= \
    servicenode|s= param|p= network|t= mountfsoptions|o= comment|u= dryrun|print|n quiet|q verbose|v \
    skipmmp force-nohostid|U erase-param|E= erase-params|e writeconf|w";

/// One invocation of `mkfs.lustre` or `tunefs.lustre`.
struct Invocation<'a> {
    program: &'static str,
    host: &'a Host,
    options: Options,
    /// The device path as given on the command line.
    path: String,
    is_zfs: bool,
}

pub fn mkfs(host: &Host, arguments: &[String]) -> Result {
    let call = Invocation::new("mkfs.lustre", MKFS_OPTIONS, host, arguments)?;
    if call.options.value("backfstype").is_some_and(|kind| kind != "ldiskfs" && kind != "zfs") {
        return Err(Exit::unsupported("mkfs.lustre: --backfstype other than ldiskfs and zfs"));
    }
    let mut data = Mountdata { flags: NEED_INDEX | UPDATE | VIRGIN, ..Mountdata::default() };
    call.edit(&mut data)?;
    call.check(&data)?;
    if !call.is_zfs && host.resolve(&call.path).is_none() {
        eprintln!("mkfs.lustre: {} apparently does not exist", call.path);
        return Err(call.fatal(ENOENT, "unable to prepare backend (2)"));
    }
    call.complete(&mut data);
    if call.is_dry_run() {
        return Ok(());
    }
    let site = host.site()?;
    let serial = host.serial(&site, &call.path);
    call.refuse_mounted(&site, serial.as_deref())?;
    if !call.options.has("reformat") && call.find(&site, serial.as_deref())?.is_some() {
        let advice = "Use --reformat to reformat it, or tunefs.lustre to modify.";
        return Err(
            call.fatal(1, &format!("Device {} was previously formatted for lustre. {advice}", call.path))
        );
    }
    if call.is_zfs {
        drop(site);
        return make_dataset(&call, data);
    }

    let size = serial.as_ref().map_or(Ok(0), |serial| site.size(serial))?;
    call.print_unless_quiet(&format!("device size = {}MB", size >> 10));
    let Some(serial) = serial else { return Err(call.fatal(ENODEV, "mkfs failed 19")) };
    call.print_unless_quiet(&mke2fs(&data, &call.path, size));
    let _claim = site.claim(&host.name, call.program, &serial)?;
    drop(site);

    let label = data.label();
    let labelled = Disk { kind: Some("ext4".to_owned()), label: label.clone(), ..Disk::default() };
    let whole = Disk { mountdata: Some(data), ..labelled.clone() };
    host.wait_at_hold_point(&serial, "before-format")?;
    for (disk, event, point) in [
        (Disk::default(), "format-begun", "after-wipe"),
        (labelled, "labelled", "after-label"),
        (whole, "formatted", "after-mountdata"),
    ] {
        let site = host.site()?;
        disk.write(&site.disk_path(&serial))?;
        site.record_event(&host.name, event, &serial, &label)?;
        drop(site);
        host.wait_at_hold_point(&serial, point)?;
    }
    Ok(())
}

/// Creates a dataset and writes its properties, like `zfs_make_lustre` and `zfs_write_ldd` in
/// `lustre/utils/libmount_utils_zfs.c`.
fn make_dataset(call: &Invocation<'_>, data: Mountdata) -> Result {
    let host = call.host;
    let serial = dataset_serial(&call.path);
    let label = data.label();
    if !data.nodes("failover.node").is_empty() && host.site()?.hostid(&host.name) == 0 {
        return Err(call.fatal(EINVAL, "spl_hostid not set. See mkfs.lustre(8)"));
    }

    host.wait_at_hold_point(&serial, "before-format")?;
    let site = host.site()?;
    if call.options.has("reformat") && host.serial(&site, &call.path).is_some() {
        std::fs::remove_file(site.disk_path(&serial))?;
        site.record_event(&host.name, "destroyed", &serial, &label)?;
    }

    let pool_name = call.path.split('/').next().unwrap_or_default();
    if site.has_imported(&host.name, pool_name)
        && let Some(mut pool) = site.pool(pool_name)?
    {
        pool.properties.insert("multihost".to_owned(), "on".to_owned());
        site.save_pool(pool_name, &pool)?;
    }

    let options =
        call.options.value("mkfsoptions").map(|options| format!("-o {options}")).unwrap_or_default();
    let line = format!("-o canmount=off {options} {}", call.path);
    call.print_unless_quiet(&format!("mkfs_cmd = zfs create {line}"));
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    if let Err(Exit { message, .. }) = zfs::create(host, &site, &words) {
        eprintln!("{message}");
        return Err(call.fatal(1, &format!("Unable to create filesystem {} (256)", call.path)));
    }
    site.record_event(&host.name, "format-begun", &serial, &label)?;
    let _claim = site.claim(&host.name, call.program, &serial)?;
    drop(site);
    host.wait_at_hold_point(&serial, "after-wipe")?;

    let site = host.site()?;
    site.change_disk(&serial, |disk| (disk.label, disk.mountdata) = (label.clone(), Some(data)))?;
    site.record_event(&host.name, "formatted", &serial, &label)?;
    drop(site);
    host.wait_at_hold_point(&serial, "after-mountdata")
}

pub fn tunefs(host: &Host, arguments: &[String]) -> Result {
    let call = Invocation::new("tunefs.lustre", TUNEFS_OPTIONS, host, arguments)?;
    let site = host.site()?;
    let serial = host.serial(&site, &call.path);
    let (Some(before), Some(serial)) = (call.find(&site, serial.as_deref())?, serial) else {
        return Err(
            call.fatal(ENODEV, &format!("Device {} has not been formatted with mkfs.lustre", call.path))
        );
    };
    call.show("Read previous values", &before.name(), &before);
    let mut data = before.clone();
    if call.options.has("erase-params") {
        data.parameters.clear();
        data.flags |= UPDATE;
    }
    call.edit(&mut data)?;
    if call.options.given.iter().all(|(name, _)| ["dryrun", "quiet", "verbose"].contains(name)) {
        call.print_unless_quiet("exiting because there is no change.");
        return Ok(());
    }
    data.parameters.retain(|(_, value)| !call.is_zfs || !value.is_empty());
    call.check(&data)?;
    call.complete(&mut data);
    if call.is_dry_run() {
        return Ok(());
    }
    call.refuse_mounted(&site, Some(&serial))?;
    let _claim = site.claim(&host.name, call.program, &serial)?;
    drop(site);
    host.wait_at_hold_point(&serial, "before-tunefs")?;
    let site = host.site()?;
    site.record_event(&host.name, "tuned", &serial, &data.label())?;
    Ok(site.change_disk(&serial, |disk| {
        if data.has(WRITECONF) {
            disk.label = data.label();
        }
        disk.mountdata = Some(data);
    })?)
}

impl<'a> Invocation<'a> {
    fn new(program: &'static str, known: &'static str, host: &'a Host, arguments: &[String]) -> Result<Self> {
        let options = Options::parse(program, known, arguments).map_err(|Exit { code, message }| {
            Exit::new(code, format!("{message}\n{program}: exiting with {code} ({})", strerror(code)))
        })?;
        let problem = match options.operands.as_slice() {
            [path] => {
                let is_zfs = match options.value("backfstype") {
                    Some(kind) => kind == "zfs",
                    None => host.serial(&host.site()?, path).is_some_and(|serial| is_dataset(&serial)),
                };
                return Ok(Self { program, host, path: path.clone(), options, is_zfs });
            }
            [] => format!(
                "\n{program} FATAL: Not enough arguments - device name or pool/dataset name not specified."
            ),
            all => format!(
                "{program}: Only one device is allowed, but multiple devices are specified: {}",
                all.join(" ")
            ),
        };
        Err(Exit::new(EINVAL, problem))
    }

    /// Applies the options to `data`, like `parse_opts`.
    fn edit(&self, data: &mut Mountdata) -> Result {
        if self.options.has("failnode") && self.options.has("servicenode") {
            return Err(self.invalid_argument("servicenode cannot use with --failnode"));
        }
        for (name, value) in &self.options.given {
            match *name {
                "mgs" => data.flags |= MGS,
                "nomgs" => data.flags &= !MGS,
                "mdt" => data.flags |= MDT,
                "ost" => data.flags |= OST,
                "writeconf" => data.flags |= WRITECONF,
                "comment" => data.comment.clone_from(value),
                "mountfsoptions" => data.mount_options.clone_from(value),
                "mgsnode" => self.add_node(data, "mgsnode", value)?,
                "failnode" | "servicenode" => {
                    self.add_node(data, "failover.node", value)?;
                    data.flags &= !NO_PRIMNODE;
                    data.flags |= if *name == "failnode" { UPDATE } else { UPDATE | NO_PRIMNODE };
                }
                "param" | "network" | "erase-param" => {
                    let split = value.split_once('=').unwrap_or((value, ""));
                    let (key, value) = if *name == "network" { (*name, value.as_str()) } else { split };
                    let was_present = data.parameters.iter().any(|(present, _)| present == key);
                    data.parameters.retain(|(present, _)| present != key);
                    // On ZFS, an erased parameter stays in the list without a value (`zfs_erase_ldd`).
                    if *name != "erase-param" || (self.is_zfs && was_present) {
                        data.parameters.push((key.to_owned(), value.to_owned()));
                    }
                    data.flags |= UPDATE;
                }
                _ => {}
            }
        }
        self.name(data)?;
        if self.options.has("replace") {
            data.flags &= !VIRGIN;
        }
        Ok(())
    }

    /// Applies `--fsname` and `--index`.
    fn name(&self, data: &mut Mountdata) -> Result {
        let is_registered = !data.has(VIRGIN | WRITECONF);
        if let Some(name) = self.options.value("fsname") {
            if !(1..=8).contains(&name.len()) {
                return Err(self.invalid_argument("filesystem name must be 1-8 chars"));
            } else if let Some(bad) =
                name.chars().find(|it| !it.is_ascii_alphanumeric() && !"-_".contains(*it))
            {
                return Err(self.invalid_argument(&format!("char '{bad}' not allowed in filesystem name")));
            } else if is_registered {
                return Err(self.invalid_argument("cannot change the name of a registered target"));
            }
            name.clone_into(&mut data.fsname);
        }
        if let Some(text) = self.options.value("index") {
            let index =
                text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| u16::from_str_radix(hex, 16));
            let invalid_index = |_| {
                self.invalid_argument(&format!(
                    "wrong index {text}. Target index must be decimal or hexadecimal."
                ))
            };
            data.index = Some(index.map_err(invalid_index)?);
            data.flags &= !NEED_INDEX;
            if is_registered {
                return Err(self.invalid_argument("cannot change the index of a registered target"));
            }
        }
        Ok(())
    }

    fn add_node(&self, data: &mut Mountdata, key: &str, nids: &str) -> Result {
        if let Some(bad) = split_nodes(nids).flat_map(|node| node.split(',')).find(|nid| !nid.contains('@')) {
            return Err(self.invalid_argument(&format!("Cannot resolve hostname '{bad}'.")));
        }
        let nids = split_nodes(nids).map(canonical_node).collect::<Vec<_>>().join(":");
        match data.parameters.iter_mut().find(|(name, _)| name == key) {
            Some((_, present)) => *present += &format!(":{nids}"),
            None => data.parameters.push((key.to_owned(), nids)),
        }
        Ok(())
    }

    /// Rejects data that lacks a required option.
    fn check(&self, data: &Mountdata) -> Result {
        let may_lack_mgs = self.program == "tunefs.lustre"
            && (self.options.has("dryrun") || self.options.has("erase-params"));
        let lacks_mgs = !data.has(MGS) && data.nodes("mgsnode").is_empty() && !may_lack_mgs;
        let problems = [
            (!data.has(MDT | OST | MGS), "must set target type: MDT,OST,MGS"),
            (data.has(OST) && data.has(MDT | MGS), "OST type is exclusive with MDT,MGS"),
            (lacks_mgs && data.has(MDT), "Must specify --mgs or --mgsnode"),
            (lacks_mgs, "Must specify --mgsnode"),
            (data.has(MDT | OST) && data.fsname.is_empty(), "Must specify --fsname for MDT/OST device"),
        ];
        problems.iter().find(|(is, _)| *is).map_or(Ok(()), |(_, problem)| Err(self.fatal(EINVAL, problem)))
    }

    /// Adds the defaults, and prints the result.
    fn complete(&self, data: &mut Mountdata) {
        if data.has(MDT | OST) && data.has(NEED_INDEX) {
            eprintln!(
                "warning: {}: for Lustre 2.4 and later, the target index must be specified with --index",
                self.path
            );
        }
        if !data.has(OST) {
            data.flags &= !NEED_INDEX;
            data.index = data.index.or(data.has(MDT).then_some(0));
        }
        if data.mount_options.is_empty() && !self.is_zfs {
            data.mount_options =
                format!("{}errors=remount-ro", if data.has(OST) { "" } else { "user_xattr," });
        }
        self.show("Permanent disk data", &data.label(), data);
    }

    fn is_dry_run(&self) -> bool {
        if self.options.has("dryrun") {
            println!("exiting before disk write.");
        }
        self.options.has("dryrun")
    }

    /// Reads existing Lustre data from the disk. Like `ldiskfs_is_lustre`, this function looks only for
    /// `CONFIGS/mountdata`. `mkfs.lustre` therefore overwrites any other content without a warning.
    fn find(&self, site: &Site, serial: Option<&str>) -> Result<Option<Mountdata>> {
        let found = serial.map(|serial| site.disk(serial)).transpose()?.and_then(|disk| disk.target());
        self.print_unless_quiet(&format!(
            "checking for existing Lustre data: {}found",
            if found.is_some() { "" } else { "not " }
        ));
        Ok(found)
    }

    /// Fails if the disk is mounted on this host. Mounts on other hosts are not detected.
    fn refuse_mounted(&self, site: &Site, serial: Option<&str>) -> Result {
        if serial.is_some_and(|serial| site.mounting_hosts(serial).contains(&self.host.name.as_str())) {
            return Err(Exit::new(
                EEXIST,
                format!("{}: is currently mounted, exiting without any change", self.path),
            ));
        }
        Ok(())
    }

    /// Prints the mountdata, like `print_ldd`.
    fn show(&self, title: &str, target: &str, data: &Mountdata) {
        let names = [
            (MDT, "MDT "),
            (OST, "OST "),
            (MGS, "MGS "),
            (NEED_INDEX, "needs_index "),
            (VIRGIN, "first_time "),
            (UPDATE, "update "),
            (WRITECONF, "writeconf "),
            (NO_PRIMNODE, "no_primnode "),
        ];
        let names: String = names.iter().filter(|(flag, _)| data.has(*flag)).map(|(_, name)| *name).collect();
        let index = data.index.map_or_else(|| "unassigned".to_owned(), |index| index.to_string());
        let parameters: String =
            data.parameters.iter().flat_map(|(key, value)| [" ", key, "=", value]).collect();
        let Mountdata { fsname, flags, mount_options, comment, .. } = data;
        let backend = if self.is_zfs { "zfs" } else { "ldiskfs" };
        let comment = if comment.is_empty() { String::new() } else { format!("Comment: {comment}\n") };
        self.print_unless_quiet(&format!(
            "\n   {title}:\nDevice:     {}\nTarget:     {target}\nIndex:      {index}\nLustre FS:  {fsname}\n\
             Mount type: {backend}\nFlags:      {flags:#x}\n              ({names})\n\
             Persistent mount opts: {mount_options}\nParameters:{parameters}\n{comment}",
            self.path
        ));
    }

    fn print_unless_quiet(&self, text: &str) {
        if !self.options.has("quiet") {
            println!("{text}");
        }
    }

    fn invalid_argument(&self, why: &str) -> Exit {
        self.exit(1, &format!("{}: {why}", self.program))
    }

    fn fatal(&self, code: i32, why: &str) -> Exit {
        self.exit(code, &format!("\n{} FATAL: {why}", self.program))
    }

    fn exit(&self, code: i32, text: &str) -> Exit {
        Exit::new(code, format!("{text}\n{}: exiting with {code} ({})", self.program, strerror(code)))
    }
}

/// Returns the output that describes the `mke2fs` command, with the options of a small OST.
fn mke2fs(data: &Mountdata, path: &str, size: u64) -> String {
    let label = data.label();
    let mmp = if data.nodes("failover.node").is_empty() { "" } else { "mmp," };
    let options = format!(
        " -I 512 -q -O uninit_bg,extents,{mmp}dir_nlink,quota,project,huge_file,large_dir,^fast_commit,flex_bg -G 256 \
         -E resize=\"4290772992\",lazy_journal_init,lazy_itable_init=\"0\",packed_meta_blocks -F"
    );
    format!(
        "formatting backing filesystem ldiskfs on {path}\n\ttarget name   {label}\n\tkilobytes     {size}\n\
         \toptions       {options}\nmkfs_cmd = mke2fs -j -b 4096 -L {label} {options} {path} {size}k"
    )
}
