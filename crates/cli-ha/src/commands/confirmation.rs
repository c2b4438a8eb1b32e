//! Confirmation prompts for dangerous commands.

use std::io::{self, IsTerminal};

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::prompt::{confirm, read_reply};
use coordinatool_cli_common::text::one_line;

use crate::commands::submit::{CommandRequest, submit_and_wait, submit_dry_run};
use crate::options::{ConfirmOptions, EtcdCommand};
use crate::outcome::Outcome;
use crate::output::progress::print_notice;

const YES_HINT: &str = "pass -y to proceed without confirmation";

/// Fails, and prints an error with `hint`, unless standard input is a terminal.
fn require_terminal(hint: &str) -> Result<(), Outcome> {
    if io::stdin().is_terminal() {
        return Ok(());
    }
    print_error(&format!("cannot prompt for confirmation: standard input is not a terminal; {hint}"));
    Err(Outcome::Usage)
}

/// Shows the consequences of a command, and submits it if `prompt` returns true. A command that the manager
/// would reject fails before the prompt.
async fn confirm_and_submit(
    api: &Api,
    request: CommandRequest,
    confirm_options: ConfirmOptions,
    hint: &str,
    prompt: impl Fn() -> bool,
) -> Outcome {
    match preview_and_prompt(api, &request, &confirm_options, hint, prompt).await {
        Ok(()) => submit_and_wait(api, &[request], &confirm_options.acting).await,
        Err(outcome) => outcome,
    }
}

async fn preview_and_prompt(
    api: &Api,
    request: &CommandRequest,
    confirm_options: &ConfirmOptions,
    hint: &str,
    prompt: impl Fn() -> bool,
) -> Result<(), Outcome> {
    if confirm_options.yes || confirm_options.acting.dry_run {
        return Ok(());
    }
    require_terminal(hint)?;

    let consequences = submit_dry_run(api, request, &confirm_options.acting).await?.consequences;
    if consequences.is_empty() {
        print_notice(&confirm_options.acting, "would change nothing");
    }
    consequences
        .iter()
        .for_each(|line| print_notice(&confirm_options.acting, &format!("would: {}", one_line(line))));

    if prompt() { Ok(()) } else { Err(Outcome::Usage) }
}

/// Shows the consequences of a command and prompts for confirmation. The error is the outcome to exit with.
pub(crate) async fn require_confirmation(
    api: &Api,
    request: &CommandRequest,
    confirm_options: &ConfirmOptions,
) -> Result<(), Outcome> {
    preview_and_prompt(api, request, confirm_options, YES_HINT, prompt_to_continue).await
}

/// Like [`require_confirmation`], and then submits the command.
pub(crate) async fn prompt_and_submit(
    api: &Api,
    request: CommandRequest,
    confirm_options: ConfirmOptions,
) -> Outcome {
    confirm_and_submit(api, request, confirm_options, YES_HINT, prompt_to_continue).await
}

fn prompt_to_continue() -> bool {
    confirm("Continue?")
}

/// Prompts for confirmation. Returns false if there is no terminal.
pub fn operator_confirms() -> bool {
    require_terminal(YES_HINT).is_ok() && prompt_to_continue()
}

/// Runs `ha confirm-off`, with which the operator vouches that a host is powered off.
pub(crate) async fn confirm_off(api: &Api, host: &str, confirm_options: ConfirmOptions) -> Outcome {
    let hint = "if you have verified that the host is off, pass --yes-it-is-off";
    confirm_and_submit(api, CommandRequest::host(host, "confirm_off"), confirm_options, hint, || {
        prompt_for_name(host)
    })
    .await
}

/// Warns about the risk of `confirm-off`, and returns whether the operator then types the host's name.
fn prompt_for_name(host: &str) -> bool {
    print_error(&format!(
        "you are about to confirm that {host} is powered off, although no fence device has verified it.\n\
         Its resource groups will then start on other hosts. If {host} is still running, two servers will \
         mount\nthe same target and destroy it. Check the host in person, or unplug its power cords."
    ));
    read_reply(
        "To confirm, type the name of the host that is off: ",
        &[host],
        "the name does not match; no changes were made",
    )
}

/// Runs `ha takeover`: prompts, and makes this manager take control of all agents.
pub(crate) async fn takeover(api: &Api, confirm_options: ConfirmOptions) -> Outcome {
    confirm_and_submit(
        api,
        CommandRequest::at("takeover", "cluster"),
        confirm_options,
        YES_HINT,
        prompt_for_takeover,
    )
    .await
}

fn prompt_for_takeover() -> bool {
    print_error(
        "after a takeover, the agents accept operations only from this manager and reject the previous \
         one.\nMake sure that the previous manager is stopped, and that this manager's state is not a copy \
         of the previous manager's state.",
    );
    prompt_to_continue()
}

/// Runs `ha etcd detach` or `ha etcd attach` after a prompt.
pub(crate) async fn etcd(api: &Api, command: EtcdCommand) -> Outcome {
    let (path, confirm_options) = match command {
        EtcdCommand::Detach(confirm_options) => ("etcd/detach", confirm_options),
        EtcdCommand::Attach(confirm_options) => ("etcd/attach", confirm_options),
    };
    prompt_and_submit(api, CommandRequest::at(path, "cluster"), confirm_options).await
}
