//! The files, commands and logs that go into a support bundle. Nothing else is copied.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_cli_common::services;
use coordinatool_cli_common::text::one_line;
use coordinatool_config::{CONF_ENV, DEFAULT_PATH};
use coordinatool_observer_api::logs;
use coordinatool_observer_api::logs::LogPage;
use coordinatool_policy_core::config as policy;
use coordinatool_system::files::read_whole;
use coordinatool_system::program::{self, Keep, RunError};
use serde_json::Value;

use super::configuration;
use super::secrets::Secrets;
use crate::external;
use crate::site::client::{Client, Endpoint, FetchError};

/// The timeout for a command. It is long enough for a query of a site in which some hosts do not respond.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_OUTPUT_BYTES: usize = 64 << 20;
const MAX_FILE_BYTES: u64 = 16 << 20;
const MAX_SECRET_FILE_BYTES: u64 = 64 << 10;
const MAX_JOURNAL_LINES: &str = "50000";
const MAX_LOG_PAGES: usize = 25;

const PROGRAMS: [&str; 6] = [
    "coordinatool",
    "coordinatool-mover",
    "coordinatool-policy",
    "coordinatool-agent",
    "coordinatool-observer",
    "coordinatool-web",
];

/// Our own units, those of the servers that store their state, and the mounts that they need.
const UNITS: [&str; 5] = ["coordinatool*", "redis*", "valkey*", "etcd*", "*.mount"];

/// The files of redis, Valkey and their Sentinels, on Debian and RHEL.
const REDIS_FILES: [&str; 6] = [
    "/etc/redis/redis.conf",
    "/etc/redis/sentinel.conf",
    "/etc/redis.conf",
    "/etc/redis-sentinel.conf",
    "/etc/valkey/valkey.conf",
    "/etc/valkey/sentinel.conf",
];
const ETCD_FILES: [&str; 2] = ["/etc/default/etcd", "/etc/etcd/etcd.conf"];

/// The commands whose output goes into the bundle. Each entry has a file name in the bundle, a JSON field,
/// and the arguments of `ctool`. A command runs only if the output of `ctool status --json` has its field.
const COMMANDS: [(&str, &str, &str); 6] = [
    ("status.txt", "errors", "status"),
    ("doctor.txt", "errors", "doctor"),
    ("hsm/top.txt", "hsm", "hsm top --once"),
    ("hsm/failed-requests.txt", "hsm", "request history --failed --limit 1000"),
    ("ha/events.txt", "ha", "ha events --limit 5000"),
    ("ha/commands.txt", "ha", "job list"),
];

#[derive(Debug)]
pub(super) enum Content {
    /// A configuration with only harmless values.
    Filtered(String),
    Text(String),
    Json(Value),
}

#[derive(Debug, Default)]
pub(super) struct Bundle {
    /// The path in the tar file, and the content, of each file.
    pub files: Vec<(String, Content)>,
    /// The items that are missing from the bundle, each with the reason.
    pub omissions: Vec<String>,
    pub secrets: Secrets,
}

#[derive(Debug, Clone, Copy)]
enum Format {
    KeyValue,
    Yaml,
    Environment,
    Redis,
    Etcd,
}

/// The output of a program. It is kept even if the program has failed, because the reader of the bundle needs
/// the errors.
struct Printed {
    output: String,
    errors: String,
    has_succeeded: bool,
}

/// Collects everything. `since` is the age of the oldest log line.
pub(super) async fn all(since: Duration) -> Bundle {
    let mut bundle = Bundle::default();
    bundle.add_configuration_files();
    bundle.add_versions().await;
    bundle.add_status().await;
    bundle.add_journal(since).await;
    if let Err(error) = bundle.add_observer_logs(since).await {
        bundle.omit("the logs of the observers", error);
    }

    // Read the files that hold secrets, only so that their content can be hidden in the logs. They never go
    // into the bundle, so an unreadable one is not reported as missing.
    for path in std::mem::take(&mut bundle.secrets.files) {
        if let Ok(content) = read_whole(Path::new(&path), MAX_SECRET_FILE_BYTES) {
            bundle.secrets.note_file_content(&String::from_utf8_lossy(&content));
        }
    }
    bundle
}

fn configured_path(variable: &str, default: &str) -> PathBuf {
    std::env::var_os(variable).filter(|path| !path.is_empty()).unwrap_or_else(|| default.into()).into()
}

/// Returns the entries of `directory` that match a pattern.
fn matching(directory: &Path, pattern: &str) -> Vec<PathBuf> {
    let pattern = format!("{}/{pattern}", glob::Pattern::escape(&directory.to_string_lossy()));
    glob::glob(&pattern).into_iter().flatten().filter_map(Result::ok).collect()
}

