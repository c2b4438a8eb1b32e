//! Implements `--check-config`: prints where each key was set, summarizes the resulting configuration, and
//! checks that it can work on this host.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use coordinatool_base::config::Problem;
use coordinatool_hsm_core::config::{BatchConfig, HostChoice, HostMapping};
use coordinatool_http::local_socket;
use coordinatool_tls::mover::FileError;

use super::config::{Examined, Loaded, Lustre, Note, Redis, Settings, StoreKind};
use super::host_checks::Finding;
use super::options::Options;
use super::security::Credentials;
use crate::{config, host_checks, stores};

/// Runs all checks and prints every problem. The exit code is 1 if there is at least one error.
pub(crate) fn run(options: &Options) -> ExitCode {
    let Examined { mut loaded, mut problems, key_origins } = config::examine(options, &config::System);
    let mut warnings = Vec::new();

    for Finding { key, text, is_warning } in host_checks::check(&mut loaded.settings) {
        if is_warning {
            warnings.push(text);
        } else if let Some(place) = key_origins.get(key) {
            problems.push(Problem::at(place, format!("{key}: {text}")));
        } else {
            // The key has its default value, so there is no line to name.
            problems.push(Problem::at(key, text));
        }
    }
    match check_credentials(&loaded.settings, SystemTime::now()) {
        Ok(found) => warnings.extend(found),
        Err(error) => problems.push(Problem::at("TLS", error.to_string())),
    }

    if problems.is_empty() {
        print_valid(&loaded, &warnings);
        return ExitCode::SUCCESS;
    }
    for line in problems.iter().map(Problem::to_string).chain(warnings) {
        eprintln!("coordinatool: {line}");
    }
    ExitCode::FAILURE
}

fn print_valid(loaded: &Loaded, host_warnings: &[String]) {
    print!("{}", report(loaded));
    for warning in host_warnings {
        println!("warning: {warning}");
    }

    let file_warnings = loaded.notes.iter().filter(|note| matches!(note, Note::Warn(_))).count();
    match host_warnings.len() + file_warnings {
        0 => println!("The configuration is valid."),
        1 => println!("The configuration is valid, with 1 warning (see above)."),
        warning_count => println!("The configuration is valid, with {warning_count} warnings (see above)."),
    }
}

/// Formats the notes from loading the configuration, followed by a summary table.
pub(crate) fn report(loaded: &Loaded) -> String {
    let mut out = String::new();
    for note in &loaded.notes {
        let (kind, text) = match note {
            Note::Warn(text) => ("warning: ", text),
            Note::Info(text) => ("", text),
        };
        let _ = writeln!(out, "{kind}{text}");
    }
    if !out.is_empty() {
        out.push('\n');
    }
    for (label, value) in summary(&loaded.settings) {
        let _ = writeln!(out, "{label:<22} {value}");
    }
    out
}

/// Loads the configured certificates and keys, and returns warnings about them.
///
/// # Errors
/// Fails if a file cannot be used. The error names the file.
pub(crate) fn check_credentials(settings: &Settings, now: SystemTime) -> Result<Vec<String>, FileError> {
    let security = &settings.security;
    Ok(Credentials::open(security.sources(), security.policy.clone())?.warnings(now))
}

/// Returns the rows of the summary table, each a label and a value.
fn summary(settings: &Settings) -> Vec<(&'static str, String)> {
    let hsm = &settings.hsm;
    let mut summary = vec![
        ("file system", file_system(settings)),
        ("listens on", listens(settings)),
        ("admin API socket", api_socket(settings)),
        ("request store", store(settings)),
        ("archive ids", archive_ids(&hsm.archive_ids)),
        ("mover grace period", format_seconds(hsm.client_grace)),
        ("mover lease", format_seconds(hsm.lease)),
        ("logs", settings.verbose.to_string()),
    ];

    // The other lines appear only for features that are in use.
    summary.extend(hsm.host_mappings.iter().map(|mapping| ("archives", describe_mapping(mapping))));
    if let Some(batch) = &hsm.batch {
        summary.push(("batches", describe_batches(batch)));
    }

    if let (Some(dir), Some(hint)) = (&settings.reporting_dir, &hsm.reporting_hint) {
        let text = format!(
            "one file in {dir} for each value of the hint `{hint}`, updated every {}",
            format_seconds(hsm.reporting_interval)
        );
        summary.push(("reports", text));
    }
    if let Some(address) = &settings.metrics_listen {
        summary.push(("metrics", address.clone()));
    }

    if !settings.security.observers().is_empty() {
        let observers: Vec<String> = settings.security.observers().iter().map(ToString::to_string).collect();
        summary.push(("observers", observers.join(" ")));
    }
    if !settings.reconcile.command.is_empty() {
        let text = format!(
            "every {}: {}",
            format_seconds(settings.reconcile.interval),
            settings.reconcile.command.join(" ")
        );
        summary.push(("MDT reconciliation", text));
    }
    summary
}

