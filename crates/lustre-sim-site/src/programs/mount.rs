//! `mount -t lustre` (`lustre/utils/mount_lustre.c`, `lustre/target/tgt_mount.c`) and `umount`.

use std::fs;

use rustix::io::Errno;

use crate::disk::{MDT, MGS, Mountdata, NEED_INDEX, OST, UPDATE, VIRGIN, WRITECONF};
use crate::exit::{EEXIST, EINVAL, ENODEV, Exit, Result};
use crate::host::Host;
use crate::mgs::client_log;
use crate::nids::{canonical_node, split_nodes};
use crate::options::Options;
use crate::pools::is_dataset;
use crate::site::{Mount, Site};

/// One invocation of `mount`.
struct Invocation<'a> {
    host: &'a Host,
    source: String,
    point: String,
    options: Vec<&'a str>,
}

pub fn mount(host: &Host, arguments: &[String]) -> Result {
    let given = Options::parse("mount", "types|t= options|o= no-mtab|n verbose|v", arguments)?;
    let ([source, point], None | Some("lustre")) = (given.operands.as_slice(), given.value("types")) else {
        return Err(Exit::unsupported("mount: any form other than -t lustre SOURCE DIRECTORY"));
    };
    let missing = || Exit::errno(Errno::NOENT, format_args!("warning: {point}: cannot resolve"));
    let options = given.given.iter().filter(|(name, _)| *name == "options");
    let call = Invocation {
        host,
        source: host.resolve(source).unwrap_or_else(|| source.clone()),
        point: host.resolve(point).ok_or_else(missing)?,
        options: options.flat_map(|(_, value)| value.split(',')).collect(),
    };
    let Invocation { source, point, .. } = &call;
    if host.site()?.mounts(&host.name).iter().any(|it| it.source == *source && it.point == *point) {
        let problem = format!("mount.lustre: according to /etc/mtab {source} is already mounted on {point}");
        return Err(Exit::new(EEXIST, problem));
    }
    match source.split_once(":/") {
        Some((nodes, fsname)) => call.client(nodes, fsname),
        None => call.target(),
    }
}

pub fn umount(host: &Host, arguments: &[String]) -> Result {
    let options = Options::parse("umount", "force|f lazy|l verbose|v", arguments)?;
    let mut site = host.site()?;
    for typed in &options.operands {
        let missing = || Exit::new(32, format!("umount: {typed}: no mount point specified."));
        let path = host.resolve(typed).ok_or_else(missing)?;
        let mounts = &mut site.machine(&host.name).mounts;
        let at = mounts.iter().rposition(|mount| mount.point == path || mount.source == path);
        let mount = mounts.remove(at.ok_or_else(|| Exit::new(32, format!("umount: {typed}: not mounted.")))?);
        // Apply an empty list of settings, which discards the parameter values of the removed devices.
        site.apply(&host.name, [])?;
        record_event(&site, host, "unmounted", &mount)?;
        site.save(&host.name)?;
    }
    Ok(())
}

