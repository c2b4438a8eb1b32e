//! The HTTP API beside the loop: requests are read and answered on a thread of their own; what they want of the
//! coordinator is done in the loop, one small piece after another.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use coordinatool_http::caller::Groups;
use coordinatool_http::local_socket;
use coordinatool_http::local_socket::{Place, group, usual_socket};
use coordinatool_http::remote::Listener;
use coordinatool_http::serve::bind_tcp;
use tokio::net::UnixListener;

use super::rules::DaemonRules;
use crate::api;
use crate::handle::Loop;
use crate::reconcile::Intake;
use crate::security::Credentials;
use crate::security::settings::SecuritySettings;
use crate::shell::Shell;

/// The sockets, from before movers are listened to. The unix socket is removed at the end.
#[derive(Debug)]
pub struct Api {
    path: Option<PathBuf>,
    socket: Option<std::os::unix::net::UnixListener>,
    metrics: Option<std::net::TcpListener>,
    remote: Option<(Listener, Credentials)>,
    groups: Groups,
}

impl Drop for Api {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Where the API is to be, and for whom.
#[derive(Debug, Clone)]
pub struct Wanted<'a> {
    /// Where it is.
    pub place: &'a Place,
    /// Who may use it besides the owner.
    pub group: Option<&'a str>,
    /// Who may look.
    pub read_group: Option<&'a str>,
    /// Where metrics are given over TCP.
    pub metrics: Option<&'a str>,
    /// Name of the file system.
    pub fsname: &'a str,
}

impl Api {
    /// Binds the sockets: whoever connects from now on is answered after [`Api::serve`].
    ///
    /// # Errors
    /// When a place that was told cannot be used. The usual one is done without.
    pub fn bind(wanted: &Wanted<'_>) -> io::Result<Self> {
        let named = |what: &str, error: io::Error| io::Error::new(error.kind(), format!("{what}: {error}"));
        let find = |key, name: Option<&str>| name.map(|name| group(key, name)).transpose();
        let groups = Groups {
            admin: find("api_group", wanted.group)?,
            read_only: find("api_read_group", wanted.read_group)?,
        };
        let mut api = Self { path: None, socket: None, metrics: None, remote: None, groups };
        match wanted.place {
            Place::Off => {}
            Place::Path(path) => {
                let error = |error| named(&format!("api_socket {}", path.display()), error);
                api.socket = Some(open(path, groups).map_err(error)?);
                api.path = Some(path.clone());
            }
            Place::Usual => {
                let path = usual_socket(wanted.fsname);
                match open(&path, groups) {
                    Ok(socket) => (api.socket, api.path) = (Some(socket), Some(path)),
                    Err(error) => tracing::warn!(
                        "no API for the administrator at {}: {error} ({})",
                        path.display(),
                        local_socket::advice(&error, wanted.fsname, "api_socket", "none")
                    ),
                }
            }
        }
        let bind =
            |address| bind_tcp(address).map_err(|error| named(&format!("metrics_listen {address}"), error));
        api.metrics = wanted.metrics.map(bind).transpose()?;
        Ok(api)
    }

    /// Binds `api_listen` as well, if that is set.
    pub(crate) fn listen(
        &mut self,
        security: &SecuritySettings,
        credentials: &Credentials,
    ) -> io::Result<()> {
        if let (Some(address), Some(files)) = (&security.api_listen, security.certificate_files()) {
            let named = |error| io::Error::other(format!("api_listen {address}: {error}"));
            self.remote = Some((Listener::bind(address, files).map_err(named)?, credentials.clone()));
        }
        Ok(())
    }

    /// Begins to serve.
    ///
    /// # Errors
    /// When there can be no thread.
    pub fn serve(&mut self, shell: &Rc<Shell>, parts: Parts) -> io::Result<()> {
        let socket = self.socket.take();
        let metrics = self.metrics.take();
        let groups = self.groups;
        let remote = self.remote.take();
        if socket.is_none() && metrics.is_none() && remote.is_none() {
            return Ok(());
        }
        let context = api::Context {
            core: Loop::start(Rc::clone(shell)),
            intake: parts.intake,
            fsname: Arc::from(parts.fsname),
            store: Arc::from(parts.store),
            started: shell.look(|_, now| now.wall.0),
            follow: Arc::default(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("api".to_owned()).spawn(move || {
            let local = tokio::task::LocalSet::new();
            if let Some((listener, credentials)) = remote {
                let rules = DaemonRules { credentials, fsname: context.fsname.clone() };
                local.spawn_local(listener.serve(api::router(context.clone()), rules));
            }
            local.spawn_local(api::run(socket, metrics, groups, context));
            runtime.block_on(local);
        })?;
        if let Some(path) = &self.path {
            tracing::info!("the API is at {}", path.display());
        }
        Ok(())
    }
}

/// What the API needs to know.
#[derive(Debug, Clone)]
pub struct Parts {
    /// Name of the file system.
    pub fsname: String,
    /// What keeps the requests; empty for nothing.
    pub store: String,
    /// Takes listings of the MDTs.
    pub intake: Intake,
}

/// Bound here, so that it is there when the daemon says that it is ready; served by another runtime.
fn open(path: &Path, groups: Groups) -> io::Result<std::os::unix::net::UnixListener> {
    let socket = local_socket::bind(path, groups.admin).and_then(UnixListener::into_std)?;
    if groups.read_only.is_some() {
        // A socket has one group only: everybody may connect, and who is in none of them is refused.
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666))?;
    }
    Ok(socket)
}
