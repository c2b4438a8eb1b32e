//! The verbs of `ctool request`, `ctool mover` and `ctool hsm`.

use clap::Subcommand;
use coordinatool_cli_common::console::examples;
use coordinatool_cli_common::prompt::yes_option;

use super::common::JsonOption;
use super::hsm::{
    CancelOptions, CapacityOptions, DrainOptions, EventsOptions, FailedRequestsOptions, HistoryOptions,
    LimitOptions, MoverOptions, ReconcileOptions, RequestsOptions, ResumeOptions, RetryOptions,
    StatusOptions, SwitchoverOptions, TopOptions,
};

/// The verbs of `ctool request`.
#[derive(Debug, Subcommand)]
pub enum RequestCommand {
    /// List queued and running requests, in no particular order
    List(RequestsOptions),

    /// List failed requests that can be retried
    Failed(JsonOption),

    /// List completed requests, newest first
    ///
    /// By default the command shows the daemon's in-memory history, which holds `history_size` requests. The
    /// options under "Searching the record files" read the files in `record_dir` instead, which go back for
    /// months. That needs read access to the files but no running daemon, and --json then prints one object
    /// per line, oldest first.
    #[command(after_help = examples(&[
        ("Show recent failures", "ctool request history --failed"),
        (
            "Show one user's restores of the last week",
            "ctool request history --since 7d --user alice --action restore",
        ),
    ]))]
    History(HistoryOptions),

    /// Cancel requests, after showing them and prompting for confirmation
    ///
    /// Queued requests are ended on the MDT immediately. For a running request, the daemon sends a cancel to
    /// its mover; a mover that cannot cancel runs the request to completion.
    #[command(after_help = examples(&[
        ("Preview cancelling a user's requests", "ctool request cancel --user alice --dry-run"),
        ("Cancel the queued requests of one tag", "ctool request cancel --hint tag=a --waiting --yes"),
    ]))]
    Cancel(CancelOptions),

    /// Resubmit failed requests to the MDT
    Retry(RetryOptions),

    /// Remove failed requests from the list without retrying them
    #[command(arg = yes_option())]
    Forget(FailedRequestsOptions),
}

/// The verbs of `ctool mover`.
#[derive(Debug, Subcommand)]
pub enum MoverCommand {
    /// List the movers with their state, load and errors
    List(JsonOption),

    /// Stop dispatching requests to a mover, and let its running requests complete
    ///
    /// No request is lost. The mover stays drained until `ctool mover undrain`, even if the daemon restarts.
    #[command(after_help = examples(&[
        (
            "Reboot a mover without interrupting a request",
            "ctool mover drain mover3 --wait && ssh mover3 reboot",
        ),
    ]))]
    Drain(DrainOptions),

    /// Dispatch requests to a drained mover again
    #[group(skip)]
    Undrain {
        #[command(flatten)]
        mover: MoverOptions,
        /// Succeed even if the daemon has not seen a mover with this id since its start, instead of exiting with 3
        #[arg(long)]
        allow_absent: bool,
    },

    /// Limit the number of requests that a mover runs at a time
    ///
    /// The limit survives a restart of the daemon. `limit_mover` in the configuration applies as well.
    Limit(LimitOptions),

    /// End a mover's quarantine now, and dispatch requests to it again
    ///
    /// For a disconnected copytool that keeps its archive and remove requests, this confirms that it has stopped.
    /// Kill it or power off its host first, or it can destroy a newer copy.
    Unquarantine(MoverOptions),
}

/// The verbs of `ctool hsm`.
#[derive(Debug, Subcommand)]
pub enum DaemonCommand {
    /// Show alerts with their fixes, request counts and movers
    ///
    /// With `failover on`, the command also lists the active daemon and the standbys. If it can reach only a
    /// standby, it shows that list and the failover alerts.
    Status(StatusOptions),

    /// Show load and throughput by action, archive, mover, owner and tag
    ///
    /// On a terminal, the display refreshes until you interrupt it. Owners are shown only if `fair_share` is
    /// configured.
    Top(TopOptions),

    /// Print events of requests, movers and alerts as they occur
    ///
    /// Requests are admitted, sent, claimed (by a mover that reconnected), requeued, done, cancelled or
    /// dropped. Movers are connected, away, gone, drained, undrained, limited, quarantined, on trial or
    /// released. Alerts are raised or cleared, and the active ones are printed first. If the reader is too
    /// slow, the command reports how many events it missed and continues. It reconnects after a restart or a
    /// takeover.
    Events(EventsOptions),

    /// Stop dispatching requests to all movers
    ///
    /// Running requests continue and new requests are queued. The lock stays until `ctool hsm unlock`, even
    /// if the daemon restarts.
    Lock {
        /// Also stop the daemon as soon as no request is running
        #[arg(long)]
        quit: bool,
        #[command(flatten)]
        plain: JsonOption,
    },

    /// Dispatch requests again after `lock`
    ///
    /// This also ends all holds, with which other commands, such as `ctool fs stop`, suspend dispatching. An
    /// HA manager that is still moving an MDT sets its hold again.
    Unlock(JsonOption),

    /// Make a standby the active daemon
    ///
    /// The active daemon stores its requests and becomes a standby. Running copies continue. The command
    /// returns when the new daemon is serving, and is refused if there is no healthy standby. It needs
    /// `failover on`.
    #[command(after_help = examples(&[
        ("Hand over before maintenance on hsm1", "ctool hsm switchover --to hsm2"),
    ]))]
    Switchover(SwitchoverOptions),

    /// Resume a paused archive now
    ///
    /// The daemon pauses an archive that accepts no data, for example because it is full. Resuming it also
    /// resubmits its failed requests.
    Resume(ResumeOptions),

    /// Print how many more archive requests a policy engine may submit
    ///
    /// If the result is 0, the exit code is 3 and the reason is printed on standard error. The result is also
    /// 0 while the archive is paused, the daemon is locked, or no mover is available for the archive id.
    #[command(after_help = examples(&[
        ("Keep at most two hours of work queued", "ctool hsm capacity --archive 1 --within 2h"),
    ]))]
    Capacity(CapacityOptions),

    /// Compare the daemon's requests with a listing from the MDTs, and fix the differences
    ///
    /// The daemon verifies each difference with the MDT before it acts. It adopts unknown requests that the
    /// MDT dispatched to this Lustre client, to an earlier daemon or to a copytool that is no longer
    /// registered. It resubmits requests that the MDT has lost. A truncated listing changes nothing.
    #[command(after_help = examples(&[
        ("Reconcile with the daemon's observers or reconcile_command", "ctool hsm reconcile"),
        ("Reconcile with one MDS", "ssh mds1 lctl get_param 'mdt.*.hsm.actions' | ctool hsm reconcile"),
    ]))]
    Reconcile(ReconcileOptions),
}
