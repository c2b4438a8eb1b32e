//! Mocks of the util-linux, e2fsprogs, coreutils and systemd programs that run on a Lustre server.

use std::fs;
use std::path::Path;

use super::SHUTDOWN;
use crate::disk::Disk;
use crate::exit::{Exit, Result};
use crate::host::Host;
use crate::options::Options;
use crate::pools::PARTITIONS;
use crate::site::Site;

const NO_FILE: &str = "No such file or directory";

/// `blkid -p -o export DEVICE`.
pub fn blkid(host: &Host, arguments: &[String]) -> Result {
    let options = Options::parse("blkid", "probe|p output|o=", arguments)?;
    let ([path], Some("export")) = (options.operands.as_slice(), options.value("output")) else {
        return Err(Exit::unsupported("blkid: any form other than -p -o export DEVICE"));
    };
    let site = host.site()?;
    let serial =
        host.serial(&site, path).ok_or_else(|| Exit::new(2, format!("blkid: error: {path}: {NO_FILE}")))?;
    let Disk { kind, label, .. } = site.disk(&serial)?;
    let partition_type = partition_type(&site, &serial)?;
    if kind.is_none() && partition_type.is_none() {
        return Err(Exit::new(2, ""));
    }

    println!("DEVNAME={path}");
    if kind.is_some() && !label.is_empty() {
        let escape = |it: char| if " \\\"'$`<>".contains(it) { format!("\\{it}") } else { it.to_string() };
        println!("LABEL={}", label.chars().map(escape).collect::<String>());
    }
    if let Some(kind) = kind {
        println!("{}TYPE={kind}", if matches!(kind.as_str(), "gpt" | "dos") { "PT" } else { "" });
    }
    if let Some(partition_type) = partition_type {
        println!("PART_ENTRY_SCHEME=gpt\nPART_ENTRY_TYPE={partition_type}");
    }
    Ok(())
}

/// Returns the GPT type of a partition whose disk still has its partition table.
fn partition_type(site: &Site, serial: &str) -> Result<Option<&'static str>> {
    let Some((disk, number)) = serial.split_once("-part") else { return Ok(None) };
    if site.disk(disk)?.kind.as_deref() != Some("gpt") {
        return Ok(None);
    }
    Ok(PARTITIONS.iter().find(|(known, _)| known.to_string() == number).map(|(_, kind)| *kind))
}

/// `blockdev --rereadpt DEVICE`.
pub fn blockdev(host: &Host, arguments: &[String]) -> Result {
    let options = Options::parse("blockdev", "rereadpt", arguments)?;
    let mut site = host.site()?;
    for path in &options.operands {
        let missing = || Exit::new(1, format!("blockdev: cannot open {path}: {NO_FILE}"));
        let serial = host.serial(&site, path).ok_or_else(missing)?;
        if site.importers_of_disk(&serial)?.contains(&host.name.as_str()) {
            return Err(Exit::new(1, "blockdev: ioctl error on BLKRRPART: Device or resource busy"));
        }
        site.read_partitions(&host.name, &serial)?;
    }
    Ok(())
}

/// `udevadm settle`. The links of a mock host are always complete.
pub fn udevadm(_: &Host, arguments: &[String]) -> Result {
    match arguments.first() {
        Some(command) if command == "settle" => Ok(()),
        _ => Err(Exit::unsupported("udevadm: any command other than settle")),
    }
}

pub fn e2label(host: &Host, arguments: &[String]) -> Result {
    let [path] = arguments else {
        return Err(Exit::unsupported("e2label: any form other than e2label DEVICE"));
    };
    println!("{}", open_ext4(host, &host.site()?, "e2label", 1, path)?.1);
    Ok(())
}

