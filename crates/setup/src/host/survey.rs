//! Collects the facts about this host that the comparison needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::UNIX_EPOCH;

use coordinatool_base::error::{Context, Result};
use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_io::config_files;
use coordinatool_ha_model::config as ha;
use coordinatool_system::{hostname, mount_table};
use coordinatool_tls::mover::files::certificates;
use coordinatool_tls::pki::peer::Facts as Certificate;

use super::disk::{self, Access};
use super::program::is_installed;
use super::{redis, seed, systemd};
use crate::bundle::{Bundle, FileKind};
use crate::compare::{Facts, Found, State};
use crate::report::{Expiry, Obstacle};
use crate::service::{Platform, Service};

pub(super) async fn facts(bundle: &Bundle, state: &State) -> Result<Facts> {
    let os_release = std::fs::read_to_string("/etc/os-release").context("cannot read /etc/os-release")?;
    let platform = Platform::of(&os_release);

    let mut seeds = BTreeMap::new();
    for unit in &bundle.units {
        if let Some(path) = unit.service.seed_path(platform) {
            seeds.insert(unit.service, seed::state(unit.service, platform, path, &bundle.origin.site).await?);
        }
    }

    let names = bundle.units.iter().map(|unit| unit.service.unit(platform, unit.mount.as_deref()));
    let directories = bundle.units.iter().flat_map(|unit| &unit.directories);
    Ok(Facts {
        platform,
        files: files(bundle, state)?,
        seeds,
        units: systemd::states(&names.collect::<Vec<_>>()).await?,
        mounts: mount_points()?,
        directories: directories.filter(|path| Path::new(path).is_dir()).cloned().collect(),
        file_systems: file_systems(bundle)?,
    })
}

fn file_systems(bundle: &Bundle) -> Result<Vec<ha::File>> {
    let Some(main) = bundle.files.iter().find(|file| file.kind == FileKind::HaConfiguration) else {
        return Ok(Vec::new());
    };
    config_files::further(Path::new(&main.path)).map_err(|problem| problem.to_string().into())
}

fn files(bundle: &Bundle, state: &State) -> Result<BTreeMap<String, Found>> {
    let paths =
        bundle.files.iter().map(|file| &file.path).chain(state.files.keys()).chain(state.pending.keys());
    let mut files = BTreeMap::new();
    for path in paths.collect::<BTreeSet<_>>() {
        let Some((content, access)) = disk::read(path)? else { continue };

        // Ignore an unknown group. It means that a package is not installed, which the comparison reports.
        let wanted = bundle.files.iter().find(|file| file.path == *path);
        let wanted = wanted.and_then(|file| Access::of_root(file.group.as_deref(), file.mode()).ok());
        let has_other_permissions = wanted.is_some_and(|wanted| wanted != access);
        files.insert(path.clone(), Found { content, has_other_permissions });
    }
    Ok(files)
}

/// Reads the mount table, because a call on Lustre itself can hang.
fn mount_points() -> Result<BTreeSet<String>> {
    let table = mount_table::read().context("cannot read /proc/self/mountinfo")?;
    Ok(table.iter().map(|mount| mount.point.to_string_lossy().into_owned()).collect())
}

/// Returns the reasons why this host cannot run the bundle's services, apart from its files and units.
pub(super) async fn obstacles(bundle: &Bundle) -> Vec<Obstacle> {
    // A host can have one name for each of its networks, and `hostname` prints only one of them.
    let found = hostname();
    if !is_same_host(&found, &bundle.host) && !addresses(&bundle.host).into_iter().any(is_local) {
        return vec![Obstacle::OtherHost { expected: bundle.host.clone(), found }];
    }

    // The daemon listens on the address of its host name, so that must not be a loopback address. Debian's
    // installer maps the name to 127.0.1.1.
    let mut obstacles = Vec::new();
    if bundle.unit(Service::Daemon).is_some()
        && addresses(&bundle.host).first().is_some_and(IpAddr::is_loopback)
    {
        obstacles.push(Obstacle::LoopbackName(bundle.host.clone()));
    }
    if bundle.unit(Service::Redis).is_some() {
        obstacles.extend(redis::outdated_version().await.map(Obstacle::OldRedis));
    }
    let missing = bundle.fence_agents.iter().filter(|agent| !is_installed(agent));
    obstacles.extend(missing.cloned().map(Obstacle::MissingFenceAgent));
    obstacles
}

fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0)
        .to_socket_addrs()
        .map(|addresses| addresses.map(|address| address.ip()).collect())
        .unwrap_or_default()
}

/// Only a local address can be bound. Nothing is sent.
fn is_local(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Returns the installed certificate that expires first. The comparison reports missing and damaged files.
pub(super) fn first_expiry(bundle: &Bundle) -> Option<Expiry> {
    let mut expiries = Vec::new();
    for file in bundle.files.iter().filter(|file| file.kind == FileKind::Certificate) {
        for certificate in certificates(Path::new(&file.path)).unwrap_or_default() {
            let Ok(facts) = Certificate::parse(&certificate) else { continue };
            let time = facts.until.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            expiries.push(Expiry { path: file.path.clone(), time, date: facts.until_text });
        }
    }
    expiries.into_iter().min_by_key(|expiry| expiry.time)
}