impl Invocation<'_> {
    fn client(&self, nodes: &str, fsname: &str) -> Result {
        let mut site = self.host.site()?;
        let mgs_nodes: Vec<String> = split_nodes(nodes).map(canonical_node).collect();
        let mgs = site.find_mgs(&mgs_nodes).ok_or_else(|| self.failed(Errno::IO))?;
        let logs = site.disk(&mgs)?.mgs;
        let first = format!("{fsname}-MDT0000");
        let root = logs.connections(&client_log(fsname)).find(|(target, _)| *target == first);
        let (_, nodes) = root.ok_or_else(|| self.failed(Errno::NOENT))?;
        // Fail at once if MDT0000 is unreachable. A real client would first wait for it, and then time out.
        site.find_target(&first, nodes).ok_or_else(|| self.failed(Errno::TIMEDOUT))?;
        // Programs recognize the root of a Lustre file system by this directory.
        fs::create_dir_all(self.host.root.join(self.point.trim_start_matches('/')).join(".lustre"))?;
        let fsname = fsname.to_owned();
        let options = "checksum,flock,lazystatfs".to_owned();
        self.add(&mut site, Mount { fsname, options, mgs_nodes, mgs, ..Mount::default() })
    }

    fn target(&self) -> Result {
        let host = self.host;
        let site = self.host.site()?;
        let serial = host.serial(&site, &self.source);
        let data =
            serial.as_ref().map(|serial| site.disk(serial)).transpose()?.and_then(|disk| disk.target());
        let (Some(serial), Some(mut data)) = (serial, data) else {
            let problem = "has not been formatted with mkfs.lustre or the backend filesystem type is not supported by this tool";
            return Err(Exit::new(ENODEV, format!("mount.lustre: {} {problem}", self.source)));
        };
        if data.has(NEED_INDEX) {
            let problem = "has no index assigned (probably formatted with old mkfs)";
            return Err(Exit::new(EINVAL, format!("mount.lustre: {} {problem}", self.source)));
        } else if !data.has(MGS) && data.nodes("mgsnode").is_empty() {
            return Err(Exit::new(EINVAL, "mount.lustre: missing option mgsnode=<nid>"));
        }
        if self.options.contains(&"writeconf") {
            data.flags |= WRITECONF;
        }
        let _claim = site.claim(&host.name, "mount.lustre", &serial)?;
        // The `UPDATE` flag is cleared before the mount system call, so even a failed mount clears it
        // (`clear_update_ondisk`).
        site.change_disk(&serial, |disk| disk.mountdata.iter_mut().for_each(|data| data.flags &= !UPDATE))?;
        drop(site);

        host.wait_at_hold_point(&serial, "before-registration")?;
        if let Err(failure) = self.start(&serial, &data) {
            self.detach_loop()?;
            return Err(failure);
        }
        host.wait_at_hold_point(&serial, "after-registration")?;
        // The label is updated only after the target has started (`label_lustre`).
        if !self.options.contains(&"nosvc") {
            host.site()?.change_disk(&serial, |disk| disk.label = data.name())?;
        }
        Ok(())
    }

    /// Simulates the kernel's part of mounting a target.
    fn start(&self, serial: &str, data: &Mountdata) -> Result {
        let mut site = self.host.site()?;
        let host = self.host.name.as_str();
        let is_mgs = data.has(MGS) && !self.options.contains(&"nomgs");
        let target = (data.has(MDT | OST) && !self.options.contains(&"nosvc")).then(|| data.name());
        let runs = |mount: &Mount| (is_mgs && mount.is_mgs) || (target.is_some() && mount.target == target);
        if site.mounts(host).iter().any(runs) {
            return Err(self.failed(Errno::ALREADY));
        }
        // Multiple mount protection is enabled only on targets that have a failover partner.
        if !site.mounting_hosts(serial).is_empty() && !data.nodes("failover.node").is_empty() {
            return Err(self.failed(Errno::BUSY));
        }
        let mgs_nodes = if is_mgs { vec![site.nids(host).join(",")] } else { data.nodes("mgsnode") };
        let found = if is_mgs { Some(serial.to_owned()) } else { site.find_mgs(&mgs_nodes) };
        let mgs = match found {
            Some(mgs) if target.is_some() => self.register(&site, serial, data, &mgs).map(|()| mgs)?,
            Some(mgs) => mgs,
            // A target with no changes to register can start without the MGS (`server_register_target`).
            None => {
                let known =
                    site.disk(serial)?.registered_with.filter(|_| !data.has(VIRGIN | WRITECONF | UPDATE));
                known.ok_or_else(|| self.failed(Errno::IO))?
            }
        };
        // `server_show_options` prints these flags.
        let flags = ["nosvc", "nomgs", "noscrub"].into_iter().filter(|flag| self.options.contains(flag));
        let flags: String = flags.flat_map(|flag| [",", flag]).collect();
        let place = if is_mgs { "mgs".to_owned() } else { format!("mgsnode={}", mgs_nodes.join(":")) };
        let osd = if is_dataset(serial) { "zfs" } else { "ldiskfs" };
        let options = format!("svname={}{flags},{place},osd=osd-{osd},{}", data.name(), data.mount_options);
        let options = options.trim_end_matches(',').to_owned();
        let serial = Some(serial.to_owned());
        let fsname = data.fsname.clone();
        self.add(
            &mut site,
            Mount { options, serial, target, is_mgs, fsname, mgs_nodes, mgs, ..Mount::default() },
        )
    }

    fn register(&self, site: &Site, serial: &str, data: &Mountdata, mgs: &str) -> Result {
        let host = self.host.name.as_str();
        let name = data.name();
        let registered = site.change_disk(mgs, |disk| disk.mgs.register(data, site.nids(host)))?;
        if registered.map_err(|errno| self.failed(errno))? {
            site.record_event(host, "registered", serial, &name)?;
        }
        for (other, _) in
            site.all_mounts().filter(|(_, it)| it.mgs == mgs && it.target.as_ref() == Some(&name))
        {
            site.record_event(host, "VIOLATION", serial, &format!("{name} runs on {other} too"))?;
        }
        Ok(site.change_disk(serial, |disk| disk.registered_with = Some(mgs.to_owned()))?)
    }

    fn add(&self, site: &mut Site, mount: Mount) -> Result {
        let host = &self.host.name;
        let number = site.all_mounts().map(|(_, mount)| mount.number + 1).max().unwrap_or(1);
        let mount = Mount { source: self.source.clone(), point: self.point.clone(), number, ..mount };
        site.machine(host).mounts.push(mount.clone());
        let logs = site.disk(&mount.mgs)?.mgs;
        site.apply(host, mount.logs().iter().flat_map(|log| logs.settings(log)))?;
        record_event(site, self.host, "mounted", &mount)?;
        Ok(site.save(host)?)
    }

    /// Detaches the loop device after a failed mount. The real `mount.lustre` runs `losetup -d` even if it
    /// did not set up the device.
    fn detach_loop(&self) -> Result {
        if let Some(name) = self.source.strip_prefix("/dev/").filter(|name| name.starts_with("loop")) {
            let mut site = self.host.site()?;
            site.machine(&self.host.name).devices.remove(name);
            fs::write(self.host.root.join("sys/block").join(name).join("size"), "0\n")?;
            site.save(&self.host.name)?;
        }
        Ok(())
    }

    fn failed(&self, errno: Errno) -> Exit {
        let Self { source, point, .. } = self;
        let hint = match errno {
            Errno::BUSY => "\nIs the backend filesystem mounted?\n Check /proc/mounts".to_owned(),
            Errno::NOENT => "\nIs the MGS specification correct?\nIs the filesystem name correct?\n\
                             If upgrading, is the copied client log valid? (see upgrade docs)"
                .to_owned(),
            Errno::ALREADY => format!("\nThe target service is already running. ({source})"),
            Errno::IO => "\nIs the MGS running?".to_owned(),
            Errno::ADDRINUSE => format!("\nThe target service's index is already in use. ({source})"),
            _ => String::new(),
        };
        let mut exit = Exit::errno(errno, format_args!("mount.lustre: mount {source} at {point} failed"));
        exit.message += &hint;
        exit
    }
}

fn record_event(site: &Site, host: &Host, event: &str, mount: &Mount) -> std::io::Result<()> {
    let other = if mount.is_mgs { "MGS" } else { "client" };
    site.record_event(
        &host.name,
        event,
        mount.serial.as_deref().unwrap_or("-"),
        mount.target.as_deref().unwrap_or(other),
    )
}
