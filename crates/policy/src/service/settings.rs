//! Loads and reloads the service's configuration.

use std::path::Path;

use coordinatool_base::error::{Error, Result};
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::file::ArchiveId;
use coordinatool_policy_core::policy::Action;
use coordinatool_policy_lustre::Lustre;

use super::engine::Engine;
use crate::archives::Destinations;
use crate::coordinator::DaemonClient;
use crate::setup;

/// The ports that a reload replaces without interrupting a run.
pub(super) struct Clients {
    pub daemon: DaemonClient,
    pub archives: Destinations,
}

impl Clients {
    pub(super) fn open(config: &Config, lustre: &Lustre) -> Result<Self> {
        let mut archives = Destinations::open(&config.mount)?;
        let releases = config.policy.rules.iter().any(|rule| matches!(rule.action, Action::Release { .. }));
        archives.verifies_checksums = config.verify_checksums && releases;
        if releases && archives.archives_with_id(ArchiveId::UNSPECIFIED).next().is_none() {
            tracing::warn!(
                "copies are not checked before a release; if you use coordinatool-mover, add its \
                 `destination` lines to coordinatool.conf on this host"
            );
        }
        let purges_files = config.policy.purge_rules().any(|(_, purge)| purge.age.is_some());
        if purges_files && lustre.records_reads() == Ok(false) {
            tracing::warn!("{}", setup::NO_ATIME_WARNING);
        }
        Ok(Self { daemon: DaemonClient::new(config, lustre.fsname())?, archives })
    }
}

/// Also returns why the rules are missing, if they are. An engine without rules still drains the changelogs.
pub(super) fn load_at_start(path: &Path) -> Result<(Config, Option<String>)> {
    let error = match load(path) {
        Ok(config) => return Ok((config, None)),
        Err(error) => error,
    };
    match setup::load_without_rules(path) {
        Ok(config) => Ok((config, Some(single_line(&error)))),
        Err(_) => Err(error),
    }
}

/// The error of a policy file has one line per problem, but the status and the log need a single line.
pub(super) fn single_line(error: &Error) -> String {
    error.to_string().replace('\n', "; ")
}

fn load(path: &Path) -> Result<Config> {
    let parsed = setup::parse(path)?;
    for warning in &parsed.warnings {
        tracing::warn!("{}:{warning}", path.display());
    }
    Ok(parsed.config)
}

/// Applies the whole policy file, or nothing of it.
pub(super) fn reload(engine: &Engine) -> Result<()> {
    let config = load(&engine.policy_path)?;
    if let Some(key) = key_that_needs_restart(&engine.config(), &config) {
        return Err(format!("a change of `{key}` needs a restart of the engine").into());
    }
    let clients = Clients::open(&config, &engine.lustre)?;
    engine.reconfigure(config, clients);
    *engine.rules_error.lock() = None;
    Ok(())
}

fn key_that_needs_restart(old: &Config, new: &Config) -> Option<&'static str> {
    let changes = [
        ("mount", old.mount != new.mount),
        (
            "scan_threads",
            (old.scan_threads, old.scan_threads_scope) != (new.scan_threads, new.scan_threads_scope),
        ),
        ("state_dir", old.state_dir != new.state_dir),
        ("postgres_url_file", old.postgres_url_file != new.postgres_url_file),
        ("journal_dir", old.journal_dir != new.journal_dir),
        ("api_socket", old.api_socket != new.api_socket),
        ("api_group", old.api_group != new.api_group),
        ("api_read_group", old.api_read_group != new.api_read_group),
        ("api_listen", old.api_listen != new.api_listen),
        ("metrics_listen", old.metrics_listen != new.metrics_listen),
        ("user_listen", old.user_listen != new.user_listen),
        ("tls_*", (old.api_listen.is_some() || old.user_listen.is_some()) && old.tls != new.tls),
    ];
    changes.into_iter().find(|(_, has_changed)| *has_changed).map(|(key, _)| key)
}
