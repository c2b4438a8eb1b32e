//! `coordinatool`: the HSM daemon and the HA manager.

use std::process::ExitCode;

use coordinatool::server;

fn main() -> ExitCode {
    #[cfg(feature = "daemon")]
    if let Some(code) = server::ha::fence_agent::stand_in_for_ipmitool() {
        return code;
    }
    server::main()
}
