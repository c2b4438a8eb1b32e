//! The leader's record of the configuration in force. Every change is checked and numbered here.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::replication::{
    Document, FilesDifference, History, InForce, Stored, Version, changes, undone_changes,
};
use coordinatool_ha_model::config::{self, Config, ExplicitTopics};
use coordinatool_ha_model::state::State;
use coordinatool_http::envelope::Problem;
use coordinatool_system::clock::Clock;
use parking_lot::Mutex;

use super::proposal::{Owner, Proposal, SentFiles};
use super::{WorkingCopy, blocking, invalid, saved};
use crate::handle::{CommandDenied, Manager, OperatorCommand};

/// Without etcd, the state holds no configuration, so the history needs its own file.
const HISTORY_FILE: &str = "configuration-history";
/// How long a change waits for the previous one to be stored.
const CHANGE_LOCK_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum number of changes that a refusal lists.
const MAX_LISTED_CHANGES: usize = 30;

#[derive(Debug)]
pub(crate) struct ConfigVersions {
    pub files: Arc<WorkingCopy>,
    current: Mutex<Arc<Current>>,
    /// Held from the check of a change until it is stored, so that no other change comes in between.
    change_lock: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Current {
    /// The [`Document`] as text, which needs a fraction of the memory.
    document: String,
    history: History,
    explicit_topics: Arc<ExplicitTopics>,
    /// The configuration is stored with the state, where other managers can find it.
    is_in_etcd: bool,
}

impl Current {
    fn new(document: Document, history: History, is_in_etcd: bool) -> Self {
        let explicit_topics = Arc::new(ExplicitTopics::read(&document));
        Self { document: document.into(), history, explicit_topics, is_in_etcd }
    }

    fn document(&self) -> Result<Document, Problem> {
        Document::parse(&self.document).map_err(|error| Problem::new(ErrorKind::Internal, error))
    }
}

/// The details of an operator's request to load files.
#[derive(Clone)]
pub(crate) struct ChangeRequest {
    pub by: String,
    pub reason: Option<String>,
    pub dry_run: bool,
    /// Load the files even if they are not based on the configuration in force.
    pub force: bool,
}

impl ConfigVersions {
    /// Continues the history with the configuration that a new leader starts with.
    /// The history is the list of numbered versions. With etcd, this also adds the history to
    /// `config.source`.
    ///
    /// Also returns the configuration of the previous process, without its secrets, if the files have changed since.
    pub(crate) fn start(
        files: Arc<WorkingCopy>,
        config: &mut Config,
        state: &State,
    ) -> Result<(Self, Option<Config>), Vec<String>> {
        let stored = state.configuration.as_deref().map(Stored::parse).transpose().map_err(unreadable)?;

        // `config.source` is the text that is stored in etcd. Without etcd it is `None`, and only the files
        // have the configuration. `by` is the author of a version that may be added below. A stored
        // configuration gets a new version only if an earlier release has stored it without a history.
        let (document, by) = match (&config.source, &stored) {
            (Some(_), Some(stored)) => (stored.document.clone(), "unknown (stored by an earlier release)"),
            (Some(source), None) => (Document::parse(source).map_err(unreadable)?, "manager start"),
            (None, _) => (Proposal::of_leader(&files)?.document, "manager start"),
        };

        // Add a version if the configuration differs from the last one in the history.
        let history_file = files.state_directory.join(HISTORY_FILE);
        let Stored { document: previous, mut history } =
            stored.or_else(|| saved::read(&history_file)).unwrap_or_default();
        let is_first = history.versions().is_empty();
        let changes = if is_first { Vec::new() } else { changes(&previous.masked(), &document.masked()) };
        let old_config = if changes.is_empty() { None } else { load_previous(&previous) };
        if is_first || !changes.is_empty() {
            let host = files.host.clone();
            history.add(Version { at: now(), by: by.to_owned(), host, changes, ..Version::default() });
        }

        // With etcd, the history is added to `config.source`, which is stored there.
        config.source = config.source.as_ref().map(|source| history.add_to_source(source).into());
        let current = Current::new(document, history, config.source.is_some());
        Ok((
            Self { files, current: Mutex::new(Arc::new(current)), change_lock: Default::default() },
            old_config,
        ))
    }

