//! Examines and writes the configuration files of redis, Sentinel and etcd.

use coordinatool_base::error::Result;
use coordinatool_system::program::output;

use super::disk::{self, Access};
use super::program::{QUERY_TIMEOUT, command, is_installed, run};
use super::redis;
use crate::compare::{SeedState, has_no_settings};
use crate::plan::seeds::marker;
use crate::service::{Platform, Service};

/// The master that the sample configuration of Sentinel monitors.
const SAMPLE_MONITOR: &str = "sentinel monitor mymaster 127.0.0.1 ";

/// Returns whether setup has written the service's file for this site.
pub(super) fn is_own(service: Service, platform: Platform, site_id: &str) -> bool {
    let content = service.seed_path(platform).and_then(|path| disk::read(path).ok()?);
    content.is_some_and(|(content, _)| has_marker(&content, site_id))
}

fn has_marker(content: &str, site_id: &str) -> bool {
    content.lines().any(|line| line == marker(site_id))
}

pub(super) async fn state(
    service: Service,
    platform: Platform,
    path: &str,
    site_id: &str,
) -> Result<SeedState> {
    let Some((content, _)) = disk::read(path)? else { return Ok(SeedState::Missing) };
    if has_marker(&content, site_id) {
        return Ok(SeedState::Own);
    }

    let is_default = match service {
        // Debian starts Sentinel at its installation, and Sentinel then rewrites the file.
        Service::Sentinel => {
            let mut monitors = content.lines().filter(|line| line.starts_with("sentinel monitor "));
            monitors.all(|line| line.starts_with(SAMPLE_MONITOR))
        }
        _ => has_no_settings(&content) || is_as_packaged(path, platform).await,
    };
    let is_in_use = service == Service::Redis && is_default && redis::default_server_has_keys().await;
    Ok(if is_default && !is_in_use { SeedState::PackageDefault } else { SeedState::Foreign })
}

/// Returns whether a package owns the file, and the package manager finds its content unchanged.
async fn is_as_packaged(path: &str, platform: Platform) -> bool {
    let mut verify = if platform.is_debian() {
        let owner = run(&mut command("dpkg-query", &["--search", path]), QUERY_TIMEOUT).await;
        let Some((package, _)) = owner.as_deref().unwrap_or_default().split_once(": ") else { return false };
        command("dpkg", &["--verify", package])
    } else {
        if run(&mut command("rpm", &["--query", "--file", path]), QUERY_TIMEOUT).await.is_err() {
            return false;
        }
        command("rpm", &["--verify", "--nodeps", "--noscripts", "--file", path])
    };

    // dpkg and rpm both print a line for each changed file. The first word of the line contains a 5 if the
    // file's digest differs.
    let Ok(changes) = output(&mut verify, QUERY_TIMEOUT).await else { return false };
    let is_changed =
        |line: &str| line.ends_with(path) && line.split(' ').next().is_some_and(|flags| flags.contains('5'));
    !changes.lines().any(is_changed)
}

pub(super) async fn write(service: Service, platform: Platform, path: &str, content: &str) -> Result {
    // redis and Sentinel rewrite their files.
    let access = if service == Service::Etcd {
        Access::of_root(None, 0o644)
    } else {
        Access::of_user(platform.redis_name(), 0o640)
    };
    disk::replace(path, content, access?)?;

    // The new file has the SELinux label of its directory, which on RHEL 8 is /etc.
    if is_installed("restorecon") {
        run(&mut command("restorecon", &[path]), QUERY_TIMEOUT).await?;
    }
    Ok(())
}