/// Mocks `e2fsck`, which never finds an error here.
pub fn e2fsck(host: &Host, arguments: &[String]) -> Result {
    let options = Options::parse("e2fsck", "f n p y v", arguments)?;
    let [path] = options.operands.as_slice() else {
        return Err(Exit::new(16, "Usage: e2fsck [-fnpy] device"));
    };
    let site = host.site()?;
    let (serial, label) = open_ext4(host, &site, "e2fsck", 8, path)?;
    if !options.has("n") && site.mounting_hosts(&serial).contains(&host.name.as_str()) {
        println!("{path} is mounted.");
        return Err(Exit::new(8, "e2fsck: Cannot continue, aborting."));
    }
    let _claim = site.claim(&host.name, "e2fsck", &serial)?;
    let (space, files) = site.usage(&serial)?;
    drop(site);
    host.wait_at_hold_point(&serial, "before-check")?;
    let passes = [
        "inodes, blocks, and sizes",
        "directory structure",
        "directory connectivity",
        "reference counts",
        "group summary information",
    ];
    for (number, pass) in (1..).zip(passes).filter(|_| !options.has("p")) {
        println!("Pass {number}: Checking {pass}");
    }
    let used = space.used / 4;
    let blocks = space.total / 4;
    println!("{label}: {}/{} files (0.0% non-contiguous), {used}/{blocks} blocks", files.used, files.total);
    Ok(host.site()?.record_event(&host.name, "checked", &serial, &label)?)
}

/// Returns the serial and label of the ext4 disk at `path`.
fn open_ext4(host: &Host, site: &Site, program: &str, code: i32, path: &str) -> Result<(String, String)> {
    let failed = |why| Exit::new(code, format!("{program}: {why} while trying to open {path}"));
    let serial = host.serial(site, path).ok_or_else(|| failed(NO_FILE))?;
    let disk = site.disk(&serial)?;
    if disk.kind.as_deref() != Some("ext4") {
        return Err(failed("Bad magic number in super-block"));
    }
    Ok((serial, disk.label))
}

/// Mocks `findmnt -t lustre -ln -o SOURCE -T PATH`, as Lustre's resource agent calls it. Without `-T`, lists
/// all mounts.
pub fn findmnt(host: &Host, arguments: &[String]) -> Result {
    let options = Options::parse("findmnt", "types|t= list|l noheadings|n output|o= target|T=", arguments)
        .map_err(|exit| Exit { code: 1, ..exit })?;
    let site = host.site()?;
    let mut mounts: Vec<_> = site.mounts(&host.name).iter().collect();
    if let Some(path) = options.value("target") {
        let path = host.resolve(path).unwrap_or_default();
        mounts.retain(|mount| Path::new(&path).starts_with(&mount.point));
        mounts = mounts.into_iter().max_by_key(|mount| mount.point.len()).into_iter().collect();
    }
    if mounts.is_empty() {
        return Err(Exit::new(1, ""));
    }
    let columns: Vec<_> =
        options.value("output").unwrap_or("TARGET,SOURCE,FSTYPE,OPTIONS").split(',').collect();
    if !options.has("noheadings") {
        println!("{}", columns.join(" "));
    }
    for mount in mounts {
        let cell = |column: &&str| match *column {
            "TARGET" => Ok(mount.point.as_str()),
            "SOURCE" => Ok(mount.source.as_str()),
            "FSTYPE" => Ok("lustre"),
            "OPTIONS" => Ok(mount.options.as_str()),
            _ => Err(Exit::new(1, format!("findmnt: unknown column: {column}"))),
        };
        println!("{}", columns.iter().map(cell).collect::<Result<Vec<_>>>()?.join(" "));
    }
    Ok(())
}

pub fn realpath(host: &Host, arguments: &[String]) -> Result {
    for path in Options::parse("realpath", "", arguments)?.operands {
        println!(
            "{}",
            host.resolve(&path).ok_or_else(|| Exit::new(1, format!("realpath: {path}: {NO_FILE}")))?
        );
    }
    Ok(())
}

/// Mocks `systemctl`. As on a real host, `poweroff` only requests the shutdown: it creates a file, and the
/// test that simulates the host then shuts it down.
pub fn systemctl(host: &Host, arguments: &[String]) -> Result {
    let options = Options::parse("systemctl", "no-block no-wall", arguments)?;
    let shutdown = host.root.join(SHUTDOWN);
    match options.operands.join(" ").as_str() {
        "poweroff" => fs::write(shutdown, "")?,
        "is-system-running" => println!("{}", if shutdown.exists() { "stopping" } else { "running" }),
        other => return Err(Exit::unsupported(format_args!("systemctl {other}"))),
    }
    Ok(())
}
