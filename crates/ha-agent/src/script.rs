//! Locates resource agents and caches their metadata.

use std::collections::HashMap;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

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

/// A resource agent that has passed the checks of [`find`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Script {
    /// The path with symbolic links resolved.
    pub path: PathBuf,
    changed: Option<SystemTime>,
}

/// Finds the executable of a resource agent. Blocks on file system access.
///
/// # Errors
/// Fails if the file is outside `resource.d`, is not executable, is world-writable, or is owned by neither
/// root nor the current user.
pub fn find(root: &Path, resource: &ResourceSpec) -> Result<Script, String> {
    let built_in = || Ok(Script { path: "/proc/self/exe".into(), changed: None });
    // A task gets its parameters on standard input, so the limits on environment variables do not apply.
    if resource.kind == task::KIND {
        return built_in();
    }
    let path = ocf::script(root, resource)?;
    if resource.kind == process::KIND {
        return built_in();
    }
    let shown = path.display();
    let inside = root
        .join("resource.d")
        .canonicalize()
        .map_err(|error| format!("cannot open resource.d in the OCF root {}: {error}", root.display()))?;
    let real =
        path.canonicalize().map_err(|error| format!("cannot find the resource agent {shown}: {error}"))?;
    if !real.starts_with(&inside) {
        return Err(format!("resource agent {shown} links to a file outside {}", inside.display()));
    }
    let file =
        real.metadata().map_err(|error| format!("cannot access the resource agent {shown}: {error}"))?;
    if !file.is_file() || file.permissions().mode() & 0o111 == 0 {
        return Err(format!("resource agent {shown} is not an executable file"));
    }
    let own = rustix::process::geteuid().as_raw();
    if (file.uid() != 0 && file.uid() != own) || file.permissions().mode() & 0o002 != 0 {
        return Err(format!(
            "refusing to run the resource agent {shown}: other users can modify it; check its owner \
             and mode"
        ));
    }
    Ok(Script { path: real, changed: file.modified().ok() })
}

/// Metadata of resource agents, fetched once per file and modification time.
#[derive(Debug, Default)]
pub struct MetadataCache {
    known: std::cell::RefCell<HashMap<Script, Rc<OnceCell<Metadata>>>>,
}

impl MetadataCache {
    /// Returns the operation's timeout and, for a monitor, the interval that the metadata recommends.
    pub async fn timeout_and_interval(
        &self,
        script: &Script,
        operation: &Operation,
    ) -> (Duration, Option<Duration>) {
        let monitor = matches!(operation.action, Action::Monitor { .. });
        let given = operation.timeout_ms.filter(|ms| *ms > 0).map(Duration::from_millis);
        if let (Some(given), Action::Start | Action::Stop) = (given, operation.action) {
            return (given, None);
        }
        let metadata = self.metadata(script, operation).await;
        let fallback =
            if operation.resource.kind == "lustre/Lustre" { LUSTRE_TIMEOUT } else { DEFAULT_TIMEOUT };
        let advised = || metadata.timeout(ocf::argument(operation.action));
        (given.or_else(advised).unwrap_or(fallback), metadata.interval().filter(|_| monitor))
    }

    /// For a probe, returns the parameters that the metadata marks as unique. [`Self::timeout_and_interval`]
    /// has already cached the metadata.
    pub async fn unique(&self, script: &Script, operation: &Operation) -> Vec<String> {
        if operation.action != Action::Probe {
            return Vec::new();
        }
        self.metadata(script, operation).await.unique().to_vec()
    }

    async fn metadata(&self, script: &Script, operation: &Operation) -> Metadata {
        if [process::KIND, task::KIND].contains(&operation.resource.kind.as_str()) {
            return Metadata::default();
        }
        let cell = Rc::clone(self.known.borrow_mut().entry(script.clone()).or_default());
        let metadata = cell.get_or_init(|| async {
            let metadata = fetch_metadata(script, operation).await;
            metadata
                .inspect_err(|error| {
                    tracing::warn!(
                        "cannot read the metadata of the resource agent {}: {error}",
                        script.path.display()
                    )
                })
                .unwrap_or_default()
        });
        metadata.await.clone()
    }
}

async fn fetch_metadata(script: &Script, operation: &Operation) -> Result<Metadata, String> {
    let mut command = program::command(&script.path);
    command.arg("meta-data").env_clear().envs(environment()).current_dir("/").process_group(0);
    if let Some(root) = script.path.ancestors().nth(3) {
        command.env("OCF_ROOT", root);
    }
    command.env("OCF_RA_VERSION_MAJOR", "1").env("OCF_RA_VERSION_MINOR", "1");
    command.env("OCF_RESOURCE_INSTANCE", operation.resource.id.as_str());
    command.stderr(std::process::Stdio::null());
    let run = program::run(&mut command, b"", Keep::First(MAX_METADATA), METADATA_TIMEOUT).await;
    let run = run.map_err(|error| error.to_string())?;
    if !run.status.success() {
        return Err(run.status.to_string());
    }
    Metadata::parse(&run.output.text())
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
        assert!(find(&root, &spec("test/good")).is_ok());
        assert_eq!(find(&root, &spec("test/same")), find(&root, &spec("test/good")));
        for (name, error) in [
            ("text", "is not an executable file"),
            ("open", "other users"),
            ("link", "links to a file outside"),
            ("none", "No such file"),
        ] {
            let found = find(&root, &spec(&format!("test/{name}")));
            assert!(found.as_ref().is_err_and(|why| why.contains(error)), "{name}: {found:?}");
        }
    }
}