fn configuration_files() -> Vec<(PathBuf, Format)> {
    let mut files = vec![
        (configured_path(CONF_ENV, DEFAULT_PATH), Format::KeyValue),
        (services::path(), Format::KeyValue),
        ("/etc/coordinatool/mover.conf".into(), Format::KeyValue),
        ("/etc/coordinatool-web/web.conf".into(), Format::KeyValue),
    ];
    files.extend(REDIS_FILES.map(|path| (path.into(), Format::Redis)));
    files.extend(ETCD_FILES.map(|path| (path.into(), Format::Etcd)));

    let mut yaml_files = BTreeSet::from([configured_path(policy::PATH_ENV, policy::DEFAULT_PATH)]);
    yaml_files.extend(matching(Path::new("/etc/coordinatool"), "policy-*.yaml"));
    yaml_files.insert("/etc/coordinatool/site.yaml".into());
    if let Some(main) = coordinatool_cli_ha::commands::validate::default_file() {
        yaml_files.extend(matching(&main.with_file_name("ha.d"), "*.yaml"));
        yaml_files.insert(main);
    }
    files.extend(yaml_files.into_iter().map(|path| (path, Format::Yaml)));

    let environment_files = matching(Path::new("/etc/sysconfig"), "coordinatool*");
    files.extend(environment_files.into_iter().map(|path| (path, Format::Environment)));
    files
}

async fn run(path: impl AsRef<OsStr>, args: &[&str]) -> Result<Printed, RunError> {
    let mut command = program::command(path);
    finish(command.args(args)).await
}

/// Runs this program, so that the bundle has exactly what an administrator would see.
async fn ctool(args: &str) -> Result<Printed, RunError> {
    let mut command = program::command(std::env::current_exe().map_err(RunError::Start)?);
    finish(command.arg0("ctool").args(args.split(' '))).await
}

async fn finish(command: &mut tokio::process::Command) -> Result<Printed, RunError> {
    let run = program::run(command, b"", Keep::All(MAX_OUTPUT_BYTES), COMMAND_TIMEOUT).await?;
    Ok(Printed { output: run.output.text(), errors: run.errors.text(), has_succeeded: run.status.success() })
}

impl Bundle {
    fn omit(&mut self, what: &str, reason: impl std::fmt::Display) {
        self.omissions.push(format!("{what}: {}", one_line(&reason.to_string())));
    }

    fn add_printed(&mut self, name: &str, result: Result<Printed, RunError>) {
        match result {
            Ok(printed) => {
                self.files.push((name.to_owned(), Content::Text(printed.output + &printed.errors)))
            }
            Err(error) => self.omit(name, error),
        }
    }

    fn add_yaml(&mut self, name: String, content: &[u8]) {
        match configuration::yaml_file(content, &mut self.secrets) {
            Some(text) => self.files.push((name, Content::Filtered(text))),
            None => self.omit(&name, "it is not valid YAML, so secrets in it cannot be found and hidden"),
        }
    }

