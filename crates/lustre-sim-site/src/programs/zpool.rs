//! `zpool` (`cmd/zpool/zpool_main.c` and `zpool_vdev.c` of OpenZFS 2.1), for whole disks.

use std::collections::BTreeMap;
use std::fs;

use crate::disk::Disk;
use crate::exit::{Exit, Result};
use crate::host::Host;
use crate::options::Options;
use crate::pools::{MEMBER, Pool, PoolDisk, dataset_serial, partition};
use crate::site::Site;

const CLASSES: [&str; 5] = ["special", "dedup", "log", "cache", "spare"];
/// What `zpool` prints for a property that has its default value.
const DEFAULT: &str = "-";

pub fn run(host: &Host, arguments: &[String]) -> Result {
    let Some((command, rest)) = arguments.split_first() else { return Err(Exit::new(2, "missing command")) };
    match command.as_str() {
        "create" => create(host, &Options::parse("zpool", "f o= O=", rest)?),
        "import" => import(host, &Options::parse("zpool", "f N d= o=", rest)?),
        "export" => export(host, &Options::parse("zpool", "f", rest)?),
        "list" => list(host, &Options::parse("zpool", "H p v P o=", rest)?),
        "get" => get(host, &Options::parse("zpool", "H o=", rest)?),
        "set" => set(host, rest),
        other => Err(Exit::unsupported(format_args!("zpool {other}"))),
    }
}

