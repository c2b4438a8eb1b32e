//! `zfs` (`cmd/zfs/zfs_main.c` of OpenZFS 2.1). The root dataset of a pool stores no properties.

use super::zpool::properties;
use crate::exit::{Exit, Result};
use crate::host::Host;
use crate::options::Options;
use crate::pools::dataset_serial;
use crate::site::Site;

pub fn run(host: &Host, arguments: &[String]) -> Result {
    let Some((command, rest)) = arguments.split_first() else { return Err(Exit::new(2, "missing command")) };
    let site = host.site()?;
    match command.as_str() {
        "create" => create(host, &site, rest),
        "list" => list(host, &site, &Options::parse("zfs", "H o= t= d=", rest)?),
        "get" => get(host, &site, &Options::parse("zfs", "H o= s=", rest)?),
        "set" => set(host, &site, rest),
        other => Err(Exit::unsupported(format_args!("zfs {other}"))),
    }
}

fn exists(host: &Host, site: &Site, name: &str) -> bool {
    site.has_imported(&host.name, name) && (!name.contains('/') || host.serial(site, name).is_some())
}

fn open(host: &Host, site: &Site, name: &str) -> Result {
    if exists(host, site, name) {
        return Ok(());
    }
    Err(Exit::new(1, format!("cannot open '{name}': dataset does not exist")))
}

pub(super) fn create(host: &Host, site: &Site, arguments: &[String]) -> Result {
    let options = Options::parse("zfs", "o=", arguments)?;
    let [name] = options.operands.as_slice() else { return Err(Exit::new(2, "too many arguments")) };
    let refused = |why| Err(Exit::new(1, format!("cannot create '{name}': {why}")));

    if exists(host, site, name) {
        return refused("dataset already exists");
    }
    if !name.rsplit_once('/').is_some_and(|(parent, _)| exists(host, site, parent)) {
        return refused("parent does not exist");
    }
    Ok(site.create_dataset(name, properties(&options))?)
}

fn list(host: &Host, site: &Site, options: &Options) -> Result {
    let ([parent], Some("name"), Some("1")) =
        (options.operands.as_slice(), options.value("o"), options.value("d"))
    else {
        return Err(Exit::unsupported("zfs list: any form other than -H -o name -d 1 DATASET"));
    };
    open(host, site, parent)?;

    println!("{parent}");
    for name in site.datasets(parent)? {
        if name.rsplit_once('/').is_some_and(|(above, _)| above == parent) {
            println!("{name}");
        }
    }
    Ok(())
}

fn get(host: &Host, site: &Site, options: &Options) -> Result {
    let ([wanted, name], Some("property,value")) = (options.operands.as_slice(), options.value("o")) else {
        return Err(Exit::unsupported("zfs get: any form other than -H -o property,value PROPERTY DATASET"));
    };
    open(host, site, name)?;
    if !name.contains('/') {
        return Ok(());
    }

    // Lustre stores a target's configuration in user properties (`zfs_write_ldd`).
    let disk = site.disk(&dataset_serial(name))?;
    let mut all = disk.properties;
    if let Some(data) = disk.mountdata {
        let own = [("svname", disk.label), ("fsname", data.fsname), ("mountopts", data.mount_options)];
        let own = own.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(data.parameters);
        all.extend(
            own.filter(|(_, value)| !value.is_empty()).map(|(key, value)| (format!("lustre:{key}"), value)),
        );
    }

    for (property, value) in all.iter().filter(|(property, _)| wanted == "all" || *property == wanted) {
        println!("{property}\t{value}");
    }
    Ok(())
}

fn set(host: &Host, site: &Site, arguments: &[String]) -> Result {
    let usage = || Exit::new(2, "usage: zfs set <property=value> <filesystem>");
    let [pair, name] = arguments else { return Err(usage()) };
    let (property, value) = pair.split_once('=').ok_or_else(usage)?;
    open(host, site, name)?;

    if name.contains('/') {
        site.change_disk(&dataset_serial(name), |disk| {
            disk.properties.insert(property.into(), value.into())
        })?;
    }
    Ok(())
}
