//! The `lustre-sim-site` command, which builds a site and powers off its hosts.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use clap::{Parser, Subcommand};
use rustix::process::{Pid, Signal, kill_process};

use crate::disk::Disk;
use crate::exit::{Exit, Result};
use crate::pools::HOSTID_FILE;
use crate::programs;
use crate::site::{Site, VERSION_FILE};

/// Simulate Lustre servers with shared disks in a directory. To run commands on a host, put
/// SITE/hosts/HOST/bin first in PATH.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// The directory of the site
    site: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add a server or client, or replace its NIDs
    Host {
        #[arg(value_parser = name)]
        name: String,
        nids: Vec<String>,
    },
    /// Add a blank disk, or attach an existing disk to more hosts
    Disk {
        /// The disk's WWN, in hexadecimal digits
        #[arg(value_parser = name)]
        serial: String,
        /// A host to attach the disk to and the device name on that host, such as oss1:sdb
        #[arg(value_name = "HOST:NAME")]
        attachments: Vec<String>,
        /// The disk's size in MiB
        #[arg(long, default_value_t = 10240, value_parser = clap::value_parser!(u32).range(1..))]
        size: u32,
    },
    /// Write a non-Lustre signature to a disk
    Sign {
        #[arg(value_parser = name)]
        serial: String,
        /// The signature type as blkid reports it, such as xfs, LVM2_member or gpt
        kind: String,
        #[arg(default_value = "")]
        label: String,
    },
    /// Set a host's Lustre version; its programs then imitate the known differences of that version
    Version {
        #[arg(value_parser = name)]
        host: String,
        /// A Lustre version, such as 2.12.9 or 2.15.3
        version: String,
    },
    /// Power off a host: kill its processes and discard its mounts, pools and runtime parameters
    PowerOff {
        #[arg(value_parser = name)]
        host: String,
    },
}

fn name(text: &str) -> std::result::Result<String, &'static str> {
    let is_name = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
    is_name.then(|| text.to_owned()).ok_or("only letters, digits, - and _ are allowed")
}

pub fn run() -> Result {
    let Arguments { site: directory, command } = Arguments::parse();
    for below in ["disks", "partitions", "pools", "datasets", "holds"] {
        fs::create_dir_all(directory.join(below))?;
    }
    let mut site = Site::open(&directory.canonicalize()?)?;
    match command {
        Command::Host { name, nids } => add_host(&mut site, &name, nids)?,
        Command::Disk { serial, attachments, size } => {
            if !site.disk_path(&serial).exists() {
                File::create(site.disk_path(&serial))?.set_len(u64::from(size) << 20)?;
            }
            for one in attachments {
                let known =
                    |(host, device): &(&str, &str)| site.hosts.contains_key(*host) && name(device).is_ok();
                let wrong =
                    || Exit::new(2, format!("cannot attach to {one}: expected HOST:NAME with a known host"));
                let (host, device) = one.split_once(':').filter(known).ok_or_else(wrong)?;
                attach(&mut site, host, device, &serial)?;
            }
        }
        Command::Sign { serial, kind, label } => {
            Disk { kind: Some(kind), label, ..Disk::default() }.write(&site.disk_path(&serial))?;
        }
        Command::Version { host, version } if site.hosts.contains_key(&host) => {
            fs::create_dir_all(site.root(&host).join("sys/fs/lustre"))?;
            fs::write(site.root(&host).join(VERSION_FILE), version + "\n")?;
        }
        Command::PowerOff { host } if site.hosts.contains_key(&host) => power_off(&mut site, &host)?,
        Command::PowerOff { host } | Command::Version { host, .. } => {
            return Err(Exit::new(2, format!("the site has no host {host}")));
        }
    }
    Ok(())
}

fn add_host(site: &mut Site, name: &str, nids: Vec<String>) -> io::Result<()> {
    let root = site.root(name);
    let program = std::env::current_exe()?;
    for below in ["bin", "dev/disk/by-id", "sys/block", "proc/self", "proc/sys/kernel/spl", "run", "mnt"] {
        fs::create_dir_all(root.join(below))?;
    }
    link(&program, &site.directory.join("lustre-sim-site"))?;
    for (name, _) in programs::ALL {
        link(&program, &root.join("bin").join(name))?;
    }
    if !root.join(HOSTID_FILE).exists() {
        fs::write(root.join(HOSTID_FILE), format!("{:x}\n", 0x007f_0101 + site.hosts.len()))?;
    }
    site.machine(name).nids = nids;
    site.save(name)
}

/// Attaches a disk to a host, creating the files that the kernel and udev create for a SCSI disk.
fn attach(site: &mut Site, host: &str, name: &str, serial: &str) -> io::Result<()> {
    let root = site.root(host);
    let sectors = site.size(serial)? * 2;
    let devices = &mut site.machine(host).devices;
    devices.insert(name.to_owned(), serial.to_owned());
    let block = root.join("sys/block").join(name);
    for below in ["holders", "device"] {
        fs::create_dir_all(block.join(below))?;
    }
    for (file, text) in [
        ("size", sectors.to_string()),
        ("ro", "0".to_owned()),
        ("dev", format!("8:{}", 16 * devices.len())),
        ("device/wwid", format!("naa.{serial}")),
        ("device/vendor", "STANDIN ".to_owned()),
        ("device/model", "Shared disk     ".to_owned()),
    ] {
        fs::write(block.join(file), text + "\n")?;
    }
    link(&Path::new("../../../disks").join(serial), &root.join("dev").join(name))?;
    link(&Path::new("../..").join(name), &root.join(format!("dev/disk/by-id/wwn-0x{serial}")))?;
    site.save(host)
}

pub fn link(target: &Path, link: &Path) -> io::Result<()> {
    match link.read_link() {
        Ok(present) if present == target => return Ok(()),
        Ok(_) => fs::remove_file(link)?,
        Err(_) => {}
    }
    symlink(target, link)
}

/// Kills a host's processes and discards its in-memory state. The site is locked, so no process is in the
/// middle of a change.
fn power_off(site: &mut Site, host: &str) -> io::Result<()> {
    let bin = site.root(host).join("bin");
    while let left @ [_, ..] = processes(&bin)?.as_slice() {
        for process in left {
            // The process may already have exited.
            let _ = kill_process(*process, Signal::KILL);
        }
    }
    let _ = fs::remove_file(site.root(host).join(programs::SHUTDOWN));
    let machine = site.machine(host);
    machine.mounts.clear();
    machine.values.clear();
    machine.pools.clear();

    // A real kernel reads the partition tables when it boots. A mock host never boots, so read them now.
    for serial in machine.devices.values().cloned().collect::<Vec<_>>() {
        site.read_partitions(host, &serial)?;
    }
    site.record_event(host, "power-off", "-", "-")?;
    site.save(host)
}

/// Returns the processes that run on a host, except the calling process. A process runs on the host if its
/// `PATH` starts with the host's `bin` directory.
fn processes(bin: &Path) -> io::Result<Vec<Pid>> {
    let wanted = format!("PATH={}:", bin.display());
    let found = fs::read_dir("/proc")?.flatten().filter_map(|entry| {
        let process = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let environment = fs::read(entry.path().join("environ")).ok()?;
        let is_on_host = environment.split(|&byte| byte == 0).any(|one| one.starts_with(wanted.as_bytes()));
        (is_on_host && process != rustix::process::getpid()).then_some(process)
    });
    Ok(found.collect())
}
