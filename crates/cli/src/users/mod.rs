//! Sends the commands of an ordinary user to the services that `user_service` names in the configuration.

pub(crate) mod hsm;
pub(crate) mod policy;
mod service_line;

use std::path::{Path, PathBuf};

use coordinatool_cli_common::search_arguments::relative_to;
use coordinatool_cli_common::text::shown;
use coordinatool_lustre::mount::mounted_name;
use coordinatool_user_access::client::{self, Address};
use coordinatool_user_access::protocol::Service;

pub use self::service_line::ServiceLine;
use crate::hsm::which_daemon::client_options;
use crate::options::common::LocalDaemon;
use crate::outcome::CommandError;
use crate::settings::{HostEnvironment, user_services, values};

const DEFAULT_AUTHORITY: &str = "/etc/coordinatool/tls/ca.crt";

const HOW_TO_ENABLE: &str = "ordinary users can run this command if an administrator sets `user_service` \
     in coordinatool.conf, and makes that file readable for all users";

/// The service of one mounted file system.
#[derive(Debug, PartialEq, Eq)]
struct MountedService {
    mount: PathBuf,
    address: Address,
}

/// The services of one kind. The list is not empty.
#[derive(Debug)]
pub(crate) struct Services(Vec<MountedService>);

impl Services {
    /// Returns `None` if the configuration lists no such service.
    fn load(service: Service, local_daemon: &LocalDaemon) -> Result<Option<Self>, CommandError> {
        let options = client_options(local_daemon)?;
        let authority = std::env::var_os("COORDINATOOL_TLS_CA").map(PathBuf::from);
        let authority =
            authority.or_else(|| values(&options, &HostEnvironment, "tls_ca").pop().map(PathBuf::from));
        let authority = authority.unwrap_or_else(|| DEFAULT_AUTHORITY.into());

        let mut services = Vec::new();
        for text in user_services(&options, &HostEnvironment) {
            let line = ServiceLine::parse(&text).ok_or_else(|| {
                CommandError::Failed(format!(
                    "`user_service {text}` in coordinatool.conf is invalid; it needs a mount point, `hsm` or \
                     `policy`, and HOST[:PORT]"
                ))
            })?;
            if line.service == service {
                let fsname = mounted_name(&line.mount);
                let address = Address { service, hosts: line.hosts, authority: authority.clone(), fsname };
                services.push(MountedService { mount: line.mount, address });
            }
        }
        Ok(if services.is_empty() { None } else { Some(Self(services)) })
    }

    /// Returns the service for `path`, which need not exist, and the path relative to its mount point.
    fn of_path(&self, path: &Path) -> Option<(&MountedService, Vec<u8>)> {
        // Ignore errors, so that a file system that is not mounted does not break commands on other file
        // systems.
        self.0.iter().find_map(|service| Some((service, relative_to(&service.mount, path).ok()??)))
    }

    /// Returns the error text for a path for which [`Self::of_path`] has failed. The caller puts the path
    /// before this text.
    fn not_served(&self) -> String {
        let mounts: Vec<String> = self.0.iter().map(|service| shown(&service.mount)).collect();
        format!("is not below {}; ordinary users can run this command only there", mounts.join(" or "))
    }
}

fn is_root() -> bool {
    nix::unistd::geteuid().is_root()
}

fn cannot_use(service: Service, error: &client::Error) -> CommandError {
    CommandError::Failed(format!("cannot use the {service}: {error}"))
}
