//! Locates resource agents and caches their metadata.

use std::collections::HashMap;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use coordinatool_base::error::Result;
use coordinatool_ha_model::jobs::task;
use coordinatool_ha_model::ocf::environment as ocf;
use coordinatool_ha_model::ocf::metadata::{MAX_METADATA, Metadata};
use coordinatool_ha_model::process;
use coordinatool_ha_model::protocol::{Action, Operation, ResourceSpec};
use coordinatool_system::program;
use coordinatool_system::program::Keep;
use tokio::sync::OnceCell;

use super::runner::environment;

/// Timeout of the `meta-data` action. Resource agents recommend this value themselves.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of an operation if neither the configuration nor the metadata has one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Mounting a target waits for recovery. `lustre/conf/resource/Lustre` recommends this value too.
const LUSTRE_TIMEOUT: Duration = Duration::from_secs(300);
const ANY_EXECUTE_BIT: u32 = 0o111;
const WORLD_WRITABLE_BIT: u32 = 0o002;

/// A resource agent that has passed the checks of [`find`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ResourceAgent {
    /// The path with symbolic links resolved.
    pub path: PathBuf,
    modified: Option<SystemTime>,
}

/// The reason why a resource agent cannot be run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FindError {
    /// The resource's kind or one of its parameters is invalid.
    #[error(transparent)]
    InvalidResource(#[from] ocf::InvalidResource),
    #[error("cannot open resource.d in the OCF root {}: {source}", root.display())]
    NoDirectory { root: PathBuf, source: io::Error },
    #[error("cannot find the resource agent {}: {source}", path.display())]
    NotFound { path: PathBuf, source: io::Error },
    #[error("resource agent {} links to a file outside {}", path.display(), directory.display())]
    OutsideDirectory { path: PathBuf, directory: PathBuf },
    #[error("cannot access the resource agent {}: {source}", path.display())]
    Inaccessible { path: PathBuf, source: io::Error },
    #[error("resource agent {} is not an executable file", path.display())]
    NotExecutable { path: PathBuf },
    #[error(
        "refusing to run the resource agent {}: other users can modify it; check its owner and mode",
        path.display()
    )]
    WritableByOthers { path: PathBuf },
}

impl ResourceAgent {
    /// This program, which is the resource agent of tasks and processes.
    fn built_in() -> Self {
        Self { path: "/proc/self/exe".into(), modified: None }
    }
}

/// Finds the executable of a resource agent. Blocks on file system access.
///
/// # Errors
/// Fails if the file is outside `resource.d`, is not executable, is world-writable, or is owned by neither
/// root nor the current user.
pub(crate) fn find(root: &Path, resource: &ResourceSpec) -> Result<ResourceAgent, FindError> {
    // This program is the resource agent of tasks (job steps and queries) and of a group's processes. A task
    // gets its parameters on standard input, so it is exempt from the limits on environment variables, which
    // `resource_agent_path` checks.
    if resource.kind == task::KIND {
        return Ok(ResourceAgent::built_in());
    }
    let path = ocf::resource_agent_path(root, resource)?;
    if resource.kind == process::KIND {
        return Ok(ResourceAgent::built_in());
    }

    // The file is run as root, so a symbolic link must not lead to an arbitrary program.
    let directory = root
        .join("resource.d")
        .canonicalize()
        .map_err(|source| FindError::NoDirectory { root: root.to_owned(), source })?;
    let resolved =
        path.canonicalize().map_err(|source| FindError::NotFound { path: path.clone(), source })?;
    if !resolved.starts_with(&directory) {
        return Err(FindError::OutsideDirectory { path, directory });
    }

    let file =
        resolved.metadata().map_err(|source| FindError::Inaccessible { path: path.clone(), source })?;
    let mode = file.permissions().mode();
    if !file.is_file() || mode & ANY_EXECUTE_BIT == 0 {
        return Err(FindError::NotExecutable { path });
    }

    // A user who can change the file could run commands as root.
    let has_trusted_owner = file.uid() == 0 || file.uid() == rustix::process::geteuid().as_raw();
    if !has_trusted_owner || mode & WORLD_WRITABLE_BIT != 0 {
        return Err(FindError::WritableByOthers { path });
    }
    Ok(ResourceAgent { path: resolved, modified: file.modified().ok() })
}

/// Reports why a built-in resource agent has failed, in the format of the OCF RA API.
pub(crate) fn print_exit_reason(reason: &str) {
    // Ignore write errors: the pipe is closed if the agent has restarted.
    let _ = io::stderr().write_all(format!("ocf-exit-reason:{}\n", reason.replace('\n', " ")).as_bytes());
}

