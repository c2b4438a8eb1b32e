//! `ctool ha validate`: prints all problems of a configuration, or a summary if it is valid.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_base::host_name::short_name;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_io::config_files;
use coordinatool_ha_io::config_files::load;
use coordinatool_ha_model::config::{
    Config, HostFiles, Installed, Loaded, Problem, check_host, check_installed, check_mode, check_unique,
};
use coordinatool_ha_model::file_system::Target;
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_ha_model::ocf::metadata::Metadata;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::files::read_whole;
use coordinatool_system::program;
use coordinatool_system::program::RunError;
use tokio::process::Command;

use crate::commands::manager::{DEFAULT_CONFIG_FILE, manager_socket};
use crate::options::ValidateOptions;
use crate::outcome::Outcome;
use crate::output::validate::{Report, print_host_problems};

/// Size limit of a configuration file, in bytes.
pub(crate) const MAX_FILE: u64 = 64 << 20;
/// Timeout for the external programs that the host checks run.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the manager may take to return the service nodes. `validate` must also work while no manager
/// runs.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(3);

/// The default configuration files, in order of preference.
const DEFAULT_FILES: [&str; 2] = [DEFAULT_CONFIG_FILE, "/etc/halo/halo.conf"];

/// Runs `validate`, and queries the local manager for service nodes.
pub async fn run(options: &ValidateOptions) -> Outcome {
    run_with(&Api::new(&manager_socket(None)), options).await
}

/// Like [`run`], but queries the manager `api` for service nodes. Warnings do not change the outcome.
/// Problems that `--host-checks` finds are a failure.
pub(crate) async fn run_with(api: &Api, options: &ValidateOptions) -> Outcome {
    let Some(path) = options.file.clone().or_else(default_file) else {
        return report_missing_file(options.json);
    };

    // A file in `ha.d` can be checked only together with its main file.
    let path = main_file_of(path);
    let mut report = check(&path);

    // Clients look for a target only on its service nodes, which the manager has read from the MGS.
    let mut skipped_service_nodes = false;
    if let Some(loaded) = &report.loaded {
        match check_service_nodes(api, loaded).await {
            Some(warnings) => report.warnings.extend(warnings),
            None => skipped_service_nodes = true,
        }
    }

    // The text is printed in parts, because the host checks run programs that may be slow.
    if !options.json {
        report.print(&path);
        if skipped_service_nodes {
            say("\nskipped comparing the targets' hosts with their service nodes, because no HA manager \
                 responded");
        }
    }

    // `report.loaded` is the configuration, if it is valid.
    if options.host_checks
        && let Some(loaded) = &report.loaded
    {
        let problems = host_problems(loaded, &options.ocf_root).await;
        if !options.json {
            print_host_problems(&problems);
        }
        report.host_problems = Some(problems);
    }

    if options.json {
        say(&format!("{:#}", report.json(&path)));
    }

    match (&report.loaded, &report.host_problems) {
        (None, _) => Outcome::BadConfiguration,
        (Some(_), Some(problems)) if !problems.is_empty() => Outcome::Failed,
        _ => Outcome::Done,
    }
}

fn report_missing_file(json: bool) -> Outcome {
    let message =
        format!("no configuration found: neither {} nor {} exists", DEFAULT_FILES[0], DEFAULT_FILES[1]);
    if json {
        let report = Report { problems: vec![Problem::of_file("", message)], ..Report::default() };
        say(&report.json(Path::new("")).to_string());
    } else {
        print_error(&message);
    }
    Outcome::BadConfiguration
}