    fn add_configuration_files(&mut self) {
        for (path, format) in configuration_files() {
            let name = format!("config/{}", name_in_archive(&path));
            let content = match read_whole(&path, MAX_FILE_BYTES) {
                Ok(content) => content,
                // A host has only the files of its own services.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => {
                    self.omit(&path.display().to_string(), error);
                    continue;
                }
            };

            let text = match format {
                Format::KeyValue => configuration::key_value_file(&content, &mut self.secrets),
                Format::Environment => configuration::environment_file(&content, &mut self.secrets),
                Format::Redis => configuration::redis_file(&content, &mut self.secrets),
                Format::Etcd => configuration::etcd_file(&content, &mut self.secrets),
                Format::Yaml => {
                    self.add_yaml(name, &content);
                    continue;
                }
            };
            self.files.push((name, Content::Filtered(text)));
        }
    }

    async fn add_versions(&mut self) {
        let mut results = vec![ctool("--version").await];
        for name in PROGRAMS {
            results.push(run(external::path(name), &["--version"]).await);
        }
        results.push(run("uname", &["-srvm"]).await);
        results.push(run("lctl", &["get_param", "version"]).await);
        results.push(run("zfs", &["version"]).await);

        // A program that is not installed has no version.
        let mut text: String =
            results.into_iter().filter_map(Result::ok).map(|printed| printed.output).collect();
        let release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
        text.extend(release.split_inclusive('\n').filter(|line| line.starts_with("PRETTY_NAME=")));
        self.files.push(("versions.txt".to_owned(), Content::Text(text)));
    }

    /// Adds the status as JSON, and the output of the commands for the services that have responded.
    async fn add_status(&mut self) {
        let output = ctool("status --json").await.map_err(|error| error.to_string());
        let parse = |printed: Printed| serde_json::from_str(&printed.output).map_err(|_| printed.errors);
        let mut status: Value = output.and_then(parse).unwrap_or_else(|reason| {
            self.omit("status.json", &reason);
            serde_json::json!({ "errors": [reason] })
        });
        configuration::status(&mut status, &mut self.secrets);

        // Each command may wait for hosts that are down, so they run at the same time.
        let commands = COMMANDS.into_iter().filter(|(_, field, _)| status.get(field).is_some());
        let tasks: Vec<_> = commands.map(|(name, _, args)| (name, tokio::spawn(ctool(args)))).collect();
        for (name, task) in tasks {
            match task.await {
                Ok(result) => self.add_printed(name, result),
                Err(error) => self.omit(name, error),
            }
        }

        if status.get("ha").is_some() {
            let name = "ha/configuration-in-force.yaml";
            match ctool("ha config show").await {
                Ok(printed) if printed.has_succeeded => {
                    self.add_yaml(name.to_owned(), printed.output.as_bytes())
                }
                Ok(printed) => self.omit(name, printed.errors),
                Err(error) => self.omit(name, error),
            }
        }
        self.files.push(("status.json".to_owned(), Content::Json(status)));
    }

    async fn add_journal(&mut self, since: Duration) {
        let list = [&["list-units", "--all", "--plain", "--no-pager"][..], &UNITS].concat();
        self.add_printed("units.txt", run("systemctl", &list).await);

        // Each file has its own limit on lines, so that a talkative etcd does not displace our own log.
        let since = format!("--since=-{}s", since.as_secs());
        let common = ["--no-pager", "--output=short-iso-precise", "--lines", MAX_JOURNAL_LINES, &since];
        for (name, filters) in [
            ("logs/journal.txt", &["--unit=coordinatool*"][..]),
            ("logs/redis.txt", &["--unit=redis*", "--unit=valkey*"]),
            ("logs/etcd.txt", &["--unit=etcd*"]),
            ("logs/mounts.txt", &["--unit=*.mount"]),
            ("logs/kernel.txt", &["--dmesg"]),
        ] {
            self.add_printed(name, run("journalctl", &[&common[..], filters].concat()).await);
        }
    }

    async fn add_observer_logs(&mut self, since: Duration) -> Result {
        let Some((services, client)) = crate::site::open(None, crate::site::QUERY_TIMEOUT)? else {
            return Ok(());
        };
        let query = |client, endpoint: Endpoint| async move {
            let log = observer_log(&client, &endpoint, since).await;
            (endpoint.name, log)
        };

        for (server, log) in client.for_each(crate::site::observers(&services), query).await {
            let name = format!("logs/servers/{}.txt", server.replace('/', "_"));
            match log {
                Ok(text) => self.files.push((name, Content::Text(text))),
                Err(error) => self.omit(&name, error),
            }
        }
        Ok(())
    }
}

/// Returns `DIRECTORY/FILE`, the last two components of `path`. This keeps the names in the bundle unique and
/// relative.
fn name_in_archive(path: &Path) -> String {
    let directory = path.parent().and_then(Path::file_name).unwrap_or(OsStr::new("_"));
    format!("{}/{}", directory.to_string_lossy(), path.file_name().unwrap_or_default().to_string_lossy())
}

async fn observer_log(client: &Client, endpoint: &Endpoint, since: Duration) -> Result<String, FetchError> {
    let mut text = String::new();
    let mut path = logs::PATH.to_owned();
    for _ in 0..MAX_LOG_PAGES {
        let page: LogPage = serde_json::from_slice(client.get(endpoint, &path).await?.successful_body()?)?;
        let oldest_us = page.now_us.saturating_sub(since.as_micros().try_into().unwrap_or(u64::MAX));
        for line in page.lines.iter().filter(|line| line.time_us >= oldest_us) {
            let time = jiff::Timestamp::from_microsecond(line.time_us.cast_signed()).unwrap_or_default();
            text += &format!("{time} {}: {}\n", line.source, line.text);
        }

        // Stop after a page that is not full. Another query would block until the observer has a new line.
        if page.lines.len() < logs::MAX_PAGE_LINES {
            break;
        }
        path = format!("{}?after={}", logs::PATH, page.cursor);
    }
    Ok(text)
}
