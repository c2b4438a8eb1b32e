//! Builds the environment of a resource agent (OCF RA API 1.1, with Pacemaker's additions).

use std::path::{Path, PathBuf};

use coordinatool_ha_api::ids::HostId;

use crate::protocol::{Action, Operation, ResourceSpec};

pub(crate) const MAX_PARAMETERS: usize = 256;
const MAX_VALUE_BYTES: usize = 64 * 1024;

/// Returns the command-line argument for an action.
pub fn argument(action: Action) -> &'static str {
    match action {
        Action::Start => "start",
        Action::Stop => "stop",
        Action::Probe | Action::Monitor { .. } => "monitor",
        Action::Query => "query",
        Action::Change => "change",
    }
}

/// Returns whether `part` is valid as the provider or the type of a resource kind.
pub(crate) fn is_file_name(part: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    !part.is_empty() && !part.starts_with('.') && part.bytes().all(fits)
}

/// Returns whether `name` is valid as part of an environment variable's name.
pub(crate) fn is_parameter(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Returns whether `value` can be passed in an environment variable.
pub(crate) fn is_value(value: &str) -> bool {
    value.len() <= MAX_VALUE_BYTES && !value.contains('\0')
}

/// The reason why a resource cannot be passed to a resource agent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidResource {
    #[error("{0:?} is not a valid resource agent name: expected provider/type")]
    Kind(String),
    #[error("the resource has too many parameters ({0})")]
    TooManyParameters(usize),
    #[error("invalid parameter name {0:?}")]
    ParameterName(String),
    #[error("the value of parameter {0} is too long or contains a null byte")]
    ParameterValue(String),
}

/// Returns the path of a resource agent under `resource.d` of the OCF root.
///
/// # Errors
/// Fails if the kind is not `provider/type`, or if a parameter cannot be passed in the environment.
pub fn resource_agent_path(root: &Path, resource: &ResourceSpec) -> Result<PathBuf, InvalidResource> {
    // The provider and the name become path components, so neither may lead out of `resource.d`.
    let (provider, name) = match resource.kind.split_once('/') {
        Some((provider, name)) if is_file_name(provider) && is_file_name(name) => (provider, name),
        _ => return Err(InvalidResource::Kind(resource.kind.clone())),
    };

    if resource.parameters.len() > MAX_PARAMETERS {
        return Err(InvalidResource::TooManyParameters(resource.parameters.len()));
    }
    for (name, value) in &resource.parameters {
        if !is_parameter(name) {
            return Err(InvalidResource::ParameterName(name.clone()));
        }
        if !is_value(value) {
            return Err(InvalidResource::ParameterValue(name.clone()));
        }
    }
    Ok(root.join("resource.d").join(provider).join(name))
}

/// Like [`resource_agent_path`], but with the error as text. This function is part of the stable Rust API.
pub fn script(root: &Path, resource: &ResourceSpec) -> Result<PathBuf, String> {
    resource_agent_path(root, resource).map_err(|error| error.to_string())
}

/// Returns the OCF environment variables of an operation. They do not include `PATH` and other general
/// variables.
pub fn variables(
    root: &Path,
    host: &HostId,
    operation: &Operation,
    timeout_ms: u64,
) -> Vec<(String, String)> {
    let resource = &operation.resource;
    let (provider, kind) = resource.kind.split_once('/').unwrap_or(("", &resource.kind));
    // Resource agents recognize a probe as a monitor whose interval is 0.
    let (depth, interval_ms) = match operation.action {
        Action::Monitor { depth, interval_ms } => (depth, interval_ms),
        _ => (0, 0),
    };

    let mut variables: Vec<(String, String)> = vec![
        ("OCF_ROOT".into(), root.display().to_string()),
        ("OCF_RA_VERSION_MAJOR".into(), "1".into()),
        ("OCF_RA_VERSION_MINOR".into(), "1".into()),
        ("OCF_RESOURCE_INSTANCE".into(), resource.id.to_string()),
        ("OCF_RESOURCE_TYPE".into(), kind.into()),
        ("OCF_RESOURCE_PROVIDER".into(), provider.into()),
        ("OCF_EXIT_REASON_PREFIX".into(), "ocf-exit-reason:".into()),
        // The following variables are not in the OCF standard, but resource agents that were written for
        // Pacemaker expect them.
        ("OCF_RESKEY_CRM_meta_timeout".into(), timeout_ms.to_string()),
        ("OCF_RESKEY_CRM_meta_interval".into(), interval_ms.to_string()),
        ("OCF_RESKEY_CRM_meta_on_node".into(), host.to_string()),
        ("OCF_RESKEY_CRM_meta_name".into(), argument(operation.action).into()),
        ("OCF_RESKEY_crm_feature_set".into(), "3.15.1".into()),
    ];

    // `OCF_CHECK_LEVEL` has no prefix. A parameter of that name overrides the monitor's depth.
    let mut check_level = depth.to_string();
    for (name, value) in &resource.parameters {
        if name == "OCF_CHECK_LEVEL" {
            check_level.clone_from(value);
        } else {
            variables.push((format!("OCF_RESKEY_{name}"), value.clone()));
        }
    }
    if matches!(operation.action, Action::Monitor { .. }) {
        variables.push(("OCF_CHECK_LEVEL".into(), check_level));
    }
    variables
}