/// Returns a warning for each host of a target that is not one of its service nodes, or `None` if the manager
/// does not respond.
async fn check_service_nodes(api: &Api, loaded: &Loaded) -> Option<Vec<Problem>> {
    let config = &loaded.config;
    if config.file_systems.is_empty() || !config.settings.check_service_nodes {
        return Some(Vec::new());
    }

    let request = api.get::<ServiceNodes>("/api/v1/ha/service-nodes");
    let nodes = tokio::time::timeout(MANAGER_TIMEOUT, request).await.ok()?.ok()?;

    let mut warnings = Vec::new();
    for (name, system) in &config.file_systems {
        for target in &system.targets {
            let hosts = nodes.unreachable_hosts(config, system, target);
            warnings.extend(hosts.into_iter().map(|host| not_a_service_node(loaded, name, target, host)));
        }
    }
    Some(warnings)
}

fn not_a_service_node(loaded: &Loaded, system: &str, target: &Target, host: &HostId) -> Problem {
    let message = format!(
        "{host} is not a service node of {}, so clients cannot reach the target on that host",
        target.name
    );
    let hint =
        format!("remove {host} from the target's hosts, or register its NIDs with `ctool fs nids {system}`");
    let (file, line) = loaded.place_of(&target.resource);
    Problem { line, ..Problem::of_file(file, message).hint(hint) }
}

/// Returns the main configuration file if `path` is in its `ha.d`, and otherwise `path`. A file of `ha.d`
/// cannot be checked alone.
fn main_file_of(path: PathBuf) -> PathBuf {
    if let Ok(absolute) = std::path::absolute(&path)
        && let (Some(directory), Some(stem)) = (absolute.parent(), path.file_stem())
    {
        let main = directory.with_file_name("ha.yaml");
        if main.is_file()
            && path.is_file()
            && config_files::file_of(&main, &stem.to_string_lossy()) == absolute
        {
            return main;
        }
    }
    path
}

/// Returns the configuration file to use if none is given.
pub fn default_file() -> Option<PathBuf> {
    let from_environment = std::env::var_os("HALO_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from);
    from_environment.or_else(|| DEFAULT_FILES.iter().map(PathBuf::from).find(|path| path.exists()))
}

/// Loads the default configuration. Returns `None` if it is missing or invalid.
pub fn usual() -> Option<Config> {
    let path = default_file()?;
    let text = String::from_utf8(read_file(&path).ok()?).ok()?;
    load(&text, &path).ok().map(|loaded| loaded.config)
}

/// Checks a configuration file and prints the report.
pub fn file(path: &Path) -> Outcome {
    let report = check(path);
    report.print(path);
    if report.loaded.is_some() { Outcome::Done } else { Outcome::BadConfiguration }
}

fn check(path: &Path) -> Report {
    let name = path.display().to_string();
    let text = read_file(path).map_err(|error| error.to_string()).and_then(|bytes| {
        String::from_utf8(bytes)
            .map_err(|error| format!("invalid UTF-8 at byte {}", error.utf8_error().valid_up_to()))
    });
    let loaded =
        text.map_err(|error| vec![Problem::of_file(&name, error)]).and_then(|text| load(&text, path));

    match loaded {
        Ok(loaded) => {
            let mode = std::fs::metadata(path).map(|data| data.permissions().mode()).unwrap_or(0);
            let mut warnings = loaded.warnings.clone();
            warnings.extend(check_mode(&loaded, mode));
            Report { loaded: Some(loaded), warnings, ..Report::default() }
        }
        Err(problems) => Report { problems, ..Report::default() },
    }
}

/// Reads a file of at most [`MAX_FILE`] bytes.
pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>> {
    Ok(read_whole(path, MAX_FILE)?)
}

/// Checks which agents and files are installed on this host.
struct LocalHost<'a> {
    ocf_root: &'a Path,
}

