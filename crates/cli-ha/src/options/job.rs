//! The command line of `ctool job`.

use clap::{Args, Subcommand};

use super::common::ChangeOptions;

/// The verbs of `ctool job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List running and recently completed commands, newest first
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a command's jobs and their steps
    Show(JobQuery),
    /// Wait until a command completes, and exit with 1 if it fails
    Wait(JobQuery),
    /// Let a command's running steps finish, and start no new ones
    Pause(JobControl),
    /// Continue a paused command
    Resume(JobControl),
    /// Kill a command's running steps, and end the command when their processes have exited
    Cancel(JobControl),
    /// Run the failed or cancelled jobs of a command again
    Retry(JobControl),
    /// Fetch the output of a step from the server that ran it
    Output {
        #[command(flatten)]
        query: JobQuery,
        /// Number of the step, as shown by `ctool job show`
        step: u32,
    },
}

/// The arguments of a verb that reads a command's state.
#[derive(Debug, Args)]
pub struct JobQuery {
    /// Id of the command, as shown by `ctool job list`
    pub(crate) id: u64,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// The arguments of a verb that changes a command's state.
#[derive(Debug, Args)]
pub struct JobControl {
    /// Id of the command, as shown by `ctool job list`
    pub(crate) id: u64,
    #[command(flatten)]
    pub(crate) acting: ChangeOptions,
}

/// The arguments of the older form `ha command ID [VERB]`.
#[derive(Debug, Args)]
pub struct CommandOptions {
    /// Id of the command
    pub number: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    /// Without a verb, the command is shown.
    #[command(subcommand)]
    pub verb: Option<Verb>,
}

/// The verbs of the older form `ha command ID VERB`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Alias of `ctool job pause`
    Pause(ChangeOptions),
    /// Alias of `ctool job resume`
    Resume(ChangeOptions),
    /// Alias of `ctool job cancel`
    Cancel(ChangeOptions),
    /// Alias of `ctool job retry`
    Retry(ChangeOptions),
    /// Alias of `ctool job output`
    Output {
        /// Number of the step
        step: u32,
    },
}

impl From<CommandOptions> for JobCommand {
    fn from(CommandOptions { number: id, json, verb }: CommandOptions) -> Self {
        match verb {
            None => Self::Show(JobQuery { id, json }),
            Some(Verb::Output { step }) => Self::Output { query: JobQuery { id, json }, step },
            Some(Verb::Pause(acting)) => Self::Pause(JobControl::new(id, json, acting)),
            Some(Verb::Resume(acting)) => Self::Resume(JobControl::new(id, json, acting)),
            Some(Verb::Cancel(acting)) => Self::Cancel(JobControl::new(id, json, acting)),
            Some(Verb::Retry(acting)) => Self::Retry(JobControl::new(id, json, acting)),
        }
    }
}

impl JobControl {
    /// `json` is the `--json` before the verb, which the older form accepts too.
    fn new(id: u64, json: bool, acting: ChangeOptions) -> Self {
        Self { id, acting: ChangeOptions { json: json || acting.json, ..acting } }
    }
}
