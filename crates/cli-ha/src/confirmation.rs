//! Confirmation prompts for dangerous commands.

use std::io::{self, BufRead, IsTerminal, Write};

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_model::command::Accepted;
use serde::Deserialize;

use super::Outcome;
use super::act::{Order, carry_out, is_invalid_configuration, print_notice, submit_dry_run};
use super::options::{Asking, EtcdCommand};

const YES_HINT: &str = "pass -y to proceed without confirmation";

/// Returns whether standard input is a terminal. If it is not, prints an error with `hint`.
fn can_prompt(hint: &str) -> bool {
    let can = io::stdin().is_terminal();
    if !can {
        print_error(&format!("cannot prompt for confirmation: standard input is not a terminal; {hint}"));
    }
    can
}

/// Shows the consequences of a command, and submits it if `prompt` returns true. A command that the manager
/// would reject fails before the prompt.
async fn confirm_and_submit(
    api: &Api,
    order: Order,
    asking: Asking,
    hint: &str,
    prompt: impl Fn() -> bool,
) -> Outcome {
    match preview_and_prompt(api, &order, &asking, hint, prompt).await {
        Ok(()) => carry_out(api, &[order], &asking.acting).await,
        Err(outcome) => outcome,
    }
}

async fn preview_and_prompt(
    api: &Api,
    order: &Order,
    asking: &Asking,
    hint: &str,
    prompt: impl Fn() -> bool,
) -> Result<(), Outcome> {
    if asking.yes || asking.acting.dry_run {
        return Ok(());
    }
    if !can_prompt(hint) {
        return Err(Outcome::Usage);
    }
    let consequences = submit_dry_run(api, order, &asking.acting).await?.consequences;
    if consequences.is_empty() {
        print_notice(&asking.acting, "would change nothing");
    }
    consequences.iter().for_each(|line| print_notice(&asking.acting, &format!("would: {}", one_line(line))));
    if prompt() { Ok(()) } else { Err(Outcome::Usage) }
}

/// Shows the consequences of a command and prompts for confirmation. The error is the outcome to exit with.
pub(super) async fn require_confirmation(api: &Api, order: &Order, asking: &Asking) -> Result<(), Outcome> {
    preview_and_prompt(api, order, asking, YES_HINT, prompt_to_continue).await
}

/// Like [`require_confirmation`], and then submits the command.
pub(super) async fn confirm(api: &Api, order: Order, asking: Asking) -> Outcome {
    confirm_and_submit(api, order, asking, YES_HINT, prompt_to_continue).await
}

/// Prompts with `question` and returns whether the reply is in `accepted`. Prints `otherwise` if it is not.
fn read_reply(question: &str, accepted: &[&str], otherwise: &str) -> bool {
    // Prompt on standard error, because standard output may be redirected. If the write fails, the operator
    // sees no question and will not confirm.
    let _ = write!(io::stderr(), "{question}");
    let mut answer = String::new();
    if io::stdin().lock().read_line(&mut answer).is_err() {
        return false;
    }
    let is_accepted = accepted.contains(&answer.trim());
    if !is_accepted {
        print_error(otherwise);
    }
    is_accepted
}

fn prompt_to_continue() -> bool {
    read_reply("Continue? [y/N] ", &["y", "Y", "yes"], "aborted; no changes were made")
}

/// Prompts for confirmation. Returns false if there is no terminal.
pub(super) fn prompt() -> bool {
    can_prompt(YES_HINT) && prompt_to_continue()
}

/// Runs `ha confirm-off`, with which the operator vouches that a host is powered off.
pub(super) async fn confirm_off(api: &Api, host: &str, asking: Asking) -> Outcome {
    let prompt = || {
        print_error(&format!(
            "you are about to confirm that {host} is powered off, although no fence device has \
                 verified it.\nIts resource groups will then start on other hosts. If {host} is still \
                 running, two servers will mount\nthe same target and destroy it. Check the host in \
                 person, or unplug its power cords."
        ));
        read_reply(
            "To confirm, type the name of the host that is off: ",
            &[host],
            "the name does not match; no changes were made",
        )
    };
    let hint = "if you have verified that the host is off, pass --yes-it-is-off";
    confirm_and_submit(api, Order::host(host, "confirm_off"), asking, hint, prompt).await
}

/// The manager's response to a dry run of `reload`.
#[derive(Debug, Deserialize)]
pub(super) struct Difference {
    #[serde(default)]
    pub difference: Vec<String>,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(flatten)]
    accepted: Accepted,
}

/// Runs `ha reload`: shows the configuration changes, prompts, and makes the manager load them. With
/// `force`, the files need not be based on the configuration in force.
pub(super) async fn reload(api: &Api, asking: Asking, force: bool) -> Outcome {
    let order = Order::at("reload", "configuration").with_some("force", force.then_some(true));
    let show = !asking.acting.json;
    if asking.acting.dry_run || !asking.yes {
        let answer = order.clone().with("dry_run", true).post::<serde_json::Value>(api).await;
        let parsed = answer.and_then(|value| {
            serde_json::from_value::<Difference>(value.clone())
                .map(|difference| (value, difference))
                .map_err(|error| ApiError::Strange(error.to_string()).into())
        });
        let (value, difference) = match parsed {
            Ok(answer) => answer,
            Err(failure) if is_invalid_configuration(&failure) => {
                print_error(&failure.error.to_string());
                return Outcome::BadConfiguration;
            }
            Err(failure) => return Outcome::failed(failure.error),
        };
        if show {
            for warning in &difference.warnings {
                print_error(&format!("warning: {warning}"));
            }
            for line in &difference.difference {
                say(&one_line(line));
            }
            if difference.difference.is_empty() {
                say("the configuration is unchanged");
            }
            for consequence in &difference.accepted.consequences {
                say(&format!("would: {}", one_line(consequence)));
            }
        } else if asking.acting.dry_run {
            say(&value.to_string());
        }
        if asking.acting.dry_run || (difference.difference.is_empty() && show) {
            return Outcome::Done;
        }
        if !prompt() {
            return Outcome::Usage;
        }
    }
    carry_out(api, &[order], &asking.acting).await
}

/// Runs `ha takeover`: prompts, and makes this manager take control of all agents.
pub(super) async fn takeover(api: &Api, asking: Asking) -> Outcome {
    let prompt = || {
        print_error(
            "after a takeover, the agents accept operations only from this manager and reject the \
                 previous one.\nMake sure that the previous manager is stopped, and that this \
                 manager's state is not a copy of its state.",
        );
        prompt_to_continue()
    };
    confirm_and_submit(api, Order::at("takeover", "cluster"), asking, YES_HINT, prompt).await
}

/// Runs `ha etcd detach` or `ha etcd attach` after a prompt.
pub(super) async fn etcd(api: &Api, command: EtcdCommand) -> Outcome {
    let (path, asking) = match command {
        EtcdCommand::Detach(asking) => ("etcd/detach", asking),
        EtcdCommand::Attach(asking) => ("etcd/attach", asking),
    };
    confirm(api, Order::at(path, "cluster"), asking).await
}