impl Installed for LocalHost<'_> {
    fn resource_agent(&self, kind: &str) -> Result<(), String> {
        let path = self.ocf_root.join("resource.d").join(kind);
        match std::fs::metadata(&path) {
            Ok(data) if data.is_file() && data.permissions().mode() & 0o111 != 0 => Ok(()),
            Ok(_) => Err(format!("{} is not executable", path.display())),
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }

    fn fence_agent(&self, name: &str) -> Result<(), String> {
        AgentPath::from_environment().find(name).map(drop)
    }

    fn mounted_as(&self, device: &str) -> Option<String> {
        let node = std::fs::canonicalize(device).ok()?;
        let name = node.file_name()?.to_str().filter(|name| name.starts_with("dm-"))?;
        let name = std::fs::read_to_string(format!("/sys/class/block/{name}/dm/name")).ok()?;
        Some(format!("/dev/mapper/{}", name.trim()))
    }

    fn secret(&self, path: &str) -> Result<(), String> {
        let data = std::fs::metadata(path).map_err(|error| error.to_string())?;
        let mode = data.permissions().mode();
        if mode & 0o077 != 0 {
            return Err(format!(
                "other users have access to the file (mode {:04o}); run `chmod 600 {path}`",
                mode & 0o7777
            ));
        }
        Ok(())
    }
}

/// Runs the checks of `--host-checks`.
async fn host_problems(loaded: &Loaded, ocf_root: &Path) -> Vec<Problem> {
    let mut problems = check_installed(loaded, &LocalHost { ocf_root });
    problems.extend(check_unique(loaded, &unique_parameters(&loaded.config, ocf_root).await));

    let name = coordinatool_system::hostname();
    match loaded.config.hosts.keys().find(|host| short_name(host.as_str()) == short_name(&name)) {
        Some(host) => problems.extend(check_mounts_at_boot(&loaded.config, host).await),
        None => print_error(&format!(
            "skipped the check for mounts at boot, because this host ({name}) is not in the configuration"
        )),
    }
    problems
}

/// Returns, for each resource kind, the parameters that the metadata of its resource agent marks as unique.
async fn unique_parameters(config: &Config, ocf_root: &Path) -> BTreeMap<String, Vec<String>> {
    let mut by_kind = BTreeMap::new();
    for kind in config.resources.values().map(|resource| &resource.spec.kind) {
        if by_kind.contains_key(kind) || kind == coordinatool_ha_model::process::KIND {
            continue;
        }

        let mut command = program::command(ocf_root.join("resource.d").join(kind));
        command.arg("meta-data").env("OCF_ROOT", ocf_root);
        let metadata = Metadata::parse(&output(kind, &mut command).await);
        by_kind.insert(kind.clone(), metadata.map(|data| data.unique().to_vec()).unwrap_or_default());
    }
    by_kind
}

/// Reports the managed storage that this host would mount or import when it boots. A file that cannot be
/// read counts as empty.
async fn check_mounts_at_boot(config: &Config, host: &HostId) -> Vec<Problem> {
    let fstab = std::fs::read_to_string("/etc/fstab").unwrap_or_default();
    let zpool_cache = read_file(Path::new("/etc/zfs/zpool.cache")).unwrap_or_default();
    let zfs_import_scan = is_enabled("zfs-import-scan.service").await;
    let mut ldev = String::new();
    if is_enabled("lustre.service").await {
        ldev = std::fs::read_to_string("/etc/ldev.conf").unwrap_or_default();
    }
    let mut zpool = program::command("zpool");
    let multihost = output("zpool", zpool.args(["get", "-H", "-o", "name,value", "multihost"])).await;

    let files = HostFiles {
        fstab: &fstab,
        zpool_cache: &zpool_cache,
        zfs_import_scan,
        ldev: &ldev,
        multihost: &multihost,
    };
    check_host(config, host, &files)
}

async fn is_enabled(unit: &str) -> bool {
    output("systemctl", program::command("systemctl").args(["is-enabled", unit])).await.trim() == "enabled"
}

/// Returns a program's output, or an empty string if the program cannot be run or times out.
async fn output(name: &str, command: &mut Command) -> String {
    let output = program::output(command, PROGRAM_TIMEOUT).await;
    if let Err(RunError::Timeout) = output {
        print_error(&format!("warning: {name} timed out after {} s", PROGRAM_TIMEOUT.as_secs()));
    }
    output.unwrap_or_default()
}
