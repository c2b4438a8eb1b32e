//! Binds the API's sockets and starts the API thread. Handlers access the coordinator in short steps in the
//! main loop.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use coordinatool_base::time::Wall;
use coordinatool_http::caller::Groups;
use coordinatool_http::local_socket;
use coordinatool_http::local_socket::{Place, bind_for_groups, group, usual_socket};
use coordinatool_http::remote::Listener;
use coordinatool_http::serve::bind_tcp;

use super::rules::DaemonRules;
use crate::api;
use crate::failover::Handle;
use crate::handle::Loop;
use crate::reconcile::Intake;
use crate::security::Credentials;
use crate::security::settings::SecuritySettings;
use crate::shell::Shell;

/// The API's listening sockets, which are bound before the mover ports. The Unix socket is removed on drop.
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

/// The API's addresses and access groups.
#[derive(Debug, Clone)]
pub struct Wanted<'a> {
    /// Location of the Unix socket.
    pub place: &'a Place,
    /// Group that has full access, in addition to the socket's owner.
    pub group: Option<&'a str>,
    /// Group that has read-only access.
    pub read_group: Option<&'a str>,
    /// TCP address on which to serve metrics.
    pub metrics: Option<&'a str>,
    pub fsname: &'a str,
}

impl Api {
    /// Binds the sockets. Clients can connect immediately, and are served after [`Api::serve`].
    ///
    /// # Errors
    /// Fails if an explicitly configured address cannot be used. A failure at the default path only logs a
    /// warning.
    pub fn bind(wanted: &Wanted<'_>) -> io::Result<Self> {
        let named =
            |setting: &str, error: io::Error| io::Error::new(error.kind(), format!("{setting}: {error}"));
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
                api.socket = Some(bind_for_groups(path, groups).map_err(error)?);
                api.path = Some(path.clone());
            }
            Place::Usual => {
                let path = usual_socket(wanted.fsname);
                match bind_for_groups(&path, groups) {
                    Ok(socket) => (api.socket, api.path) = (Some(socket), Some(path)),
                    Err(error) => tracing::warn!(
                        "cannot create the admin API socket {}: {error}; continuing without it ({})",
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

    /// Also binds `api_listen`, if it is configured.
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

    /// Starts the API thread, unless no socket is bound.
    ///
    /// # Errors
    /// Fails if the thread or its runtime cannot be created.
    pub fn serve(&mut self, shell: &Rc<Shell>, parts: Parts) -> io::Result<()> {
        let (core, calls) = Loop::new();
        tokio::task::spawn_local(calls.run(Rc::clone(shell)));
        self.serve_through(core, parts, shell.look(|_, now| now.wall), None)
    }

    /// Returns the address of `api_listen`. Call this before the API is served.
    pub(crate) fn remote_address(&self) -> Option<std::net::SocketAddr> {
        self.remote.as_ref()?.0.address()
    }

    /// Like [`Api::serve`], for a daemon whose coordinator is replaced in each term.
    pub(crate) fn serve_through(
        &mut self,
        core: Loop,
        parts: Parts,
        started: Wall,
        failover: Option<Handle>,
    ) -> io::Result<()> {
        let socket = self.socket.take();
        let metrics = self.metrics.take();
        let groups = self.groups;
        let remote = self.remote.take();
        if socket.is_none() && metrics.is_none() && remote.is_none() {
            return Ok(());
        }
        let context = api::Context {
            core,
            failover,
            intake: parts.intake,
            fsname: Arc::from(parts.fsname),
            store: Arc::from(parts.store),
            started: started.0,
            follow: Arc::default(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .on_thread_start(coordinatool_system::threads::use_process_name)
            .build()?;
        coordinatool_system::threads::spawn("api", move || {
            let local = tokio::task::LocalSet::new();
            if let Some((listener, credentials)) = remote {
                let rules = DaemonRules { credentials, fsname: context.fsname.clone() };
                local.spawn_local(listener.serve(api::router(context.clone()), rules));
            }
            local.spawn_local(api::run(socket, metrics, groups, context));
            runtime.block_on(local);
        })?;
        if let Some(path) = &self.path {
            tracing::info!("the API is listening on {}", path.display());
        }
        Ok(())
    }
}

/// Daemon state that the API handlers need.
#[derive(Debug, Clone)]
pub struct Parts {
    pub fsname: String,
    /// Description of the store, or empty if there is none.
    pub store: String,
    /// Processes the MDTs' request listings for reconciliation.
    pub intake: Intake,
}