    /// Writes the history file once the engine's first decisions are durable. They include those that it has taken
    /// over from the previous configuration, which only that file has.
    pub(crate) async fn save_after_start(self: Arc<Self>, manager: Manager) -> Result<(), Problem> {
        let _change_lock = self.change_lock.lock().await;
        manager.wait_for_store().await?;

        let versions = Arc::clone(&self);
        blocking(move || {
            let current = versions.current();
            versions.write_history_file(&current.document()?, &current.history);
            Ok(())
        })
        .await
    }

    fn write_history_file(&self, document: &Document, history: &History) {
        let without_secrets = Stored { document: document.masked(), history: history.clone() };
        saved::write(&self.files.state_directory.join(HISTORY_FILE), &without_secrets);
    }

    fn current(&self) -> Arc<Current> {
        Arc::clone(&self.current.lock())
    }

    pub(crate) fn history(&self) -> History {
        self.current().history.clone()
    }

    pub(crate) fn explicit_topics(&self) -> Arc<ExplicitTopics> {
        Arc::clone(&self.current().explicit_topics)
    }

    pub(crate) async fn in_force(&self) -> Result<InForce, Problem> {
        let current = self.current();
        let version = current.history.versions().last().cloned().unwrap_or_default();
        blocking(move || Ok(InForce { version, text: current.document()?.masked().to_yaml() })).await
    }

    /// With etcd, returns a line that names the files which a request has used. The operator may have edited
    /// the files of another manager.
    pub(crate) fn source_note(&self, sent: Option<&SentFiles>) -> Option<String> {
        if !self.current().is_in_etcd {
            return None;
        }

        let own = self.files.path.display().to_string();
        let (host, path) = sent.map_or((self.files.host.as_str(), own.as_str()), SentFiles::place);
        let leader = &self.files.host;
        Some(format!(
            "the leader ({leader}) used these configuration files from {host}: {path} and the ha.d \
             directory next to it"
        ))
    }

    /// Reads the files that a standby has sent, or else the leader's own.
    pub(crate) async fn read_proposal(
        &self,
        sent: Option<Arc<SentFiles>>,
        active: Config,
    ) -> Result<Proposal, Problem> {
        let files = Arc::clone(&self.files);
        blocking(move || match sent {
            Some(sent) => Proposal::of_standby(sent, &active).map_err(invalid),
            None => Proposal::of_leader(&files).map_err(invalid),
        })
        .await
    }

    pub(crate) async fn compare(&self, proposal: Proposal) -> Result<(Proposal, FilesDifference), Problem> {
        let current = self.current();
        blocking(move || compare(&current, &proposal).map(|difference| (proposal, difference))).await
    }

    /// Fails if the files are not based on the configuration in force.
    pub(crate) fn reject_if_outdated(&self, difference: &FilesDifference) -> Result<(), Problem> {
        let FilesDifference { host, version, undone, .. } = difference;
        if undone.is_empty() {
            return Ok(());
        }

        let mut errors = vec![format!(
            "cannot load the configuration files on {host}: they are not based on the configuration in \
             force (version {version}), and the following differences would undo newer changes:"
        )];
        errors.extend(undone.iter().take(MAX_LISTED_CHANGES).map(|line| format!("  {line}")));
        if undone.len() > MAX_LISTED_CHANGES {
            errors
                .push(format!("  ({} more; see `ctool ha config diff`)", undone.len() - MAX_LISTED_CHANGES));
        }
        errors.push(format!(
            "on {host}, run `ctool ha config pull` and repeat your edit, or run `ctool ha config push` to \
             load the files anyway"
        ));
        Err(Problem { kind: ErrorKind::Conflict, errors })
    }

    /// Submits the command that `build_command` makes from the proposed configuration.
    pub(crate) async fn apply(
        self: Arc<Self>,
        manager: Manager,
        proposal: Proposal,
        change: ChangeRequest,
        build_command: impl FnOnce(Box<Config>) -> Command + Send + 'static,
    ) -> Result<Result<Accepted, CommandDenied>, Problem> {
        // Run the change in a separate task, which continues if the client disconnects. Otherwise the engine
        // could accept a configuration for which no version is recorded.
        let task =
            tokio::spawn(
                async move { self.check_and_submit(&manager, proposal, change, build_command).await },
            );
        task.await.map_err(|error| Problem::new(ErrorKind::Internal, error))?
    }