/// Returns the `-o NAME=VALUE` options.
pub(super) fn properties(options: &Options) -> BTreeMap<String, String> {
    let given = options.given.iter().filter(|(name, _)| *name == "o");
    let pairs = given.filter_map(|(_, pair)| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn create(host: &Host, options: &Options) -> Result {
    let Some((name, vdevs)) = options.operands.split_first() else {
        return Err(Exit::new(2, "missing pool name argument"));
    };
    let site = host.site()?;
    let disks = parse_vdevs(host, &site, vdevs, options.has("f"))?;
    let Some(first) = disks.first() else { return Err(Exit::new(2, "missing vdev specification")) };
    let claims = disks.iter().map(|disk| site.claim(&host.name, "zpool create", &disk.serial));
    let _claims = claims.collect::<std::io::Result<Vec<_>>>()?;
    drop(site);

    // All disks are partitioned before the kernel checks anything else (`make_disks`).
    host.wait_at_hold_point(&first.serial, "before-format")?;
    for PoolDisk { serial, .. } in &disks {
        let mut site = host.site()?;
        site.write_partitions(serial)?;
        site.read_partitions(&host.name, serial)?;
        site.record_event(&host.name, "format-begun", serial, name)?;
        drop(site);
        host.wait_at_hold_point(serial, "after-wipe")?;
    }

    let mut properties = properties(options);
    let site = host.site()?;
    if site.has_imported(&host.name, name) {
        return Err(Exit::new(1, format!("cannot create '{name}': pool already exists")));
    }
    if properties.get("multihost").is_some_and(|value| value == "on") && site.hostid(&host.name) == 0 {
        return Err(Exit::new(1, format!("cannot create '{name}': requires a non-zero system hostid")));
    }
    forget_earlier_pool(&site, name)?;
    drop(site);

    for disk in &disks {
        // `blkid` of util-linux 2.38 does not recognize the labels of cache and spare disks.
        let kind = if disk.is_needed() { Some(MEMBER.to_owned()) } else { None };
        let labelled = Disk { kind, label: name.clone(), ..Disk::default() };
        let site = host.site()?;
        labelled.write(&site.disk_path(&partition(&disk.serial, 1)))?;
        drop(site);
        host.wait_at_hold_point(&disk.serial, "after-label")?;
    }

    let mut site = host.site()?;
    let cachefile = properties.remove("cachefile").unwrap_or_else(|| DEFAULT.to_owned());
    site.save_pool(name, &Pool { disks: disks.clone(), properties, owner: Some(host.name.clone()) })?;
    site.machine(&host.name).pools.insert(name.clone(), cachefile);
    site.save(&host.name)?;
    for disk in &disks {
        site.record_event(&host.name, "formatted", &disk.serial, name)?;
    }
    drop(site);
    host.wait_at_hold_point(&first.serial, "after-commit")
}

/// Removes what the site has stored about an earlier pool of this name. Fails if a disk still has the labels
/// of that pool.
fn forget_earlier_pool(site: &Site, name: &str) -> Result {
    let Some(earlier) = site.pool(name)? else { return Ok(()) };
    for disk in &earlier.disks {
        if site.pool_on(&disk.serial)?.as_deref() == Some(name) {
            return Err(Exit::unsupported(format_args!("zpool: a second pool named {name}")));
        }
    }

    for dataset in site.datasets(name)? {
        fs::remove_file(site.disk_path(&dataset_serial(&dataset)))?;
    }
    Ok(site.save_pool(name, &Pool::default())?)
}

/// Returns the disks of a vdev specification, after the checks of `check_disk`.
fn parse_vdevs(host: &Host, site: &Site, words: &[String], is_forced: bool) -> Result<Vec<PoolDisk>> {
    let mut class = "data";
    let mut disks = Vec::new();
    for word in words {
        if CLASSES.contains(&word.as_str()) {
            class = word;
            continue;
        }
        if word == "mirror" || word.starts_with("raidz") || word.starts_with("draid") {
            continue;
        }

        let missing = || Exit::new(1, format!("cannot resolve path '{word}'"));
        let serial = host.serial(site, word).ok_or_else(missing)?;
        if !is_forced && let Some(problem) = content_problem(site, &serial, word)? {
            let advice = "invalid vdev specification\nuse '-f' to override the following errors:";
            return Err(Exit::new(1, format!("{advice}\n{problem}")));
        }
        disks.push(PoolDisk { serial, class: class.to_owned() });
    }
    Ok(disks)
}

/// If `zpool create` needs `-f` to overwrite the disk, returns a description of the disk's content. `-f` is
/// not needed for a partition table, or for the labels of a pool whose creation never completed.
fn content_problem(site: &Site, serial: &str, path: &str) -> Result<Option<String>> {
    if let Some(name) = site.pool_on(serial)? {
        let is_exported = site.pool(&name)?.is_some_and(|pool| pool.owner.is_none());
        let state = if is_exported { "exported" } else { "potentially active" };
        return Ok(Some(format!("{path}-part1 is part of {state} pool '{name}'")));
    }

    let kind = site.disk(serial)?.kind.filter(|kind| !matches!(kind.as_str(), "gpt" | "dos"));
    Ok(kind.map(|kind| format!("{path} contains a filesystem of type '{kind}'")))
}

fn import(host: &Host, options: &Options) -> Result {
    let [name] = options.operands.as_slice() else {
        return Err(Exit::unsupported("zpool import: any form without one pool"));
    };
    let refused = |why: &str| Exit::new(1, format!("cannot import '{name}': {why}"));
    let mut site = host.site()?;
    if site.has_imported(&host.name, name) {
        return Err(refused("a pool with that name already exists"));
    }

    // The pool's labels are in a partition, so the pool is found only if the host's kernel has read the
    // partition table.
    let mut pool = site.pool(name)?.unwrap_or_default();
    let mut is_found = !pool.disks.is_empty();
    for disk in pool.disks.iter().filter(|disk| disk.is_needed()) {
        is_found &= site.device_name(&host.name, &partition(&disk.serial, 1)).is_some()
            && site.pool_on(&disk.serial)?.as_ref() == Some(name);
    }
    if !is_found {
        return Err(refused("no such pool available"));
    }

    // The multihost check does not protect a pool if the other host has the same hostid as this host
    // (`spa_activity_check`).
    let hostid = site.hostid(&host.name);
    let has_multihost = pool.properties.get("multihost").is_some_and(|value| value == "on");
    if let Some(other) = site.importers(name).first()
        && has_multihost
        && site.hostid(other) != hostid
    {
        let id = site.hostid(other);
        return Err(refused(&format!(
            "pool is imported on host '{other}' (hostid={id:x}).\nExport the pool on the other system, then run \
             'zpool import'."
        )));
    }
    if !options.has("f") && pool.owner.as_ref().is_some_and(|owner| site.hostid(owner) != hostid) {
        return Err(refused(
            "pool was previously in use from another system.\nThe pool can be imported, use 'zpool import -f' to \
             import the pool.",
        ));
    }

    for other in site.importers(name) {
        site.record_event(
            &host.name,
            "VIOLATION",
            name,
            &format!("zpool import while {other} has the pool"),
        )?;
    }
    pool.owner = Some(host.name.clone());
    site.save_pool(name, &pool)?;
    let cachefile = properties(options).remove("cachefile").unwrap_or_else(|| DEFAULT.to_owned());
    site.machine(&host.name).pools.insert(name.clone(), cachefile);
    site.record_event(&host.name, "imported", name, name)?;
    Ok(site.save(&host.name)?)
}

fn export(host: &Host, options: &Options) -> Result {
    let mut site = host.site()?;
    for name in &options.operands {
        let pool = open(host, &site, name)?;
        if site.mounts(&host.name).iter().any(|mount| mount.source.starts_with(&format!("{name}/"))) {
            return Err(Exit::new(1, format!("cannot export '{name}': pool is busy")));
        }

        site.save_pool(name, &Pool { owner: None, ..pool })?;
        site.machine(&host.name).pools.remove(name);
        site.record_event(&host.name, "exported", name, name)?;
        site.save(&host.name)?;
    }
    Ok(())
}

fn open(host: &Host, site: &Site, name: &str) -> Result<Pool> {
    let pool = if site.has_imported(&host.name, name) { site.pool(name)? } else { None };
    pool.ok_or_else(|| Exit::new(1, format!("cannot open '{name}': no such pool")))
}

fn property(host: &Host, site: &Site, name: &str, property: &str) -> Result<String> {
    let stored = open(host, site, name)?.properties.remove(property);
    Ok(match property {
        "name" => name.to_owned(),
        "health" => "ONLINE".to_owned(),
        "cachefile" => site.hosts[&host.name].pools[name].clone(),
        "multihost" => stored.unwrap_or_else(|| "off".to_owned()),
        _ => stored.unwrap_or_else(|| DEFAULT.to_owned()),
    })
}

fn list(host: &Host, options: &Options) -> Result {
    if !options.has("H") {
        return Err(Exit::unsupported("zpool list without -H"));
    }
    let mut site = host.site()?;
    let mut names = options.operands.clone();
    if names.is_empty() {
        names = site.machine(&host.name).pools.keys().cloned().collect();
    }

    for name in &names {
        let columns = options.value("o").unwrap_or("name,size,health").split(',');
        let values = columns.map(|column| property(host, &site, name, column));
        println!("{}", values.collect::<Result<Vec<_>>>()?.join("\t"));
        if options.has("v") {
            list_disks(host, &site, &open(host, &site, name)?);
        }
    }
    Ok(())
}

/// Prints the disks like `print_list_stats`, whose headings have no tabs.
fn list_disks(host: &Host, site: &Site, pool: &Pool) {
    let mut class = "data";
    for disk in &pool.disks {
        if disk.class != class {
            class = &disk.class;
            println!("{:<10}      -      -      -", if class == "log" { "logs" } else { class });
        }
        let name = site.device_name(&host.name, &partition(&disk.serial, 1)).unwrap_or_default();
        println!("\t/dev/{name}\t-\tONLINE");
    }
}

fn get(host: &Host, options: &Options) -> Result {
    let ([wanted, name], Some("value")) = (options.operands.as_slice(), options.value("o")) else {
        return Err(Exit::unsupported("zpool get: any form other than -H -o value PROPERTY POOL"));
    };
    println!("{}", property(host, &host.site()?, name, wanted)?);
    Ok(())
}

fn set(host: &Host, arguments: &[String]) -> Result {
    let usage = || Exit::new(2, "usage: zpool set <property=value> <pool>");
    let [pair, name] = arguments else { return Err(usage()) };
    let (property, value) = pair.split_once('=').ok_or_else(usage)?;

    let mut site = host.site()?;
    let mut pool = open(host, &site, name)?;
    if property == "cachefile" {
        site.machine(&host.name).pools.insert(name.clone(), value.to_owned());
        return Ok(site.save(&host.name)?);
    }
    pool.properties.insert(property.to_owned(), value.to_owned());
    Ok(site.save_pool(name, &pool)?)
}