/// Builds a one-line failure reason of bounded length from a resource agent's standard error. It contains the
/// last `ocf-exit-reason:` line, followed by the last lines of output, which often have details from the
/// programs that the agent ran.
pub fn exit_reason(standard_error: &str) -> String {
    const MAX_REASON_CHARS: usize = 500;
    const MAX_LINES: usize = 5;
    const PREFIX: &str = "ocf-exit-reason:";

    let lines: Vec<&str> = standard_error.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let reason = lines.iter().rev().find_map(|line| line.strip_prefix(PREFIX));

    let mut parts: Vec<&str> = reason.into_iter().collect();
    for line in lines.get(lines.len().saturating_sub(MAX_LINES)..).unwrap_or_default() {
        let line = line.strip_prefix(PREFIX).unwrap_or(line);
        if !parts.contains(&line) {
            parts.push(line);
        }
    }
    parts.join(" | ").chars().filter(|c| !c.is_control()).take(MAX_REASON_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(kind: &str) -> ResourceSpec {
        ResourceSpec { id: "r".into(), kind: kind.to_owned(), parameters: Default::default() }
    }

    #[test]
    fn paths_outside_the_ocf_root_are_rejected() {
        let root = Path::new("/usr/lib/ocf");
        assert_eq!(
            resource_agent_path(root, &spec("lustre/Lustre")),
            Ok("/usr/lib/ocf/resource.d/lustre/Lustre".into())
        );
        for kind in [
            "",
            "x",
            "../../bin/touch",
            "a/../b",
            "a/..",
            "/a",
            "a/",
            "a/b/c",
            "a/.b",
            "a/b c",
            "a\0/b",
            ".ocf/x",
        ] {
            assert!(resource_agent_path(root, &spec(kind)).is_err(), "{kind:?}");
        }
        for parameter in ["", "a b", "LD=", "a\n", "\u{e4}"] {
            let mut resource = spec("a/b");
            resource.parameters.insert(parameter.to_owned(), "x".to_owned());
            assert!(resource_agent_path(root, &resource).is_err(), "{parameter:?}");
        }
    }

    #[test]
    fn exit_reason_is_extracted_from_stderr() {
        for (text, reason) in [
            ("", ""),
            ("a\nb\n\n", "a | b"),
            ("ocf-exit-reason:first\nocf-exit-reason:no pool\nnoise\n", "no pool | first | noise"),
            ("1\n2\n3\n4\n4\n5\n6\n", "3 | 4 | 5 | 6"),
            (
                "mount.lustre: mount /dev/sdb at /mnt/ost0 failed: Not a directory\n\
                 mount failed\nError: 20\n",
                "mount.lustre: mount /dev/sdb at /mnt/ost0 failed: Not a directory | \
                 mount failed | Error: 20",
            ),
            ("\u{1b}[31mred\n", "[31mred"),
        ] {
            assert_eq!(exit_reason(text), reason, "{text:?}");
        }
        assert_eq!(exit_reason(&"x".repeat(10_000)).len(), 500);
    }
}
