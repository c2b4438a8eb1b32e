//! What this machine itself tells of the storage of a resource. What is mounted or imported here is in use, whatever a resource
//! agent says: `lustre/Lustre` compares names of devices as text, `heartbeat/ZFS` calls a faulted pool "not running".

use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;
use coordinatool_system::program;
use coordinatool_system::program::RunError;

use super::mounts::Mount;
use super::root::Root;
use super::runner::environment;

/// Time for `zpool list`.
const PATIENCE: Duration = Duration::from_secs(10);

/// Says that a resource's storage is in use here, and how: `/dev/mapper/ost0 is mounted on /mnt/ost0`.
pub async fn in_use(root: &Root, resource: &ResourceSpec) -> Option<String> {
    if let Some(pool) = storage::pool(resource)
        && let Some(how) = pool_in_use(pool).await
    {
        return Some(how);
    }
    let mount = mounted(root, resource).await?;
    Some(format!("{} is mounted on {}", mount.source, mount.point))
}

/// The mount of a resource's device, whatever it is called there.
pub async fn mounted(root: &Root, resource: &ResourceSpec) -> Option<Mount> {
    let root = root.clone();
    let device = storage::device(resource)?.to_owned();
    let find = move || find_mount(&root.mountinfo().ok()?, &device, |path| root.device_number(path));
    // The file system of the devices may hang; heartbeats must not.
    tokio::task::spawn_blocking(find).await.ok()?
}

/// Finds a block device by its number, and a dataset by its name. `number` tells that of a file, if it is a block device.
fn find_mount(mounts: &str, device: &str, number: impl Fn(&Path) -> Option<String>) -> Option<Mount> {
    let wanted = number(&path_of(device));
    mounts.lines().filter_map(Mount::parse).find(|mount| match &wanted {
        // A Lustre target has a device number of its own: its source tells the real one.
        Some(wanted) => {
            mount.device == *wanted
                || mount.source.starts_with("/dev/")
                    && number(Path::new(&mount.source)).as_ref() == Some(wanted)
        }
        None => mount.source == device && matches!(mount.kind.as_str(), "lustre" | "zfs"),
    })
}

/// Where udev puts a device that is given by a tag, as mount(8) and `heartbeat/Filesystem` take them.
fn path_of(device: &str) -> PathBuf {
    let tags = [
        ("UUID=", "uuid"),
        ("LABEL=", "label"),
        ("PARTUUID=", "partuuid"),
        ("PARTLABEL=", "partlabel"),
        ("-U", "uuid"),
        ("-L", "label"),
    ];
    let tagged = tags.iter().find_map(|(tag, kind)| Some((kind, device.strip_prefix(tag)?)));
    match tagged {
        Some((kind, value)) => {
            Path::new("/dev/disk").join(format!("by-{kind}")).join(value.trim().trim_matches('"'))
        }
        None => device.into(),
    }
}

async fn pool_in_use(pool: &str) -> Option<String> {
    let mut command = program::command("zpool");
    command.args(["list", "-H", "-o", "name,health"]).env_clear().envs(environment());
    let pools = match program::output(&mut command, PATIENCE).await {
        Err(RunError::Timeout) => {
            return Some(format!("whether pool {pool} is imported is unknown: zpool list does not answer"));
        }
        // Without the program there are no pools.
        pools => pools.ok()?,
    };
    let (_, health) =
        pools.lines().filter_map(|line| line.split_once('\t')).find(|(name, _)| *name == pool)?;
    Some(format!("pool {pool} is imported ({})", health.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
28 1 254:0 / / rw,relatime - ext4 /dev/vda rw
40 28 0:61 / /mnt/ost0 ro - lustre /dev/mapper/ost0 ro,svname=fs-OST0000
41 28 0:62 / /mnt/ost\\0401 ro shared:7 - lustre tank/ost1 ro,svname=fs-OST0001
42 28 0:63 / /home rw - nfs 10.8.0.5:/home rw
43 28 0:64 / /tmp rw - tmpfs tank/ost2 rw
";

    #[test]
    fn devices_are_found_whatever_their_names() {
        let number = |path: &Path| {
            let number = match path.to_str()? {
                "/dev/vda" | "/dev/disk/by-uuid/12-34" => "254:0",
                "/dev/mapper/ost0" | "/dev/dm-3" | "/dev/vg/ost0" | "/dev/disk/by-label/ost0" => "253:3",
                "/dev/sdz" => "8:90",
                _ => return None,
            };
            Some(number.to_owned())
        };
        for (device, point) in [
            ("/dev/vg/ost0", Some("/mnt/ost0")),
            ("/dev/dm-3", Some("/mnt/ost0")),
            ("LABEL=ost0", Some("/mnt/ost0")),
            ("-L ost0", Some("/mnt/ost0")),
            ("UUID=12-34", Some("/")),
            ("/dev/sdz", None),
            ("/dev/gone", None),
            ("tank/ost1", Some("/mnt/ost 1")),
            ("tank/ost2", None),
            ("tank", None),
        ] {
            let found = find_mount(MOUNTS, device, number).map(|mount| mount.point);
            assert_eq!(found.as_deref(), point, "{device}");
        }
        assert!(
            find_mount("", "/dev/sdz", number).is_none() && find_mount("1 2 3 - x", "x", number).is_none()
        );
    }
}
