//! The effect of an administrator's commands on the stored [`Controls`].

use std::path::Path;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_http::envelope::Problem;
use coordinatool_policy_api::rule::{Blocked, Mode, RuleState};
use coordinatool_policy_core::documents::{self, Controls};
use coordinatool_policy_core::policy::{Policy, Rule};
use coordinatool_policy_core::ports::{self, Index};
use coordinatool_policy_core::runner::PendingReload;
use schemars::JsonSchema;
use serde::Serialize;

use crate::service::purge::UnloadedProtections;

#[derive(Debug)]
pub(super) enum Command {
    Pause,
    Resume,
    Scan,
    Rule(String, RuleCommand),
}

#[derive(Debug)]
pub(super) enum RuleCommand {
    Run,
    Pause,
    Resume,
    /// Enables the rule. The string is the definition of the rule that the administrator has reviewed.
    Enable(String),
    Disable,
    EmptyQuarantine,
}

/// The result of a command. The engine has stored the command when it responds.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "CommandReply")]
pub(super) struct Reply {
    /// The effect of the command, for people.
    pub message: String,
    /// The number with which a client recognizes the requested run or scan in the status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<u64>,
}

impl Reply {
    fn new(message: String) -> Self {
        Self { message, request: None }
    }
}

/// Why a command does not fit the present state of a rule.
#[derive(Debug, thiserror::Error)]
enum Conflict<'a> {
    #[error("cannot run {rule}: all rules are paused; use `ctool policy resume`")]
    AllPaused { rule: &'a str },
    #[error("cannot run {rule}: the rule is paused; use `ctool policy resume {rule}`")]
    RulePaused { rule: &'a str },
    #[error(
        "cannot enable {rule}: the engine has loaded a different version of the rule; reload the engine if \
         you have edited the policy file, and review the rule again"
    )]
    OtherDefinition { rule: &'a str },
    #[error("cannot disable {rule}: it has no dry-run mode; use `ctool policy pause {rule}`")]
    NoDryRunMode { rule: &'a str },
    #[error(
        "cannot empty the quarantine of {rule}: only a purge rule that is enabled and not paused can do that"
    )]
    NoActivePurge { rule: &'a str },
    #[error("cannot empty the quarantine of {rule} now: {cause}")]
    PurgeIsBlocked { rule: &'a str, cause: Blocked },
    #[error(
        "cannot empty the quarantine of {rule} now: the policy file has changed; check it, and reload the engine"
    )]
    NotReloaded { rule: &'a str },
}

impl Command {
    /// A blocked rule would drop the request to empty its quarantine.
    pub(super) fn refusal_by_blocked_rule(&self, index: &dyn Index) -> ports::Result<Option<Problem>> {
        let Self::Rule(rule, RuleCommand::EmptyQuarantine) = self else { return Ok(None) };
        let state: RuleState = documents::load(index, &RuleState::key(rule))?;
        Ok(state
            .blocked
            .map(|cause| Problem::new(ErrorKind::Conflict, Conflict::PurgeIsBlocked { rule, cause })))
    }

    /// Just after an edit of the policy file, a rule already drops the request, but does not yet count as blocked.
    pub(super) fn refusal_by_waiting_rule(&self, policy_path: &Path, policy: &Policy) -> Option<Problem> {
        let Self::Rule(name, RuleCommand::EmptyQuarantine) = self else { return None };
        let rule = find_rule(policy, name).ok()?;
        let must_wait =
            UnloadedProtections::default().check(policy_path, policy, rule) != PendingReload::None;
        must_wait.then(|| Problem::new(ErrorKind::Conflict, Conflict::NotReloaded { rule: name }))
    }

    pub(super) fn apply(self, policy: &Policy, controls: &mut Controls) -> Result<Reply, Problem> {
        match self {
            Self::Pause => {
                controls.paused = true;
                Ok(Reply::new("All rules are paused. Actions that have started will finish.".to_owned()))
            }
            Self::Resume => Ok(resume_all(policy, controls)),
            Self::Scan => {
                controls.scan_requests += 1;
                let message = "Requested a scan of the file system.".to_owned();
                Ok(Reply { message, request: Some(controls.scan_requests) })
            }
            Self::Rule(name, command) => command.apply(policy, find_rule(policy, &name)?, controls),
        }
    }
}

