//! The command line of `ctool ha config`.

use clap::Subcommand;

use super::common::ConfirmOptions;

/// The subcommands of `ctool ha config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print the configuration in force, and who last changed it
    ///
    /// The output includes the file systems of ha.d. It omits comments and the etcd keys, and hides values
    /// that look like secrets.
    Show {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show how this manager's files differ from the configuration in force
    ///
    /// Each line is a change that loading the files would make. The exit code is 1 if there is a difference.
    Diff {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// List the versions of the configuration, with their authors and changes
    History {
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
    /// Update this manager's files to the configuration in force (with etcd)
    ///
    /// The old text of each changed file is kept in FILE.edited. Drafts of new file systems are not changed.
    /// The command works only on a manager's host, and not with --server.
    Pull(ConfirmOptions),
    /// Load this manager's files even if that undoes newer changes
    ///
    /// This is `ctool ha reload` without the check that the files are based on the configuration in force.
    Push(ConfirmOptions),
}
