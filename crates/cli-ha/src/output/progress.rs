//! Prints the progress and the results of submitted commands, as text or as JSON.

use coordinatool_cli_common::api::ApiError;
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_api::command::{Accepted, Progress};
use coordinatool_ha_api::ids::CommandId;
use serde_json::json;

use crate::options::ChangeOptions;
use crate::outcome::{Completion, is_unreachable};

/// Prints the progress and results of commands.
pub(crate) trait Reporter {
    fn accepted(&mut self, about: &str, accepted: &Accepted, change_options: &ChangeOptions);
    /// Reports that a command has started a new activity.
    fn activity(&mut self, _about: &str, _activity: &str) {}
    fn completed(&mut self, about: &str, command: CommandId, completion: &Completion);
    fn failed(&mut self, about: &str, error: &ApiError);
}

pub(crate) fn reporter_for_one(json: bool) -> Box<dyn Reporter> {
    if json { Box::new(JsonReporter) } else { Box::new(TextReporter { several: false }) }
}

/// Returns a reporter whose text names the object of each command.
pub(crate) fn reporter_for_several(json: bool) -> Box<dyn Reporter> {
    if json { Box::new(JsonReporter) } else { Box::new(TextReporter { several: true }) }
}

/// Prints an informational line: to standard output, or to standard error with `--json`.
pub(crate) fn print_notice(change_options: &ChangeOptions, text: &str) {
    if change_options.json { print_error(text) } else { say(text) }
}

/// Reports as text on standard output.
struct TextReporter {
    /// Whether lines need the name of their object, because several commands were submitted.
    several: bool,
}

impl TextReporter {
    fn line(&self, about: &str, text: &str) {
        let text = one_line(text);
        if self.several && !about.is_empty() { say(&format!("{about}: {text}")) } else { say(&text) }
    }
}

impl Reporter for TextReporter {
    fn accepted(&mut self, about: &str, accepted: &Accepted, change_options: &ChangeOptions) {
        let would = if change_options.dry_run { "would: " } else { "" };
        if accepted.consequences.is_empty() && accepted.command.is_none() {
            self.line(about, "would change nothing");
        }
        for consequence in &accepted.consequences {
            self.line(about, &format!("{would}{consequence}"));
        }
        if change_options.no_wait
            && let Some(id) = accepted.command
        {
            self.line(about, &format!("command {id}"));
        }
    }

    fn activity(&mut self, about: &str, activity: &str) {
        self.line(about, &format!("... {activity}"));
    }

    fn completed(&mut self, about: &str, command: CommandId, completion: &Completion) {
        match completion {
            Completion::Done(result) if !Progress::has_details(result) => self.line(about, "done"),
            Completion::Done(result) => {
                self.line(about, &format!("done: {}", result.trim_start_matches("done; ")))
            }
            Completion::Failed(reason) => {
                let about = if self.several { format!("{about}: ") } else { String::new() };
                print_error(&format!("{about}command {command} failed: {reason}"));
            }
        }
    }

    fn failed(&mut self, about: &str, error: &ApiError) {
        let text = error.to_string();
        // Most errors from the manager already name their object.
        let general = text.contains(about) || is_unreachable(error);
        print_error(&if self.several && !general { format!("{about}: {text}") } else { text });
    }
}

/// Reports on standard output as one JSON object per line.
struct JsonReporter;

impl Reporter for JsonReporter {
    fn accepted(&mut self, about: &str, accepted: &Accepted, change_options: &ChangeOptions) {
        if accepted.command.is_none() || change_options.no_wait {
            let Accepted { command, consequences } = accepted;
            say(&json!({"object": about, "command": command, "consequences": consequences}).to_string());
        }
    }

    fn completed(&mut self, about: &str, command: CommandId, completion: &Completion) {
        let progress = match completion {
            Completion::Done(result) => Progress::Done { result: result.clone() },
            Completion::Failed(reason) => Progress::Failed { reason: reason.clone() },
        };
        say(&json!({"object": about, "command": command, "progress": progress}).to_string());
    }

    fn failed(&mut self, about: &str, error: &ApiError) {
        let errors = match error {
            ApiError::Refused { errors, .. } => errors.clone(),
            other => vec![other.to_string()],
        };
        say(&json!({"object": about, "errors": errors}).to_string());
    }
}
