//! `coordinatool`: the HSM daemon and the HA manager.

use std::process::ExitCode;

use coordinatool::server;

fn main() -> ExitCode {
    #[cfg(feature = "daemon")]
    if let Some(code) = coordinatool_ha_manager::fence_agent::exec_ipmitool_if_called_as_wrapper() {
        return code;
    }
    server::main()
}