    /// Submits a command together with a new configuration, one change at a time. Without `force`, rejects
    /// files that would undo newer changes. If the engine accepts the command, records the new version. The
    /// inner error is the engine's refusal. A dry run neither takes the lock nor records anything.
    async fn check_and_submit(
        self: Arc<Self>,
        manager: &Manager,
        proposal: Proposal,
        change: ChangeRequest,
        build_command: impl FnOnce(Box<Config>) -> Command,
    ) -> Result<Result<Accepted, CommandDenied>, Problem> {
        let ChangeRequest { by, reason, dry_run, force } = change;
        let _change_lock = if dry_run { None } else { Some(self.lock_for_change().await?) };

        // Compare only now, because the configuration in force may have changed during the wait.
        let (Proposal { config, document, owner: files_owner, .. }, difference) =
            self.compare(proposal).await?;
        if !force {
            self.reject_if_outdated(&difference)?;
        }

        // Files that change nothing get no new version.
        let mut history = self.history();
        let FilesDifference { host, changes, .. } = difference;
        if !changes.is_empty() {
            history.add(Version {
                at: now(),
                by: by.clone(),
                reason: reason.clone(),
                host,
                changes,
                ..Version::default()
            });
        }

        // With etcd, the history is stored in the same commit as the configuration.
        let new_history = history.clone();
        let config = blocking(move || with_history(config, &new_history)).await?;
        let is_in_etcd = config.source.is_some();
        let command = OperatorCommand { command: build_command(Box::new(config)), by, reason, dry_run };
        let decision = manager.submit(command).await?;

        if decision.is_ok() && !dry_run {
            let versions = Arc::clone(&self);
            blocking(move || {
                versions.record(Stored { document, history }, is_in_etcd, &files_owner);
                Ok(())
            })
            .await?;
        }
        Ok(decision)
    }

    async fn lock_for_change(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, Problem> {
        tokio::time::timeout(CHANGE_LOCK_TIMEOUT, self.change_lock.lock()).await.map_err(|_| {
            let why =
                "cannot change the configuration: an earlier change is not stored yet; see `ctool ha status`";
            Problem::new(ErrorKind::Conflict, why)
        })
    }

    /// Records a change that the engine has stored. Blocks on disk I/O.
    fn record(&self, Stored { document, history }: Stored, is_in_etcd: bool, owner: &Owner) {
        let version = history.number();
        self.write_history_file(&document, &history);
        *self.current.lock() = Arc::new(Current::new(document, history, is_in_etcd));
        match owner {
            // Without etcd, the files may contain passwords, so their content is not recorded. Only the
            // automatic update of the files from etcd needs that record.
            Owner::Leader(_) if !is_in_etcd => {}
            Owner::Leader(files) => self.files.record_loaded(files, version),
            Owner::Standby(sent) => _ = sent.loaded_as.set(version),
        }
    }
}

fn compare(current: &Current, proposal: &Proposal) -> Result<FilesDifference, Problem> {
    let in_force = current.document()?;
    let Proposal { origin, document, .. } = proposal;
    Ok(FilesDifference {
        version: current.history.number(),
        host: proposal.host.clone(),
        file: proposal.path.clone(),
        changes: changes(&in_force, document),
        undone: if current.is_in_etcd { undone_changes(origin, &in_force, document) } else { Vec::new() },
    })
}

/// Adds the history to the text that is stored, and checks that the next leader can parse that text.
fn with_history(mut config: Config, history: &History) -> Result<Config, Problem> {
    if let Some(source) = &mut config.source {
        *source = history.add_to_source(source).into();
        Document::parse(source).map_err(|error| {
            invalid(vec![format!("cannot store all configuration files in etcd as one document: {error}")])
        })?;
    }
    Ok(config)
}

fn unreadable(error: impl std::fmt::Display) -> Vec<String> {
    vec![format!("cannot read the stored configuration: {error}")]
}

fn now() -> i64 {
    Clock::new().now().wall.0
}

fn load_previous(document: &Document) -> Option<Config> {
    let loaded = config::load(&document.without_receivers().to_yaml(), HISTORY_FILE);
    if loaded.is_err() {
        tracing::warn!(
            "cannot load the previous configuration; if you have changed groups, check that they are still \
             stopped, unmanaged or in maintenance"
        );
    }
    Some(loaded.ok()?.config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_configuration_loads_without_its_secrets() {
        let text = "hosts: [{hostname: h, fencing: [{agent: fence_x, parameters: {password: p}}]}]\n\
                    resources: [{name: r, kind: heartbeat/ZFS, parameters: {pool: tank}}]\n\
                    resource_groups: [{root: r, home_host: h}]\n\
                    notify: [{webhook: 'https://example.org/hook'}]";
        let config = load_previous(&Document::parse(text).unwrap().masked()).unwrap();
        assert!(config.groups.contains_key("r"));
    }
}