fn describe_batches(batch: &BatchConfig) -> String {
    let time_limit = match batch.max {
        Some(max) => format!("time limit {} if other batches are waiting", format_seconds(max)),
        None => "no time limit".to_owned(),
    };
    let slots = batch.slots;
    let idle = format_seconds(batch.idle);
    let plural = if slots == 1 { "" } else { "s" };
    format!("{slots} slot{plural} per mover, idle timeout {idle}, {time_limit}")
}

fn file_system(settings: &Settings) -> String {
    let name = settings.fsname.as_deref();
    match &settings.lustre {
        Lustre::Mount(path) => match name {
            Some(name) => format!("{name}, mounted on {}", path.display()),
            None => format!("the file system mounted on {}", path.display()),
        },
        Lustre::None if name.is_none() => "determined at startup from the MOUNTPOINT argument".to_owned(),
        Lustre::None => format!("{}, without Lustre: only clients submit requests", name.unwrap_or("?")),
    }
}

fn listens(settings: &Settings) -> String {
    let security = &settings.security;
    let mut ports = Vec::new();
    if security.plain {
        ports.push(format!("port {} (no TLS)", settings.port));
    }
    if security.tls {
        ports.push(format!("port {} (TLS)", security.tls_port));
    }
    format!("{}, {}", settings.host, ports.join(" and "))
}

fn api_socket(settings: &Settings) -> String {
    match &settings.api {
        local_socket::Place::Off => "none".to_owned(),
        local_socket::Place::Path(path) => path.display().to_string(),
        local_socket::Place::Usual => {
            local_socket::usual_socket(settings.fsname.as_deref().unwrap_or("FSNAME")).display().to_string()
        }
    }
}

fn store(settings: &Settings) -> String {
    let namespace = &settings.redis_server.namespace;
    let redis = || format!("{} (keys `{namespace}_...`)", stores::describe_redis(settings));
    let state = || match &settings.state_dir {
        Some(dir) => format!("journal in {}", dir.display()),
        None => "journal on this host".to_owned(),
    };
    match (settings.store, settings.redis) {
        (StoreKind::None, _) => "memory only: requests are lost on restart".to_owned(),
        (StoreKind::Embedded, _) | (StoreKind::Auto, Redis::Disabled) => state(),
        (StoreKind::Redis, _) | (StoreKind::Auto, Redis::Configured) => redis(),
        (StoreKind::Auto, Redis::Unset) => format!("{}, or {} if redis is not running", redis(), state()),
    }
}

fn describe_mapping(mapping: &HostMapping) -> String {
    let hosts = mapping.hosts.join(" ");
    match mapping.choice {
        HostChoice::Any => format!("with `{}` go to {hosts}", mapping.tag),
        HostChoice::Hash { modulus: None } => {
            format!("go to {hosts}, selected by the value of `{}`", mapping.tag)
        }
        HostChoice::Hash { modulus: Some(n) } => {
            format!(
                "go to {hosts}, selected by the value of `{}` hashed to the range 0 to {}",
                mapping.tag,
                n - 1
            )
        }
    }
}

fn archive_ids(ids: &[u32]) -> String {
    if ids.is_empty() {
        return "any".to_owned();
    }
    ids.iter().map(u32::to_string).collect::<Vec<_>>().join(" ")
}