fn resume_all(policy: &Policy, controls: &mut Controls) -> Reply {
    controls.paused = false;

    let names = policy.rules.iter().map(|rule| rule.name.as_str());
    let paused: Vec<_> = names.filter(|name| controls.paused_rules.contains(*name)).collect();
    Reply::new(if paused.is_empty() {
        "All rules are resumed.".to_owned()
    } else {
        format!("The rules are resumed, except those paused by name: {}.", paused.join(", "))
    })
}

pub(super) fn find_rule<'a>(policy: &'a Policy, name: &str) -> Result<&'a Rule, Problem> {
    policy.rules.iter().find(|rule| rule.name == name).ok_or_else(|| {
        let hint = did_you_mean(name, policy.rules.iter().map(|rule| rule.name.as_str()));
        Problem::new(ErrorKind::NotFound, format!("the running policy has no rule {name:?}{hint}"))
    })
}

impl RuleCommand {
    fn apply(self, policy: &Policy, rule: &Rule, controls: &mut Controls) -> Result<Reply, Problem> {
        self.check(policy, rule, controls).map_err(|conflict| Problem::new(ErrorKind::Conflict, conflict))?;

        let name = &rule.name;
        Ok(match self {
            Self::Run => request_run(policy, rule, controls),
            Self::Pause => {
                controls.paused_rules.insert(name.clone());
                Reply::new(format!("The rule {name} is paused. Actions that have started will finish."))
            }
            Self::Resume => resume_rule(name, controls),
            Self::Enable(definition) => enable_rule(policy, rule, definition, controls),
            Self::Disable => {
                controls.enabled.remove(name);
                Reply::new(format!("The rule {name} is in dry-run mode."))
            }
            Self::EmptyQuarantine => {
                *controls.emptying_requests.entry(name.clone()).or_default() += 1;
                let first = policy.purge_rules().next().map(|(first, _)| &first.name);
                let inherited = first.filter(|first| *first != name).map(|first| {
                    format!(" The files of a renamed or removed rule stay, because they belong to {first}.")
                });
                Reply::new(format!(
                    "The rule {name} is emptying the quarantine. `ctool policy status` shows what remains.{}",
                    inherited.unwrap_or_default()
                ))
            }
        })
    }

    fn check<'a>(&self, policy: &Policy, rule: &'a Rule, controls: &Controls) -> Result<(), Conflict<'a>> {
        let name = rule.name.as_str();
        match self {
            Self::Run if controls.paused => Err(Conflict::AllPaused { rule: name }),
            Self::Run if controls.paused_rules.contains(name) => Err(Conflict::RulePaused { rule: name }),
            Self::Enable(definition) if *definition != policy.definition(rule) => {
                Err(Conflict::OtherDefinition { rule: name })
            }
            Self::Disable if !rule.action.is_destructive() => Err(Conflict::NoDryRunMode { rule: name }),
            Self::EmptyQuarantine
                if rule.action.purge().is_none() || controls.mode(policy, rule) != Mode::Active =>
            {
                Err(Conflict::NoActivePurge { rule: name })
            }
            _ => Ok(()),
        }
    }
}

/// Increments the rule's counter of run requests. The rule's worker starts a run when it finds that the
/// counter has changed.
fn request_run(policy: &Policy, rule: &Rule, controls: &mut Controls) -> Reply {
    let name = &rule.name;
    let requests = controls.run_requests.entry(name.clone()).or_default();
    *requests += 1;
    let request = Some(*requests);

    let message = match controls.mode(policy, rule) {
        Mode::DryRun => format!("Requested a dry run of {name}, which is not enabled."),
        Mode::Active | Mode::Paused => format!("Requested a run of {name}."),
    };
    Reply { message, request }
}

fn resume_rule(name: &str, controls: &mut Controls) -> Reply {
    controls.paused_rules.remove(name);
    Reply::new(if controls.paused {
        format!("All rules are still paused. The rule {name} will resume when you run `ctool policy resume`.")
    } else {
        format!("The rule {name} is resumed.")
    })
}

/// The approval is stored with the definition, so that an edited rule is a dry run again.
fn enable_rule(policy: &Policy, rule: &Rule, definition: String, controls: &mut Controls) -> Reply {
    let name = &rule.name;
    if !rule.action.is_destructive() {
        return Reply::new(format!(
            "The rule {name} does not delete any copy of a file's data, so it is always enabled."
        ));
    }

    controls.enabled.insert(name.clone(), definition);
    Reply::new(match controls.mode(policy, rule) {
        Mode::Paused => format!("The rule {name} is enabled, but still paused."),
        Mode::Active | Mode::DryRun => format!("The rule {name} is enabled, and acts from its next run."),
    })
}