/// Metadata of resource agents, fetched once per file and modification time.
#[derive(Debug, Default)]
pub(crate) struct MetadataCache {
    by_agent: std::cell::RefCell<HashMap<ResourceAgent, Rc<OnceCell<Metadata>>>>,
}

impl MetadataCache {
    /// Returns the operation's timeout and, for a monitor, the interval that the metadata recommends.
    pub(crate) async fn timeout_and_interval(
        &self,
        agent: &ResourceAgent,
        operation: &Operation,
    ) -> (Duration, Option<Duration>) {
        let configured = operation.timeout_ms.filter(|ms| *ms > 0).map(Duration::from_millis);
        if let (Some(configured), Action::Start | Action::Stop) = (configured, operation.action) {
            return (configured, None);
        }

        let metadata = self.metadata(agent, operation).await;
        let default =
            if operation.resource.kind == "lustre/Lustre" { LUSTRE_TIMEOUT } else { DEFAULT_TIMEOUT };
        let timeout = configured.or(metadata.timeout(ocf::argument(operation.action))).unwrap_or(default);

        let is_monitor = matches!(operation.action, Action::Monitor { .. });
        (timeout, if is_monitor { metadata.interval() } else { None })
    }

    /// For a probe, returns the parameters that the metadata marks as unique. [`Self::timeout_and_interval`]
    /// has already cached the metadata.
    pub(crate) async fn unique_parameters(
        &self,
        agent: &ResourceAgent,
        operation: &Operation,
    ) -> Vec<String> {
        if operation.action != Action::Probe {
            return Vec::new();
        }
        self.metadata(agent, operation).await.unique().to_vec()
    }

    async fn metadata(&self, agent: &ResourceAgent, operation: &Operation) -> Metadata {
        if [process::KIND, task::KIND].contains(&operation.resource.kind.as_str()) {
            return Metadata::default();
        }

        let cell = Rc::clone(self.by_agent.borrow_mut().entry(agent.clone()).or_default());
        let metadata = cell.get_or_init(|| async {
            fetch_metadata(agent, operation).await.unwrap_or_else(|error| {
                let path = agent.path.display();
                tracing::warn!("cannot read the metadata of the resource agent {path}: {error}");
                Metadata::default()
            })
        });
        metadata.await.clone()
    }
}

async fn fetch_metadata(agent: &ResourceAgent, operation: &Operation) -> Result<Metadata> {
    let mut command = program::command(&agent.path);
    command.arg("meta-data").env_clear().envs(environment()).current_dir("/").process_group(0);
    if let Some(root) = agent.path.ancestors().nth(3) {
        command.env("OCF_ROOT", root);
    }
    command.env("OCF_RA_VERSION_MAJOR", "1").env("OCF_RA_VERSION_MINOR", "1");
    command.env("OCF_RESOURCE_INSTANCE", operation.resource.id.as_str());
    command.stderr(std::process::Stdio::null());

    let run = program::run(&mut command, b"", Keep::First(MAX_METADATA), METADATA_TIMEOUT).await?;
    if !run.status.success() {
        return Err(run.status.to_string().into());
    }
    Ok(Metadata::from_xml(&run.output.text())?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn spec(kind: &str) -> ResourceSpec {
        ResourceSpec { id: "r".into(), kind: kind.to_owned(), parameters: Default::default() }
    }

    #[test]
    fn only_safe_programs_inside_the_root_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("ocf");
        let agents = root.join("resource.d/test");
        fs::create_dir_all(&agents).unwrap();
        let file = |name: &str, mode| {
            fs::write(agents.join(name), "#!/bin/sh\n").unwrap();
            fs::set_permissions(agents.join(name), fs::Permissions::from_mode(mode)).unwrap();
        };
        file("good", 0o755);
        file("text", 0o644);
        file("open", 0o757);
        fs::write(directory.path().join("outside"), "#!/bin/sh\n").unwrap();
        fs::set_permissions(directory.path().join("outside"), fs::Permissions::from_mode(0o755)).unwrap();
        std::os::unix::fs::symlink("../../../outside", agents.join("link")).unwrap();
        std::os::unix::fs::symlink("good", agents.join("same")).unwrap();

        let found = |name: &str| find(&root, &spec(&format!("test/{name}")));
        assert_eq!(found("same").unwrap(), found("good").unwrap());
        assert!(matches!(found("text"), Err(FindError::NotExecutable { .. })));
        assert!(matches!(found("open"), Err(FindError::WritableByOthers { .. })));
        assert!(matches!(found("link"), Err(FindError::OutsideDirectory { .. })));
        assert!(matches!(found("none"), Err(FindError::NotFound { .. })));
    }
}
