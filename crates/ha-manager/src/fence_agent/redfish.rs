//! Queries a Redfish BMC for the UUID of its machine.
//!
//! The query finds the machine as `fence_redfish` does (`find_systems_resource`, fence-agents 4.12), so that
//! it identifies the machine that the fence agent would switch. It runs `curl`, which trusts the same
//! certificates as the fence agent.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::process_tree::{self, Program};
use serde_json::Value;

use super::failure;
use super::input::DeviceParameters;

pub(super) const AGENT: &str = "fence_redfish";

/// The description of a machine can have tens of kilobytes of vendor data.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Returns [`DeviceAnswer::Unsupported`] if `curl` is not installed, if a script supplies the password, or if
/// the BMC has no UUID.
pub(super) async fn identify(
    path: &AgentPath,
    parameters: &DeviceParameters,
    timeout: Duration,
) -> DeviceAnswer {
    let (Ok(curl), Some(origin)) = (path.find("curl"), origin(parameters)) else {
        return DeviceAnswer::Unsupported;
    };
    if parameters.has_any(&["password_script", "passwd_script"]) {
        return DeviceAnswer::Unsupported;
    }

    let bmc = Bmc { curl, origin, parameters, began: Instant::now(), timeout };
    bmc.uuid().await.map_or_else(|answer| answer, DeviceAnswer::Uuid)
}

/// Returns the start of the BMC's URLs. The parameter `ip` may include the port.
fn origin(parameters: &DeviceParameters) -> Option<String> {
    let address = parameters.value(&["ip", "ipaddr"])?;
    let port = parameters.value(&["ipport"]).unwrap_or("443");
    let has_port = address.matches(':').count() == 1;
    Some(if has_port { format!("https://{address}") } else { format!("https://{address}:{port}") })
}

struct Bmc<'a> {
    curl: PathBuf,
    origin: String,
    parameters: &'a DeviceParameters,
    began: Instant,
    /// The time for all requests together.
    timeout: Duration,
}

impl Bmc<'_> {
    /// Returns the UUID, or else the answer that replaces it.
    async fn uuid(&self) -> Result<String, DeviceAnswer> {
        let system = match self.parameters.value(&["systems_uri"]) {
            Some(configured) => configured.to_owned(),
            None => self.find_system().await?,
        };
        let uuid = self.get(&system).await?["UUID"].as_str().map(str::to_ascii_lowercase);
        uuid.ok_or(DeviceAnswer::Unsupported)
    }

    async fn find_system(&self) -> Result<String, DeviceAnswer> {
        let root = self.get(self.parameters.value(&["redfish_uri"]).unwrap_or("/redfish/v1")).await?;
        let systems = self.get(link(&root["Systems"])?).await?;

        // Of several machines, the fence agent switches the last one.
        let last = systems["Members"].as_array().and_then(|members| members.last());
        Ok(link(last.unwrap_or(&Value::Null))?.to_owned())
    }

    async fn get(&self, path: &str) -> Result<Value, DeviceAnswer> {
        // Any other text after the origin could name another server, which would then get the password.
        if !path.starts_with('/') {
            return Err(DeviceAnswer::Unsupported);
        }

        // The options are on standard input, because every user can read a command line.
        let arguments = ["--disable", "--config", "-"].map(OsString::from);
        let program = Program {
            path: &self.curl,
            arguments: &arguments,
            environment: &[],
            input: self.options_for(path).into_bytes(),
            max_output_bytes: MAX_RESPONSE_BYTES,
            changes_state: false,
        };

        match process_tree::run(program, self.timeout.saturating_sub(self.began.elapsed())).await {
            Ok(run) if run.status.success() => {
                serde_json::from_str(&run.output.text()).map_err(|_| DeviceAnswer::Unsupported)
            }
            Ok(run) => Err(DeviceAnswer::Failed(failure(&run, self.parameters))),
            Err(error) => Err(DeviceAnswer::Failed(error.to_string())),
        }
    }

    /// Returns a configuration file for curl. It follows redirections only to HTTPS, and curl passes the password
    /// to no other host.
    fn options_for(&self, path: &str) -> String {
        let user = self.parameters.value(&["username", "login"]).unwrap_or_default();
        let password = self.parameters.value(&["password", "passwd"]).unwrap_or_default();
        let mut options = format!(
            "url = {}\nuser = {}\nheader = \"Accept: application/json\"\nheader = \"OData-Version: 4.0\"\n\
             silent\nshow-error\nfail\ngloboff\nlocation\nproto-redir = \"=https\"\n",
            quoted(&format!("{}{path}", self.origin)),
            quoted(&format!("{user}:{password}"))
        );

        let insecure = self.parameters.value(&["ssl_insecure"]).map(str::to_ascii_lowercase);
        if matches!(insecure.as_deref(), Some("1" | "yes" | "on" | "true")) {
            options.push_str("insecure\n");
        }
        options
    }
}

fn link(reference: &Value) -> Result<&str, DeviceAnswer> {
    reference["@odata.id"].as_str().ok_or(DeviceAnswer::Unsupported)
}

/// Quotes a value for curl's configuration file.
fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
    format!("\"{escaped}\"")
}
