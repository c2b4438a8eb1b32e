//! `ctool ha validate`: prints all problems of a configuration, or a summary if it is valid.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::host_name::short_name;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::count;
use coordinatool_ha_io::config_files;
use coordinatool_ha_io::config_files::load;
use coordinatool_ha_model::config::{
    Config, FenceLevel, Group, Host, HostFiles, Installed, Loaded, Problem, check_host, check_installed,
    check_mode, check_unique,
};
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::ocf::metadata::Metadata;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::files::read_whole;
use coordinatool_system::program;
use coordinatool_system::program::RunError;
use serde_json::{Value, json};
use tokio::process::Command;

use super::options::ValidateOptions;
use super::{Outcome, manager_socket};

/// Size limit of a configuration file, in bytes.
pub(super) const MAX_FILE: u64 = 64 << 20;
/// Timeout for the external programs that the host checks run.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the manager may take to return the service nodes. `validate` must also work while no manager runs.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const DEFAULT_FILE: &str = "/etc/coordinatool/ha.yaml";

/// The default configuration files, in order of preference.
const DEFAULT_FILES: [&str; 2] = [DEFAULT_FILE, "/etc/halo/halo.conf"];

/// The result of checking a configuration.
#[derive(Debug, Default)]
struct Report {
    loaded: Option<Loaded>,
    warnings: Vec<Problem>,
    problems: Vec<Problem>,
    /// The problems on this host. `None` without `--host-checks`.
    host_problems: Option<Vec<Problem>>,
}

/// Runs `validate`, and queries the local manager for service nodes.
pub async fn run(options: &ValidateOptions) -> Outcome {
    run_with(&Api::new(&manager_socket(None)), options).await
}