/// Formats a duration in seconds, for example `1.5 s`.
fn format_seconds(time: Duration) -> String {
    format!("{} s", time.as_millis() as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::path::Path;

    use clap::Parser as _;

    use super::super::config::{Sources, load};
    use super::super::options::Options;
    use super::*;

    struct File(&'static str);

    impl Sources for File {
        fn env(&self, name: &str) -> Option<OsString> {
            (name == "COORDINATOOL_PORT").then(|| "6000".into())
        }

        fn file(&self, _: &Path) -> std::io::Result<Vec<u8>> {
            Ok(self.0.into())
        }
    }

    #[test]
    fn report_lists_set_keys_and_summary() {
        let file = File(
            "host localhost\nredis_host 10.0.0.1\nclient_grace_ms 5000\narchive_on_hosts tag=n0 mover0 \
             mover1\narchive_on_hosts_ch grouping= 10 mover0\nbatch_archives_slices_sec 300 3600\nblah 1\n",
        );
        let options = Options::parse_from(["coordinatool", "-c", "/x", "--archive", "2", "/mnt/lustre"]);
        let text = report(&load(&options, &file).unwrap());
        for line in [
            "/x:2: redis_host set to '10.0.0.1'",
            "environment: COORDINATOOL_PORT set to '6000'",
            "file system            the file system mounted on /mnt/lustre",
            "listens on             localhost, port 6000 (no TLS)",
            "request store          redis at 10.0.0.1:6379 (keys `coordinatool_...`)",
            "archive ids            2",
            "mover grace period     5 s",
            "archives               with `tag=n0` go to mover0 mover1",
            "archives               go to mover0, selected by the value of `grouping=` hashed to \
                 the range 0 to 9",
            "batches                1 slot per mover, idle timeout 300 s, time limit 3600 s if \
                 other batches are waiting",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\nin\n{text}");
        }
        assert!(text.starts_with("/x:1: host set"), "{text}");
        assert!(text.contains("\nwarning: /x:7: "), "{text}");
    }

    #[test]
    fn files_that_cannot_be_read_are_named() {
        let file = File("tls on\ntls_ca /no/ca\ntls_cert /no/cert\ntls_key /no/key\n");
        let loaded = load(&Options::parse_from(["coordinatool", "/mnt"]), &file).unwrap();
        let error = check_credentials(&loaded.settings, SystemTime::UNIX_EPOCH).unwrap_err().to_string();
        assert!(error.contains("/no/"), "{error}");
        assert!(check_credentials(&Settings::default(), SystemTime::UNIX_EPOCH).unwrap().is_empty());
    }

    #[test]
    fn summary_describes_each_store() {
        for (arguments, file, want) in [
            (&["--store", "none"][..], "", "memory only: requests are lost on restart"),
            (&["--redis-host", "", "--state-dir", "/s"], "", "journal in /s"),
            (&["--store", "redis"], "", "redis at localhost:6379 (keys `coordinatool_...`)"),
            (
                &[],
                "",
                "redis at localhost:6379 (keys `coordinatool_...`), or journal on this host if \
                     redis is not running",
            ),
            (&[], "redis_host", "journal on this host"),
        ] {
            let options = ["coordinatool"].iter().chain(arguments).chain(&["/mnt"]);
            let loaded = load(&Options::parse_from(options), &File(file)).unwrap();
            assert_eq!(store(&loaded.settings), want);
        }
    }

    #[test]
    fn a_redis_behind_a_socket_has_no_port() {
        let file = File("redis_host /run/redis.sock\n");
        let loaded = load(&Options::parse_from(["coordinatool", "-c", "/x", "/mnt/lustre"]), &file).unwrap();
        let text = report(&loaded);
        assert!(text.contains("redis at /run/redis.sock (keys"), "{text}");
    }

    #[test]
    fn endless_config_file_is_rejected() {
        let options = Options::parse_from(["coordinatool", "-c", "/dev/zero", "/mnt/lustre"]);
        let error = load(&options, &super::super::config::System).unwrap_err().to_string();
        assert!(error.contains("larger than"), "{error}");
    }
}
