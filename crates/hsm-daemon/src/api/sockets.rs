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
use coordinatool_user_access::server::Listener as UserListener;

use super::rules::DaemonRules;
use super::users::Users;
use crate::api;
use crate::failover::Handle;
use crate::handle::CoreHandle;
use crate::reconcile::Reconciler;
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
    users: Option<UserListener>,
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
pub struct ApiSettings<'a> {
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
    pub fn bind(settings: &ApiSettings<'_>) -> io::Result<Self> {
        let groups = Groups {
            admin: settings.group.map(|name| group("api_group", name)).transpose()?,
            read_only: settings.read_group.map(|name| group("api_read_group", name)).transpose()?,
        };

        // Create `api` first, so that its drop removes the socket file if the metrics port cannot be bound.
        let mut api = Self { path: None, socket: None, metrics: None, remote: None, users: None, groups };
        api.bind_local(settings.place, settings.fsname)?;
        if let Some(address) = settings.metrics {
            let listener = bind_tcp(address)
                .map_err(|error| for_setting(&format!("metrics_listen {address}"), &error))?;
            api.metrics = Some(listener);
        }
        Ok(api)
    }

    fn bind_local(&mut self, place: &Place, fsname: &str) -> io::Result<()> {
        let path = match place {
            Place::Off => return Ok(()),
            Place::Path(path) => path.clone(),
            Place::Usual => usual_socket(fsname),
        };

        match bind_for_groups(&path, self.groups) {
            Ok(socket) => {
                self.socket = Some(socket);
                self.path = Some(path);
            }
            Err(error) if matches!(place, Place::Usual) => tracing::warn!(
                "cannot create the admin API socket {}: {error}; continuing without it ({})",
                path.display(),
                local_socket::advice(&error, fsname, "api_socket", "none")
            ),
            Err(error) => return Err(for_setting(&format!("api_socket {}", path.display()), &error)),
        }
        Ok(())
    }

    /// Also binds `api_listen` and `user_listen`, if they are configured.
    pub(crate) fn listen(
        &mut self,
        security: &SecuritySettings,
        credentials: &Credentials,
    ) -> io::Result<()> {
        if let (Some(address), Some(files)) = (&security.api_listen, security.certificate_files()) {
            let named = |error| io::Error::other(format!("api_listen {address}: {error}"));
            self.remote = Some((Listener::bind(address, files).map_err(named)?, credentials.clone()));
        }
        if let (Some(address), Some(files)) = (security.user_listen(), security.certificate_files()) {
            let named = |error| for_setting(&format!("user_listen {address}"), &error);
            self.users = Some(UserListener::bind(address, files).map_err(named)?);
        }
        Ok(())
    }

    /// Starts the API thread, unless no socket is bound.
    ///
    /// # Errors
    /// Fails if the thread or its runtime cannot be created.
    pub fn serve(&mut self, shell: &Rc<Shell>, parts: DaemonParts) -> io::Result<()> {
        let (core, calls) = CoreHandle::new();
        tokio::task::spawn_local(calls.run(Rc::clone(shell)));
        self.start_thread(core, parts, shell.query(|_, now| now.wall), None)
    }

    /// Returns the address of `api_listen`. Call this before the API is served.
    pub(crate) fn remote_address(&self) -> Option<std::net::SocketAddr> {
        self.remote.as_ref()?.0.address()
    }

    /// Starts the thread that serves the Unix socket, the metrics port and `api_listen`. `user_listen` gets a
    /// thread of its own. Does nothing if no socket is bound.
    ///
    /// `core` gives access to the coordinator of the current term, and `started` is the daemon's start time.
    /// The sockets move to the API thread, so a second call does nothing.
    pub(crate) fn start_thread(
        &mut self,
        core: CoreHandle,
        parts: DaemonParts,
        started: Wall,
        failover: Option<Handle>,
    ) -> io::Result<()> {
        let socket = self.socket.take();
        let metrics = self.metrics.take();
        let groups = self.groups;
        let remote = self.remote.take();
        if socket.is_none() && metrics.is_none() && remote.is_none() && self.users.is_none() {
            return Ok(());
        }

        let context = api::Context {
            core,
            failover,
            // The reconciler, which compares the daemon's requests with the MDTs' listings.
            intake: parts.intake,
            fsname: Arc::from(parts.fsname),
            store: Arc::from(parts.store),
            started: started.0,
            follow: Arc::default(),
        };
        if let Some(listener) = self.users.take() {
            listener.start(&context.fsname, Users::new(context.clone()))?;
        }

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

/// Prefixes the message of `error` with the name of the setting that caused the error.
fn for_setting(setting: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{setting}: {error}"))
}

/// Daemon state that the API handlers need.
#[derive(Debug, Clone)]
pub struct DaemonParts {
    pub fsname: String,
    /// Description of the store, or empty if there is none.
    pub store: String,
    /// Processes the MDTs' request listings for reconciliation.
    pub intake: Reconciler,
}