/// Like [`run`], but queries the manager `api` for service nodes.
pub(super) async fn run_with(api: &Api, options: &ValidateOptions) -> Outcome {
    let Some(path) = options.file.clone().or_else(usual_file) else {
        let text =
            format!("no configuration found: neither {} nor {} exists", DEFAULT_FILES[0], DEFAULT_FILES[1]);
        if options.json {
            let report = Report { problems: vec![Problem::of_file("", text)], ..Report::default() };
            say(&report.json(Path::new("")).to_string());
        } else {
            print_error(&text);
        }
        return Outcome::BadConfiguration;
    };
    let path = main_file_of(path);
    let mut report = check(&path);
    let service_nodes = match &report.loaded {
        Some(loaded) => check_service_nodes(api, loaded).await,
        None => Some(Vec::new()),
    };
    report.warnings.extend(service_nodes.iter().flatten().cloned());
    if !options.json {
        report.print(&path);
        if service_nodes.is_none() {
            say("\nskipped comparing the targets' hosts with their service nodes, because no HA \
                     manager responded");
        }
    }
    if let Some(loaded) = report.loaded.as_ref().filter(|_| options.host_checks) {
        let problems = host_problems(loaded, &options.ocf_root).await;
        if !options.json {
            for problem in &problems {
                print_error(&problem.to_string());
            }
            if problems.is_empty() {
                say("host checks passed: all required agents are installed, and no managed resource \
                     starts at boot");
            }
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

/// Returns a warning for each host of a target that is not one of its service nodes, or `None` if the manager
/// does not respond.
async fn check_service_nodes(api: &Api, loaded: &Loaded) -> Option<Vec<Problem>> {
    let config = &loaded.config;
    if config.file_systems.is_empty() || !config.settings.check_service_nodes {
        return Some(Vec::new());
    }
    let answer = tokio::time::timeout(MANAGER_TIMEOUT, api.get::<ServiceNodes>("/api/v1/ha/service-nodes"));
    let nodes = answer.await.ok()?.ok()?;
    let mut warnings = Vec::new();
    for (name, system) in &config.file_systems {
        for target in &system.targets {
            let (file, line) = loaded.place_of(&target.resource);
            for host in nodes.unreachable_hosts(config, system, target) {
                let message = format!(
                    "{host} is not a service node of {}, so clients cannot reach the target on \
                         that host",
                    target.name
                );
                let hint = format!(
                    "remove {host} from the target's hosts, or register its NIDs with `ctool fs \
                         nids {name}`"
                );
                warnings.push(Problem { line, ..Problem::of_file(file, message).hint(hint) });
            }
        }
    }
    Some(warnings)
}

/// Returns the main configuration file if `path` is in its `ha.d`, and otherwise `path`. A file of `ha.d`
/// cannot be checked alone.
fn main_file_of(path: PathBuf) -> PathBuf {
    let above =
        std::path::absolute(&path).ok().and_then(|path| Some(path.parent()?.with_file_name("ha.yaml")));
    let has_it = |config: &PathBuf| {
        let own = path.file_stem().map(|name| config_files::file_of(config, &name.to_string_lossy()));
        config.is_file() && path.is_file() && own == std::path::absolute(&path).ok()
    };
    above.filter(has_it).unwrap_or(path)
}

/// Returns the configuration file to use if none is given.
pub(super) fn usual_file() -> Option<PathBuf> {
    let from_environment = std::env::var_os("HALO_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from);
    from_environment.or_else(|| DEFAULT_FILES.iter().map(PathBuf::from).find(|path| path.exists()))
}

/// Loads the default configuration. Returns `None` if it is missing or invalid.
pub fn usual() -> Option<Config> {
    let path = usual_file()?;
    let text = String::from_utf8(content(&path).ok()?).ok()?;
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
    let text = content(path).and_then(|bytes| {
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

impl Report {
    fn print(&self, path: &Path) {
        for warning in &self.warnings {
            print_error(&format!("warning: {warning}"));
        }
        for problem in &self.problems {
            print_error(&problem.to_string());
        }
        match &self.loaded {
            Some(loaded) => print(&summary(&loaded.config)),
            None => {
                print_error(&format!("{}: {}", path.display(), count(self.problems.len() as u64, "problem")))
            }
        }
    }

    /// Returns the report for `--json`. ctool(1) documents the fields.
    fn json(&self, path: &Path) -> Value {
        let problem = |problem: &Problem| {
            json!({
                "file": problem.file,
                "line": (problem.line > 0).then_some(problem.line),
                "column": problem.column,
                "key": problem.key,
                "message": problem.message,
                "hint": problem.hint,
            })
        };
        let all = |problems: &[Problem]| problems.iter().map(problem).collect::<Vec<_>>();
        let config = self.loaded.as_ref().map(|loaded| &loaded.config);
        json!({
            "file": path,
            "valid": self.loaded.is_some(),
            "problems": all(&self.problems),
            "warnings": all(&self.warnings),
            "host_problems": self.host_problems.as_deref().map(all),
            "cluster": config.map(|config| config.settings.cluster.as_str()),
            "hosts": config.map(hosts),
            "groups": config.map(groups),
        })
    }
}

fn devices(level: &FenceLevel) -> Vec<&str> {
    level.devices.iter().map(|device| device.name.as_str()).collect()
}

/// Returns the hosts in file order, with their agent addresses and the devices of each fencing level.
fn hosts(config: &Config) -> Vec<Value> {
    let mut hosts: Vec<_> = config.hosts.values().collect();
    hosts.sort_by_key(|host| host.position);
    let one = |host: &Arc<Host>| {
        let fencing: Vec<_> = host.fencing.iter().map(devices).collect();
        json!({"host": host.id.as_str(), "address": host.address, "port": host.port, "fencing": fencing})
    };
    hosts.into_iter().map(one).collect()
}

/// Returns the groups in file order, with their hosts and resources.
fn groups(config: &Config) -> Vec<Value> {
    let mut groups: Vec<_> = config.groups.values().collect();
    groups.sort_by_key(|group| group.position);
    let one = |group: &Arc<Group>| json!({"group": group.id, "home": group.home, "failover": group.failover, "resources": group.members});
    groups.into_iter().map(one).collect()
}

/// Reads a file of at most [`MAX_FILE`] bytes.
pub(super) fn content(path: &Path) -> Result<Vec<u8>, String> {
    read_whole(path, MAX_FILE).map_err(|error| error.to_string())
}

/// Renders the hosts with their fence devices, and the groups with their hosts.
fn summary(config: &Config) -> String {
    let mut out = format!(
        "cluster {}: {}, {}, {}\n\n",
        config.settings.cluster,
        count(config.hosts.len() as u64, "host"),
        count(config.groups.len() as u64, "group"),
        count(config.resources.len() as u64, "resource")
    );
    let mut hosts: Vec<_> = config.hosts.values().collect();
    hosts.sort_by_key(|host| host.position);
    let mut table = Table::new(&["HOST", "AGENT", "FENCING"]);
    for host in hosts {
        let levels: Vec<String> = host.fencing.iter().map(|level| devices(level).join(" + ")).collect();
        let fencing = if levels.is_empty() { "none".to_owned() } else { levels.join(", then ") };

        table.row(vec![host.id.to_string(), host.listens(), fencing]);
    }
    table.print(columns(), &mut out);
    let mut groups: Vec<_> = config.groups.values().collect();
    groups.sort_by_key(|group| group.position);
    let mut table = Table::new(&["GROUP", "HOME", "FAILOVER", "RESOURCES"]);
    for group in groups {
        let (home, failover) = if group.rules.floats {
            ("-".to_owned(), format!("any of {} hosts", group.hosts().count()))
        } else {
            (group.home.to_string(), group.failover.join(" "))
        };
        table.row(vec![group.id.to_string(), home, failover, group.members.join(" ")]);
    }
    out.push('\n');
    table.print(columns(), &mut out);
    out
}

/// Checks which agents and files are installed on this host.
struct LocalHost<'a> {
    ocf_root: &'a Path,
}

fn executable(path: &Path) -> Result<(), String> {
    match std::fs::metadata(path) {
        Ok(data) if data.is_file() && data.permissions().mode() & 0o111 != 0 => Ok(()),
        Ok(_) => Err(format!("{} is not executable", path.display())),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

impl Installed for LocalHost<'_> {
    fn resource_agent(&self, kind: &str) -> Result<(), String> {
        executable(&self.ocf_root.join("resource.d").join(kind))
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
    let mut unique = BTreeMap::new();
    for kind in loaded.config.resources.values().map(|resource| &resource.spec.kind) {
        if !unique.contains_key(kind) && kind != coordinatool_ha_model::process::KIND {
            let script = ocf_root.join("resource.d").join(kind);
            let mut command = program::command(&script);
            command.arg("meta-data").env("OCF_ROOT", ocf_root);
            let metadata = Metadata::parse(&output(kind, &mut command).await);
            unique.insert(kind.clone(), metadata.map(|data| data.unique().to_vec()).unwrap_or_default());
        }
    }
    problems.extend(check_unique(loaded, &unique));
    let name = coordinatool_system::hostname();
    let of_this = |host: &&HostId| short_name(host.as_str()) == short_name(&name);
    let Some(host) = loaded.config.hosts.keys().find(of_this) else {
        print_error(&format!(
            "skipped the check for mounts at boot, because this host ({name}) is not in the \
                 configuration"
        ));
        return problems;
    };
    let text = |path| std::fs::read_to_string(path).unwrap_or_default();
    let mut zpool = program::command("zpool");
    let files = HostFiles {
        fstab: &text("/etc/fstab"),
        zpool_cache: &content(Path::new("/etc/zfs/zpool.cache")).unwrap_or_default(),
        zfs_import_scan: is_enabled("zfs-import-scan.service").await,
        ldev: &if is_enabled("lustre.service").await { text("/etc/ldev.conf") } else { String::new() },
        multihost: &output("zpool", zpool.args(["get", "-H", "-o", "name,value", "multihost"])).await,
    };
    problems.extend(check_host(&loaded.config, host, &files));
    problems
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
