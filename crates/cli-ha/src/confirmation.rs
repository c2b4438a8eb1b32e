//! Commands that are asked back about.

use std::io::{self, BufRead, IsTerminal, Write};

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{complain, say};
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_model::command::Accepted;
use serde::Deserialize;

use super::Outcome;
use super::act::{Order, carry_out, is_misread, tell, try_out};
use super::options::{Asking, EtcdCommand};

const WITHOUT: &str = "-y goes on without asking";

/// Whether there is somebody to ask; says so if not.
fn can_ask(without: &str) -> bool {
    let can = io::stdin().is_terminal();
    if !can {
        complain(&format!("standard input is not a terminal, so nobody can be asked; {without}"));
    }
    can
}

/// Says what a command would do, and carries it out if the operator `agrees`. What the manager refuses is refused before
/// anybody is asked.
async fn ask_first(
    api: &Api,
    order: Order,
    asking: Asking,
    without: &str,
    agrees: impl Fn() -> bool,
) -> Outcome {
    match agreement(api, &order, &asking, without, agrees).await {
        Ok(()) => carry_out(api, &[order], &asking.acting).await,
        Err(outcome) => outcome,
    }
}

async fn agreement(
    api: &Api,
    order: &Order,
    asking: &Asking,
    without: &str,
    agrees: impl Fn() -> bool,
) -> Result<(), Outcome> {
    if asking.yes || asking.acting.dry_run {
        return Ok(());
    }
    if !can_ask(without) {
        return Err(Outcome::Usage);
    }
    let consequences = try_out(api, order, &asking.acting).await?.consequences;
    if consequences.is_empty() {
        tell(&asking.acting, "would change nothing");
    }
    consequences.iter().for_each(|line| tell(&asking.acting, &format!("would: {}", one_line(line))));
    if agrees() { Ok(()) } else { Err(Outcome::Usage) }
}

/// Says what a command would do, and asks whether to go on. The error is how the program ends if not.
pub(super) async fn agreed(api: &Api, order: &Order, asking: &Asking) -> Result<(), Outcome> {
    agreement(api, order, asking, WITHOUT, go_on).await
}

/// The same, and carries it out.
pub(super) async fn confirm(api: &Api, order: Order, asking: Asking) -> Outcome {
    ask_first(api, order, asking, WITHOUT, go_on).await
}

/// Whether the line that is typed is one of those that are `right`; says `otherwise` if it is another.
fn ask(question: &str, right: &[&str], otherwise: &str) -> bool {
    // Standard output may be a file. Who does not see the question does not agree.
    let _ = write!(io::stderr(), "{question}");
    let mut answer = String::new();
    if io::stdin().lock().read_line(&mut answer).is_err() {
        return false;
    }
    let is_right = right.contains(&answer.trim());
    if !is_right {
        complain(otherwise);
    }
    is_right
}

fn go_on() -> bool {
    ask("Go on? [y/N] ", &["y", "Y", "yes"], "nothing was done")
}

/// Whether there is somebody to ask, who says yes.
pub(super) fn agrees() -> bool {
    can_ask(WITHOUT) && go_on()
}

/// Has the operator answer for a host being off.
pub(super) async fn confirm_off(api: &Api, host: &str, asking: Asking) -> Outcome {
    let agrees = || {
        complain(&format!(
            "you are about to say that {host} is powered off although no device can tell.\n\
             Its groups are then started on other hosts. If {host} still runs, two servers mount one target,\n\
             and that destroys it. Make sure with your own eyes, or pull its power cords."
        ));
        ask("Type the name of the host that is off: ", &[host], "that is another name; nothing was done")
    };
    let without = "--yes-it-is-off says that you have made sure";
    ask_first(api, Order::host(host, "confirm_off"), asking, without, agrees).await
}

/// What the manager says of the new file.
#[derive(Debug, Deserialize)]
pub(super) struct Difference {
    #[serde(default)]
    pub difference: Vec<String>,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(flatten)]
    accepted: Accepted,
}

/// Shows what is different in the file, asks, and has the manager use it.
pub(super) async fn reload(api: &Api, asking: Asking) -> Outcome {
    let order = Order::at("reload", "configuration");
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
            Err(failure) if is_misread(&failure) => {
                complain(&failure.error.to_string());
                return Outcome::BadConfiguration;
            }
            Err(failure) => return Outcome::failed(failure.error),
        };
        if show {
            for warning in &difference.warnings {
                complain(&format!("warning: {warning}"));
            }
            for line in &difference.difference {
                say(&one_line(line));
            }
            if difference.difference.is_empty() {
                say("the file says what is in use already");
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
        if !agrees() {
            return Outcome::Usage;
        }
    }
    carry_out(api, &[order], &asking.acting).await
}

/// Asks, and has all agents obey this manager.
pub(super) async fn takeover(api: &Api, asking: Asking) -> Outcome {
    let agrees = || {
        complain(
            "after a takeover the agents obey this manager, and no longer the one that they obeyed until now.\n\
             Make sure that the other one is gone, and that the state of this one is not a copy of it.",
        );
        go_on()
    };
    ask_first(api, Order::at("takeover", "cluster"), asking, WITHOUT, agrees).await
}

/// Asks, and has a manager go on without etcd, or with it again.
pub(super) async fn etcd(api: &Api, command: EtcdCommand) -> Outcome {
    let (path, asking) = match command {
        EtcdCommand::Detach(asking) => ("etcd/detach", asking),
        EtcdCommand::Attach(asking) => ("etcd/attach", asking),
    };
    confirm(api, Order::at(path, "cluster"), asking).await
}
