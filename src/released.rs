//! The names that released versions exported, as listed in `tests/data/rust-names.txt`.
//!
//! Each name is listed explicitly, so that a new public item of an internal crate does not become part of the stable
//! interface. When an item moves or is renamed, change only its source path here.

// These modules only arrange names; the items carry the documentation.

#[cfg(feature = "agent")]
pub mod agent {
    pub use coordinatool_ha_agent::main;
    pub mod mounts { pub use coordinatool_ha_agent::mounts::Mount; }
    pub mod task {
        pub mod plugin { pub use coordinatool_ha_agent::task::plugin::parse_plan; }
        pub mod signature { pub use coordinatool_ha_agent::task::signature::parse; }
    }
}

#[cfg(feature = "hsm-client")]
pub mod client {
    pub use coordinatool_cli::{main, program};
    pub mod api {
        pub use coordinatool_cli_common::api::{Api, ApiError};
        pub use coordinatool_http_client::address::segment;
    }
    pub mod args { pub use coordinatool_cli::args::{Command, Mode, Options, UsageError, long_options, parse}; }
    pub mod complete {
        pub use coordinatool_cli::complete::{ASK, FILES, answer, client, halo, script};
        pub mod names { pub use coordinatool_cli::complete::{lookup::Kind, names::names}; }
        pub mod scripts { pub use coordinatool_cli::complete::scripts::script; }
        pub mod words { pub use coordinatool_cli::complete::{lookup::Given, words::{Next, next}}; }
    }
    pub mod connection {
        pub use coordinatool_cli::{connection::{Connection, ConnectionError, Peer, Target}, released::Way};
    }
    pub mod daemons { pub use coordinatool_cli_common::daemons::{ENABLED, Only, Socket, list, only, sockets}; }
    pub mod files {
        pub use coordinatool_cli::released::run_file_verb as run;
        pub mod list { pub use coordinatool_cli::files::list::{NamedPath as Named, below, read}; }
        pub mod operation { pub use coordinatool_cli::options::files::FileAction as Aim; }
        pub mod options {
            pub use coordinatool_cli::options::files::{
                ArchiveOptions, FileSelection as Files, ReleaseOptions, SubmitOptions as AskOptions,
                WaitOptions, WaitTimes as Patience,
            };
        }
    }
    #[cfg(feature = "client")]
    pub mod ha {
        pub use coordinatool_cli::{released::ha_main as main, router::halo_main};
        pub use coordinatool_cli_ha::{Outcome, manager_socket};
        pub mod act {
            pub use coordinatool_cli_ha::Completion as End;
            pub use coordinatool_cli_ha::commands::submit::{
                CommandRequest as Order, submit_and_wait as carry_out, wait, wait_for,
            };
        }
        pub use crate::client::api;
        pub use crate::client::ha::confirmation as asking;
        pub mod ca {
            pub use coordinatool_cli_ha::commands::cert::run;
            pub use coordinatool_cli_ha::options::{CertCommand as CaCommand, Issue, RoleName};
        }
        pub mod confirmation {
        }
        pub mod discover {
            pub use coordinatool_cli_ha::commands::discover::run;
            pub use coordinatool_cli_ha::options::DiscoverOptions;
            pub mod layout { pub use coordinatool_cli_ha::discover::layout::{Group, Resource, groups}; }
            pub mod parse {
                pub use coordinatool_cli_ha::discover::parse::{
                    Disk, Found, Ldev, LdevLine, Mount, SCRIPT, is_mgs, ldev_conf, mount, output, pool,
                };
            }
            pub mod yaml { pub use coordinatool_cli_ha::discover::yaml::render; }
        }
        pub mod draft {
            pub use coordinatool_cli_ha::draft::{
                Cloned, Device, Draft, Group, Host, Process, ProcessGroup, Resource, render,
            };
        }
        pub mod events { pub use coordinatool_cli_ha::commands::events::{history, run}; }
        pub mod fs {
            pub use coordinatool_cli_ha::commands::fs::run;
            pub use coordinatool_cli_ha::options::FsCommand;
            pub mod drafts {
                pub use coordinatool_cli_ha::options::{
                    FsDiscoverOptions as Discover, FsImportOptions as ImportOptions,
                };
                pub use crate::client::ha::discover;
            }
            pub mod drain { pub use coordinatool_cli_ha::options::HsmOptions; }
            pub mod orders {
                pub use coordinatool_cli_ha::commands::fs::changes::{run, site};
                pub use coordinatool_cli_ha::options::{
                    CreateOptions as Make, FsChange as FsOrder, SiteCommand as SiteOrder,
                    StopOptions as Stopping,
                };
            }
        }
        pub mod halo {
            pub use coordinatool_cli_ha::commands::halo::main;
            pub mod options {
                pub use coordinatool_cli_ha::options::halo::{
                    Command, EventsCommand, Group, Host, Options, Power,
                };
            }
            pub mod status {
                pub use coordinatool_cli_ha::output::halo_status::{Cluster, Event, Host, On, Resource, render};
            }
        }
        pub mod import {
            pub use coordinatool_cli_ha::commands::import::run;
            pub use coordinatool_cli_ha::options::ImportOptions;
            pub mod openmosix { pub use coordinatool_cli_ha::import::openmosix::{Levels, cltab, hactl}; }
        }
        pub mod jobs {
            pub use coordinatool_cli_ha::commands::job::run;
            pub use coordinatool_cli_ha::options::{CommandOptions, Verb};
        }
        pub mod options {
            pub use coordinatool_cli_ha::options::{
                COMMON, ChangeOptions as Acting, Command, ConfirmOptions as Asking, EtcdCommand,
                EventsCommand, EventsOptions, Groups, Hosts, OptionalTarget as Anything, Options, PowerAction,
                StatusOptions, Target, ValidateOptions,
            };
            pub use coordinatool_base::sockets::HA_SOCKET as SOCKET;
        }
        pub mod overview { pub use coordinatool_cli_ha::output::status::render; }
        pub mod param {
            pub use coordinatool_cli_ha::commands::param::run;
            pub use coordinatool_cli_ha::options::ParamOptions;
        }
        pub mod status { pub use coordinatool_cli_ha::commands::status::run; }
        pub mod storage { pub use coordinatool_cli_ha::options::StorageOptions; }
        pub use crate::client::text;
        pub mod validate { pub use coordinatool_cli_ha::commands::validate::{file, run, usual}; }
    }
    pub mod help { pub use coordinatool_cli::options::{help::about, tree::client_help as text}; }
    pub mod hsm {
        pub use coordinatool_cli::aliases::{hsm_verbs as subcommands, is_hsm_verb as is_subcommand};
        pub use coordinatool_cli::outcome::{CommandError as Stop, Outcome};
        pub use coordinatool_cli::released::{completion, hsm_main as main};
        pub use crate::client::hsm::orders as act;
        pub mod events { pub use coordinatool_cli::hsm::events::events; }
        pub mod live { pub use coordinatool_cli::{hsm::live::{status, top}, output::status::overview}; }
        pub mod options {
            pub use coordinatool_cli::aliases::{Command, Options};
            pub use coordinatool_cli::options::common::{JsonOption as Plain, LocalDaemon as Place};
            pub use coordinatool_cli::options::hsm::{
                CancelOptions, CapacityOptions as RoomOptions, DrainOptions, EventsOptions, ExplainOptions,
                FailedRequestsOptions as LettersOptions, HistoryOptions, Limit, LimitOptions, MoverOptions,
                ReconcileOptions, RequestFilters as Selection, RequestsOptions, ResumeOptions, RetryOptions,
                StatusOptions, TopOptions,
            };
        }
        pub mod orders {
            pub use coordinatool_cli::hsm::actions::{cancel, forget, limit, mover, resume, retry};
        }
        pub use crate::client::hsm::which_daemon as place;
        pub mod questions {
            pub use coordinatool_cli::hsm::queries::{
                explain, failed_requests as dead_letters, history, movers, requests,
            };
        }
        pub mod reconcile { pub use coordinatool_cli::hsm::reconcile::reconcile; }
        pub mod record {
            pub use coordinatool_cli::hsm::record::{DEFAULT_LIMIT as USUAL, history};
            pub use coordinatool_cli::options::time::parse_time as moment;
        }
        pub mod render {
            pub use coordinatool_cli::output::tables::{
                data, errno, failed_requests as letters, history, movers, remembered, report, request_header,
                request_line, requests,
            };
            pub use coordinatool_cli_common::text::count;
        }
        pub mod room { pub use coordinatool_cli::hsm::capacity::capacity as room; }
        pub mod selection { pub use coordinatool_cli::released::{file, query, user}; }
        pub mod which_daemon {
            pub use coordinatool_cli::hsm::which_daemon::{settings, socket};
            pub use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX as PREFIX};
        }
        pub use crate::client::hsm::render as words;
    }
    pub mod local { pub use coordinatool_cli::{local::find, settings::LocalSocket}; }
    pub mod mover { pub use coordinatool_cli::mover::{MoverError, run, show}; }
    pub mod output { pub use coordinatool_cli::output::Output; }
    pub mod psk { pub use coordinatool_cli::released::{psk_command as command, psk_main as main}; }
    pub mod queue { pub use coordinatool_cli::queue::{ITEMS, QueueError, Queuer, Summary, TRUNCATED}; }
    pub mod remote {
        pub use coordinatool_cli_common::remote::{Remote, RemoteOptions};
        pub use coordinatool_http_client::address::{HA_PORT, HSM_PORT, split};
    }
    pub mod settings { pub use coordinatool_cli::{released::Surroundings, settings::{MAX_FILE, Settings}}; }
    pub mod stream { pub use coordinatool_cli::stream::{Stream, explain_tls_error as distrust}; }
    pub mod table { pub use coordinatool_cli_common::table::{Table, columns, folded, page, screen}; }
    pub mod text {
        pub use coordinatool_cli_common::text::{
            Table, ago, duration, fold, hosts, lasting, moment, now, one_line, size, span,
        };
    }
}

#[cfg(any(feature = "ha", feature = "hsm-daemon"))]
pub mod commit {
    pub use coordinatool_base::commit::Gate;
    pub mod hsm { pub use coordinatool_hsm_core::commit::Peers; }
}

pub mod config {
    pub use coordinatool_base::config::{
        DEFAULT_HOST, DEFAULT_PORT, Line, LineKind, Permission, Problem, THIS_HOST, Verbosity, decode,
        fallback_host as instead_of, lines, parse_int, parse_limit, parse_port, parse_size, parse_switch,
    };
    pub use coordinatool_config::{CONF_ENV, DEFAULT_PATH, KEYS, Key, Owner, unknown_key};
    pub mod host { pub use coordinatool_base::config::host::{THIS_HOST, fallback_host as instead_of, listener}; }
    pub mod keys { pub use {coordinatool_base::config::suggest::nearest as nearest_of, coordinatool_config::{KEYS, Key, Owner, find, nearest}}; }
    pub mod nodeset { pub use coordinatool_base::config::nodeset::NodeSet; }
    pub mod reader { pub use coordinatool_base::config::reader::{Line, LineKind, decode, lines}; }
    pub mod value {
        pub use coordinatool_base::config::value::{
            Verbosity, parse_int, parse_limit, parse_port, parse_size, parse_switch,
        };
    }
}

#[cfg(feature = "ha")]
pub mod ha {
    pub mod agent {
        pub use coordinatool_ha_core::agent::{Agent, Effect, Effects, Event, Identity, Intent, IntentRecord};
        pub mod event {
            pub use coordinatool_ha_core::agent::event::{
                Effect, Effects, Event, Identity, Intent, IntentRecord,
            };
        }
    }
    pub mod command {
        pub use coordinatool_ha_model::command::{Command, Denied, DeniedKind, Goal, PowerCommand, Request};
        pub use coordinatool_ha_api::command::{Accepted, Progress};
    }
    pub mod config {
        pub use coordinatool_ha_model::config::{
            Config, DEFAULT_PORT, Etcd, FailurePolicy, FenceAttempts, FenceDevice, FenceLevel, File, Group,
            Host, HostFiles, Installed, Loaded, Problem, Resource, Rules, Settings, Test, check_host,
            check_installed, check_mode, check_unique, difference, is_secret, load, load_with,
        };
        pub use coordinatool_alert::receiver::{Notify, NotifyWay, Parameter, Secret, Topic};
        pub mod difference {
        }
        pub mod halo_state { pub use coordinatool_ha_model::config::halo_state::{Imported, import}; }
        pub mod keys {
            pub use coordinatool_ha_model::config::keys::{
                CLONE, CLUSTER, FAILURES, FENCE_ATTEMPTS, FENCE_DEVICE, FILE_SYSTEM, GROUP, HOST, MONITOR,
                MONITORS, NOTIFY, OPERATION, OPERATIONS, PROCESS, RESOURCE, SECTIONS, Section, TARGET, TOP,
            };
        }
        pub mod load {
        }
        pub mod model {
            pub use coordinatool_ha_model::config::model::{
                Config, Etcd, FailurePolicy, FenceAttempts, FenceDevice, FenceLevel, Group, Host, Resource,
                Rules, Settings, Test,
            };
            pub use coordinatool_alert::receiver::{Notify, NotifyWay, Parameter, Secret, Topic};
        }
    }
    pub mod election {
        pub use coordinatool_ha_core::election::{Leader, LocalCopy, Member, Output, Standby, resign, restore};
        pub mod etcd {
            pub use coordinatool_ha_core::election::etcd::{
                Response as Answer, Change, Condition, Error, Request, Transaction, request_timeout as patience,
            };
        }
        pub mod gateway { pub use coordinatool_ha_core::election::gateway::{decode, encode, quota_used}; }
        pub mod restore {
        }
    }
    pub mod engine {
        pub use coordinatool_ha_core::engine::{
            CommitGate, ConnectError, Effect, Effects, Engine, Event, LATE, LostState, Released, Start,
        };
        pub mod event {
            pub use coordinatool_ha_core::engine::event::{
                ConnectError, Effect, Effects, Event, LATE, LostState, Start,
            };
        }
    }
    pub mod fencing {
        pub use coordinatool_ha_core::power_change::PowerChange;
        pub use coordinatool_ha_model::fencing::{
            DeviceAction, DeviceAnswer, Goal, KnownAction, KnownParameter, Metadata, Step, Unfencing, Verdict,
            guid_of_ipmitool, same_machine,
        };
    }
    pub mod file_system {
        pub use coordinatool_ha_model::file_system::{FileSystem, Target};
        pub use coordinatool_ha_api::file_system::{Role, migration};
        pub mod clients { pub use coordinatool_ha_model::file_system::clients::nids; }
        pub mod device {
            pub use coordinatool_ha_model::file_system::device::DeviceName;
            pub use coordinatool_ha_api::file_system::device::{
                Device, HostSurvey, MountedTarget, Signature, Survey, Surveys,
            };
        }
        pub mod draft {
            pub use coordinatool_ha_model::file_system::draft::{Registered, from_devices, from_mounted, scalar};
            pub use coordinatool_ha_api::file_system::Draft;
            pub use coordinatool_ha_api::file_system::device::why_not_free as why_not;
            /// Appends a draft to the text of a configuration file. It is defined here because the released
            /// function returns its error as text.
            pub fn append(file: &str, draft: &str) -> Result<String, String> {
                coordinatool_ha_model::file_system::draft::append(file, draft).map_err(|error| error.to_string())
            }
            pub mod append {
            }
            pub mod from_devices {
            }
            pub mod from_mounted {
            }
        }
        pub mod format {
            pub use coordinatool_ha_model::file_system::format::{
                Condition, Content, Format, FormatIntent, INDEX_IN_USE, MGS, Stage, addresses, examine, label,
            };
        }
        pub mod llog {
            pub use coordinatool_ha_model::file_system::llog::{
                Assignment, PARAMS, assignments, list, names, print, targets,
            };
            pub use coordinatool_ha_api::file_system::parameters::Method;
        }
        pub mod names {
            pub use coordinatool_base::wwid::plain_wwid;
            pub use coordinatool_ha_model::file_system::names::{
                MAX_INDEX, check_fsname, is_nid, is_same_nid, parse_target, plain_serial, short_name,
            };
        }
        pub mod parameters {
            pub use coordinatool_ha_model::file_system::parameters::{
                Parameters, Plan, resolve, was_removed_already,
            };
            pub mod logs {
                pub use coordinatool_ha_model::file_system::parameters::logs::{
                    Logs, Version, version, wanted,
                };
            }
            pub mod status {
                pub use coordinatool_ha_api::file_system::parameters::{
                    Description, Difference, DifferenceKind, LiveValue, Method, ParameterStatus,
                    ParametersStatus, Permanent, Side,
                };
            }
        }
        pub mod site { pub use coordinatool_ha_model::file_system::site::{Mount, Site}; }
        pub mod status {
            pub use coordinatool_ha_api::file_system::status::{
                FileSystemStatus, Listing, TargetState, TargetStatus,
            };
        }
    }
    pub mod ids {
        pub use coordinatool_ha_api::ids::{
            AgentRun, BootId, CallId, CommandId, Epoch, FenceId, GroupId, HostId, Identity, LinkId, ManagerId,
            ManagerRun, OperationId as OrderId, ReplyToken, ResourceId,
        };
    }
    pub mod jobs {
        pub mod job { pub use coordinatool_ha_model::jobs::job::{Fact, Job, JobGoal, Jobs, Place, STEPS}; }
        pub mod order {
            pub use coordinatool_ha_model::jobs::order::{JobOrder, ParameterOrder, Retirement, Steering};
            pub use coordinatool_ha_api::file_system::parameters::{ParameterChange, Setting};
        }
        pub mod plan { pub use coordinatool_ha_model::jobs::plan::{Planned, create_limit, is_new, plan}; }
        pub mod status {
            pub use coordinatool_ha_api::jobs::status::{
                Control, JobState, JobStatus, JobsStatus, Step, StepEnd,
            };
        }
        pub mod task {
            pub use coordinatool_ha_model::jobs::task::{
                Change, KIND, MAX_ANSWER, OfflineWork, PluginAction, Printed, QUERY_TIME, Query, SECRETS,
                Secrets, TASK, operation_on, without_secrets,
            };
        }
    }
    pub mod notices {
        pub use coordinatool_ha_model::notices::{Message, Notices};
        pub use coordinatool_alert::notices::NotifiedEvent as Happening;
    }
    pub mod ocf {
        pub use coordinatool_ha_api::ocf::{Monitored, Outcome, Recovery};
        pub mod environment {
            pub use coordinatool_ha_model::ocf::environment::{argument, exit_reason, script, variables};
        }
        pub mod metadata { pub use coordinatool_ha_model::ocf::metadata::{MAX_METADATA, Metadata}; }
        pub mod outcome { pub use coordinatool_ha_api::ocf::{Monitored, Outcome, Recovery}; }
    }
    pub mod process {
        pub use coordinatool_ha_model::process::{
            Check, GRACE, KIND, Mode, RespawnLimit, Task, group_of, is_name, owner,
        };
    }
    pub mod protocol {
        pub use coordinatool_ha_model::protocol::{
            Action, Finished, FromAgent, Hello, OLDEST_VERSION, Operation, AgentOperation as Order,
            RUNS_TASKS, Refusal, Rejected, ResourceSpec, SAYS_GOODBYE, Seal, ToAgent, Unfinished, VERSION,
            Welcome,
        };
        pub use coordinatool_ha_api::status::Isolation;
        pub mod frame {
            pub use coordinatool_ha_model::protocol::frame::{Decoder, FrameError, MAX_FRAME, encode};
        }
    }
    pub mod records { pub use coordinatool_ha_model::records::{Read, line, read}; }
    pub mod state {
        pub use coordinatool_ha_model::state::{JobRecord, Lineage, Position, Record, State};
        pub use coordinatool_ha_api::events::Event;
        pub mod log { pub use coordinatool_ha_model::state::log::{FORMAT, Recovered, file, lines, recover}; }
        pub mod record {
            pub use coordinatool_ha_model::state::record::{
                ATTEMPTS, COMMANDS, CandidateHost, CommandRecord, FAILURES, FenceAttempt, GroupFlags,
                HostFlags, Record, State, Watchdog,
            };
            pub use coordinatool_ha_api::events::{EVENTS, Event};
        }
    }
    pub mod status {
        pub use coordinatool_ha_api::status::{
            Alert, CommandStatus, Failure, GroupStatus, HostState, HostStatus, InitStatus, ManagerStatus,
            Phase, PowerStatus, ResourceStatus, Seen, SeenState, Status,
        };
        pub use coordinatool_alert::Severity;
    }
    pub mod storage {
        pub use coordinatool_ha_model::storage::{device, is_remote, is_target, mountpoint, pool};
    }
}

pub mod hsm {
    pub use coordinatool_base::time::{Mono, Now, Wall};
    pub use coordinatool_hsm_core::{
        Attributes, CancelReport, ConnId, Coordinator, Counters, Effect, Effects, Event, HsmConfig,
        LocateRequest as Sought, Located, Location, NoEligibleMover, OperatorCommand as Order,
        OperatorCommandId as AskId, OperatorReply, Stranded, TopWalk, WantedAttributes as Wanted,
    };
    pub use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
    pub use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};
    pub use coordinatool_hsm_protocol::message::StatusCursor;
    pub use coordinatool_hsm_protocol::store_op::SETTLING;
    pub mod action { pub use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey}; }
    pub mod bucket { pub use coordinatool_hsm_core::bucket::Rate; }
    pub mod config {
        pub use coordinatool_hsm_core::config::{
            Ageing, BatchConfig, HostChoice, HostMapping, HostRule, HsmConfig, Lane, Limit, Limits, Locating,
            Priorities, Priority, QuarantineConfig, Rate, ShareBy, TapeRules,
        };
        pub mod limits { pub use coordinatool_hsm_core::config::limits::{Limit, Limits}; }
    }
    pub mod counters { pub use coordinatool_hsm_core::counters::Counters; }
    pub mod effect {
        pub use coordinatool_hsm_core::effect::{Effect, Effects};
        pub use coordinatool_hsm_protocol::message::{EhloReply, Reply, StatusCursor, WorkList};
        pub use coordinatool_hsm_protocol::store_op::StoreOp;
    }
    pub mod event {
        pub use coordinatool_hsm_core::event::{ConnId, Event};
        pub use coordinatool_hsm_protocol::message::{Done, Ehlo, Features, Lock, Message, Queue, Recv};
    }
    pub use crate::hsm::views::feed;
    pub use crate::hsm::config::limits;
    pub use crate::hsm::views::listing;
    pub mod lustre_call {
        pub use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};
    }
    pub mod missing { pub use coordinatool_hsm_core::missing::MissingCopies; }
    pub use crate::hsm::views::mover_views;
    pub mod operator {
        pub use coordinatool_hsm_core::operator::{OperatorCommandId as AskId, CancelReport, OperatorReply, OperatorCommand as Order};
    }
    pub use crate::hsm::views::overview;
    pub mod paused { pub use coordinatool_hsm_core::paused::PausedArchive; }
    pub mod quarantine { pub use coordinatool_hsm_core::quarantine::QuarantineConfig; }
    pub use crate::hsm::views::reason;
    pub mod reconcile {
        pub use coordinatool_hsm_protocol::reconcile::{
            Adopt, Listed, ListedStatus, Listing, Reconcile, Reconciled,
        };
    }
    pub mod refused { pub use coordinatool_hsm_core::refused::RefusedMover; }
    pub mod restore_ahead {
        pub use coordinatool_hsm_core::restore_ahead::{HINT, MAX_FILES, Pace, Plan, archived_with, is_read};
    }
    pub use crate::time;
    pub mod views {
        pub use coordinatool_hsm_core::views::{
            Attempt, Ended, Explanation, Find, HistoryQuery, Outcome, Position, RequestState, RequestView,
            Select, TopWalk,
        };
        pub mod feed {
            pub use coordinatool_hsm_core::views::feed::{FeedEvent as Happening, MoverChange, RequestChange, Subject};
        }
        pub mod listing { pub use coordinatool_hsm_core::views::listing::{BySequence, ListCursor, ListPart}; }
        pub mod mover_views {
            pub use coordinatool_hsm_core::views::mover_views::{
                DeadLetter, FailedRequest, Flow, Histogram, Load, MoverView, OwnerLoad, TagLoad, Top,
            };
        }
        pub mod overview { pub use coordinatool_hsm_core::views::overview::Overview; }
        pub mod reason { pub use coordinatool_hsm_core::views::reason::Reason; }
    }
}

pub mod json { pub use coordinatool_base::json::{ObjectWriter, push_int, push_string}; }

#[cfg(any(feature = "hsm-daemon", feature = "hsm-client", feature = "sim"))]
pub mod lustre {
    pub mod active_requests {
        pub use coordinatool_lustre::active_requests::{
            Data, Line, LineError, Lines, LogStatus, PRINTED_DATA, Record, State, parse_line,
        };
    }
    pub mod calls { pub use coordinatool_lustre::calls::Calls; }
    pub mod feed { pub use coordinatool_lustre::feed::Feed; }
    pub mod file {
        pub use coordinatool_lustre::file::{
            HsmFile, HsmFileError as LookError, Mounts, max_files_per_request as most_files,
            read_hsm_file as look, request_progress as under_way, text,
        };
    }
    pub mod kuc { pub use coordinatool_lustre::kuc::Copytool; }
    pub mod link { pub use coordinatool_lustre::link::{CurrentMount, FromLustre, LustreCallback as Tell}; }
    pub mod list { pub use coordinatool_lustre::list::read; }
    pub mod listing { pub use coordinatool_lustre::listing::{MAX_LINE, Reader, Summary}; }
    pub mod mount {
        pub use coordinatool_lustre::mount::{Mount, MountError, by_fid, end_registration, mounted_name};
    }
    pub mod path { pub use coordinatool_lustre::path::{PathError, fid_of}; }
    pub mod tunables {
        pub use coordinatool_lustre::tunables::{Control, MdtSettings, MdtWarning as Remark, SYSFS, Tunables};
    }
}

#[cfg(any(feature = "hsm-daemon", feature = "hsm-client"))]
pub mod ops {
    pub use coordinatool_hsm_core::ops::{
        Alert, AtMdt, Attempt, ByteCount, CancelReport, ClassLoad, Cookie, Counters, Counts, Data, DeadLetter,
        Ended, ErrorCount, Event, EventKind, Explanation, Facts, FidText, FileReport, History, Load, Lock,
        MdtLoad, Mover, NamedLoad, OwnerLoad, PausedArchive, Position, Reason, Request, Select, Severity,
        Status, Store, Stranded, TagLoad, Top, action, alerts, store_alerts,
    };
    pub use coordinatool_hsm_protocol::reconcile::Reconciled;
    pub mod alerts {}
    pub mod record {
        pub use coordinatool_hsm_core::ops::record::{LOST, RecordFile, name};
        /// Returns the files of the HSM daemon's request record in a directory, oldest first. It is defined
        /// here because the core crate performs no I/O.
        pub fn files(directory: &std::path::Path, fsname: Option<&str>) -> std::io::Result<Vec<RecordFile>> {
            let paths = coordinatool_system::files::entries(directory)?;
            Ok(coordinatool_hsm_core::ops::record::select(paths, fsname))
        }
    }
}

#[cfg(feature = "secure")]
pub mod security {
    pub use coordinatool_tls::mover::{
        ALPN_CERTIFICATE, ALPN_PSK, ClientSettings, Credentials, DEFAULT_TLS_PORT, FileError, Keys,
        OUR_URIS, PREFIX, Psk, PskChoice as Asking, SERVER_URI, Session, explain, provider, server_name,
    };
    pub use coordinatool_base::sockets::DIRECTORY as SOCKETS;
    pub mod files {
        pub use coordinatool_tls::mover::files::{
            FileError, FileVersion as Stamp, certificates, file_version as stamp, read, read_key, read_secret,
        };
    }
    pub mod psk { pub use coordinatool_tls::mover::psk::{BYTES, Psk, create}; }
}

#[cfg(feature = "hsm-daemon")]
pub mod server {
    pub use crate::dispatch::main;
    pub mod api {
        #[cfg(feature = "daemon")]
        pub use coordinatool_ha_manager::api::{Context, router, serve, serve_metrics};
        pub use coordinatool_hsm_daemon::api::sockets::{Api, ApiSettings as Wanted, DaemonParts as Parts};
        pub use coordinatool_hsm_daemon::handle::{CoreHandle as Loop, Stopping};
        pub use coordinatool_base::sockets::DIRECTORY;
        pub use coordinatool_http::local_socket::{Place, usual_socket};
        pub mod caller { pub use coordinatool_http::caller::{Caller, Groups, guard}; }
        pub mod hsm {
            pub use coordinatool_hsm_daemon::api::{Context, run};
            pub mod events {
                pub use coordinatool_hsm_daemon::api::events::{
                    EventParameters as Wanted, EventSubscribers as Follow, events, watch_alerts,
                };
            }
        }
    }
    pub mod attributes { pub use coordinatool_hsm_daemon::attributes::{Found, Lookups}; }
    pub mod committer { pub use coordinatool_hsm_daemon::committer::{Committer, Report}; }
    pub mod config {
        pub use coordinatool_hsm_daemon::config::{
            Limits, Loaded, Lustre, Note, Problems, Redis, RedisServer, Settings, Sources, StoreKind, System,
            instance, load,
        };
        pub mod work_limits {
            pub use coordinatool_hsm_daemon::released::{
                limit_hint as hint, limit_mover as mover, limit_user as user,
            };
        }
    }
    pub mod connection {
        pub use coordinatool_hsm_daemon::connection::{
            Address, PeerIdentity as Badge, Connection, PeerIdentity, address, serve,
        };
    }
    pub mod daemon { pub use coordinatool_hsm_daemon::daemon::{DaemonError, end_registrations, run}; }
    pub mod files { pub use coordinatool_hsm_daemon::files::Files; }
    #[cfg(feature = "daemon")]
    pub mod ha {
        pub use crate::server::ha_child as child;
        pub mod fence_agent { pub use coordinatool_ha_manager::fence_agent::{call, stand_in_for_ipmitool}; }
        pub mod handle {
            pub use coordinatool_ha_manager::handle::{
                EventFilter, Manager, OperatorCommand as Order, Snapshot, Stopping,
            };
        }
        pub mod options {
            pub use coordinatool_ha_manager::options::{
                CONFIG, HALO_CONFIG, HALO_STATE, HaOptions, Options, STATE_DIR,
            };
            pub use coordinatool_base::sockets::HA_SOCKET as SOCKET;
        }
        pub mod process {
            pub use coordinatool_ha_manager::process::{main, run};
            pub use coordinatool_system::service::{EXIT_USAGE, Failure};
        }
        pub mod reload { pub use coordinatool_ha_manager::reload::{Reloaded, load, read, reload}; }
    }
    pub mod ha_child {
        pub use coordinatool_hsm_daemon::ha_child::HaChild;
        pub use coordinatool_base::sockets::HA_SOCKET as SOCKET;
    }
    pub mod inputs { pub use coordinatool_hsm_daemon::inputs::{BufferShare as Holding, Inputs}; }
    pub mod listener {
        pub use coordinatool_hsm_daemon::listener::{
            Acceptor, Acceptor as Hall, accept, adopt_or_bind, bind, close_others, hosts,
        };
        pub use coordinatool_system::file_limit::raise_file_limit;
        pub use coordinatool_system::rate_limited_log::{RateLimitedLog as Complaint, RateLimitedLog};
    }
    pub mod local_socket {
        pub use coordinatool_base::sockets::DIRECTORY;
        pub use coordinatool_http::local_socket::{Place, advice, bind, usual_socket};
    }
    pub mod locator {
        pub use coordinatool_hsm_daemon::locator::{Found, Locator};
        pub mod command { pub use coordinatool_hsm_daemon::locator::command::run; }
        pub mod http { pub use coordinatool_hsm_daemon::locator::http::post; }
        pub mod lines {
            pub use coordinatool_hsm_daemon::locator::lines::{
                LocateQuery as Question, Locations as Answers, read, read_json, write, write_json,
            };
        }
        pub mod phobos {
            pub use coordinatool_hsm_daemon::locator::phobos::{COMMAND, NO_LIBRARY, command, main};
        }
        pub mod settings {
            pub use coordinatool_hsm_daemon::locator::settings::{LocatorKind as Means, LocatorSettings};
        }
    }
    pub mod names { pub use coordinatool_hsm_daemon::names::Names; }
    pub mod options {
        pub use coordinatool_hsm_daemon::options::{Command, Options, long_options, parse, version};
    }
    pub use crate::wire::outbox;
    pub mod reconcile {
        pub use coordinatool_hsm_daemon::reconcile::{AdoptionScope as Whose, Reconciler as Intake, Settings};
        pub use coordinatool_lustre::feed::Feed;
        pub mod command { pub use coordinatool_hsm_daemon::reconcile::command::{CommandError, run}; }
        pub mod periodic { pub use coordinatool_hsm_daemon::reconcile::periodic::Periodic; }
    }
    pub mod record { pub use coordinatool_hsm_daemon::record::{Record, Settings}; }
    pub mod reporting { pub use coordinatool_hsm_daemon::reporting::Reporting; }
    pub mod restore_ahead {
        pub use coordinatool_hsm_daemon::restore_ahead::{Grouping, RestoreAhead, Settings};
    }
    pub mod security {
        pub use coordinatool_hsm_daemon::security::{Credentials, Policy, Principal};
        pub use coordinatool_http::access::Access;
        pub mod credentials {
            pub use coordinatool_hsm_daemon::security::credentials::{Credentials, Sources};
        }
        pub mod door {
            pub use coordinatool_hsm_daemon::security::tls_listener::{
                Arrival, MAX_HANDSHAKES as MOST, TlsListener as Door,
            };
        }
        pub mod entrances {
            pub use coordinatool_hsm_daemon::security::listeners::{
                ListenError as EntranceError, Listeners as Entrances, Open,
            };
        }
        pub mod listeners {
            pub use coordinatool_hsm_daemon::security::listeners::{ListenError, Listeners, Open};
        }
        pub mod local { pub use coordinatool_hsm_daemon::security::local::{Gate, Local, accept}; }
        pub mod policy {
            pub use coordinatool_hsm_daemon::security::policy::{Policy, Principal, Refusal};
            pub use coordinatool_http::access::Access;
        }
        pub mod settings {
            pub use coordinatool_hsm_daemon::security::settings::{LocalSocket, SecuritySettings};
        }
        pub mod tls_listener {
            pub use coordinatool_hsm_daemon::security::tls_listener::{
                Arrival, MAX_HANDSHAKES as MOST, TlsListener,
            };
        }
    }
    pub mod shell {
        pub use coordinatool_hsm_daemon::shell::{
            FileCalls, LustreCalls, PeerMessage as Said, Shell, StoreState,
        };
    }
    pub mod space { pub use coordinatool_hsm_daemon::space::{used, watch}; }
    pub mod stores { pub use coordinatool_hsm_daemon::stores::{OpenError, Opened, open, read}; }
    pub mod transport { pub use coordinatool_hsm_daemon::transport::Transport; }
}

pub mod shim {
    pub use coordinatool_hsm_protocol::shim::{Effect, MoverCompletion as End, Event, Level, Shim, ShimConfig};
    pub mod event { pub use coordinatool_hsm_protocol::shim::event::{Effect, MoverCompletion as End, Event, Level}; }
}

#[cfg(feature = "sim")]
pub mod sim {
    pub mod cli { pub use coordinatool_sim::cli::{check_ha_seed, check_jobs_seed, check_seed, main}; }
    pub mod ha {
        pub use coordinatool_sim_ha::{Report, run};
        pub mod jobs { pub use coordinatool_sim_ha::jobs::{Report, run}; }
    }
    pub mod hsm { pub use coordinatool_sim_hsm::hsm::{Options, Report, run}; }
    pub mod network { pub use coordinatool_sim_common::network::{Arrival, End, LinkId, Network}; }
    pub mod rng { pub use coordinatool_sim_common::rng::Rng; }
    pub mod seeds { pub use coordinatool_sim_common::seeds::Seeds; }
}

#[cfg(any(feature = "hsm-daemon", feature = "sim"))]
pub mod store {
    pub use coordinatool_hsm_store::{EmbeddedStore, Health, NoStore, Recovered, Recovery, Snapshot, Store};
    pub use coordinatool_hsm_store::{REQUESTS_PER_RECOVERY_PART as PART, StoreError, SyncWait as UnderWay};
    pub mod disk { pub use coordinatool_hsm_store::disk::{DirSegments, open_private}; }
    pub mod embedded { pub use coordinatool_hsm_store::embedded::{EmbeddedStore, SEGMENT_BYTES}; }
    pub mod journal { pub use coordinatool_hsm_store::journal::{Journal, JournalOptions}; }
    pub mod memory_disk { pub use coordinatool_hsm_store::memory_disk::{Crash, MemoryDisk}; }
    pub mod none { pub use coordinatool_hsm_store::none::NoStore; }
    pub mod notes { pub use coordinatool_hsm_store::notes::{from_item, key, to_op}; }
    pub mod record {
        pub use coordinatool_hsm_store::record::{
            FIRST_FRAME, FRAME_HEAD, FrameAt, HeadFound, Kind, MAX_PAYLOAD, Record, RecordError, Scan,
            SegmentHead, VERSION, decode, frame_len, key_of, payload_len, push_frame, push_payload,
            read_frame, scan, sequence_of,
        };
    }
    #[allow(deprecated)]
    pub mod redis {
        pub use coordinatool_hsm_store::redis::{
            C_NAMESPACE, Options, RedisError, RedisStore, Server, nobody_listens,
        };
        pub use coordinatool_hsm_store::redis::released::check_namespace;
        pub mod batch { pub use coordinatool_hsm_store::redis::batch::{Batch, Places}; }
        pub mod durability { pub use coordinatool_hsm_store::redis::durability::Durability; }
        pub mod link {
            pub use coordinatool_hsm_store::redis::Server;
            pub use coordinatool_hsm_store::redis::error::{nobody_listens, once_loaded};
            pub use coordinatool_hsm_store::redis::error::rejects_writes as takes_nothing;
            pub use coordinatool_hsm_store::redis::link::{Connecting, Link};
        }
        pub mod message {
            pub use coordinatool_hsm_store::redis::RedisError;
            pub use coordinatool_hsm_store::redis::released::{Command, FromValue, Pipe, Value};
        }
        pub mod meta {
            pub use coordinatool_hsm_store::redis::meta::{CommitStamp as Stamp, Meta, server_run_id as process};
            pub use coordinatool_hsm_store::redis::released::{
                read_stamp, read_stamp_of_all, stamp_of_all_read, stamp_read, write_all, write_clean, write_stamp,
            };
        }
        pub mod names {
            pub use coordinatool_hsm_store::redis::names::{
                CANARY, C_NAMESPACE, FIELD_BYTES, Hash, Names, field, field_bytes, own_field, parse_field,
            };
            pub use coordinatool_hsm_store::redis::released::check_namespace;
        }
        pub mod resp { pub use coordinatool_hsm_store::redis::released::read_all; }
        pub mod spill { pub use coordinatool_hsm_store::redis::spill::{Spill, SpillFile, SpillHead}; }
        pub mod transaction { pub use coordinatool_hsm_store::redis::released::Transaction; }
        pub mod values {
            pub use coordinatool_hsm_store::redis::values::{
                Place, item_text, mover_is_readable, place_of, write_item_text,
            };
            pub use coordinatool_hsm_store::redis::released::{read_item, read_mover};
        }
    }
    pub mod segments { pub use coordinatool_hsm_store::segments::{Segments, is_full}; }
}

#[cfg(any(feature = "hsm-daemon", feature = "agent", feature = "hsm-client"))]
pub mod system {
    pub use coordinatool_system::{hostname, keep_secrets, random, runtime, stay_in_memory};
    pub mod block {
        pub use coordinatool_base::wwid::plain_wwid;
        pub use coordinatool_system::block::{SECTOR, entries, text};
    }
    pub mod clock { pub use coordinatool_system::clock::Clock; }
    pub mod fence_path { pub use coordinatool_system::fence_path::{AgentPath, PATH_VARIABLE}; }
    pub mod files {
        pub use coordinatool_system::files::{lock_directory, read_up_to, read_whole, remove_if_there};
    }
    #[cfg(any(feature = "daemon", feature = "agent", feature = "client"))]
    pub mod framed { pub use coordinatool_ha_io::framed::{Stream, read, write}; }
    #[cfg(any(feature = "daemon", feature = "agent", feature = "client"))]
    pub mod ha_config { pub use coordinatool_ha_io::config_files::{directory, file_of, further, load}; }
    #[cfg(feature = "hsm-daemon")]
    pub mod handover {
        pub use coordinatool_hsm_daemon::handover::{Inherited, Passed, Registration, keep, possible};
    }
    pub mod logging {
        pub use coordinatool_system::logging::{EXIT_PANIC, Flush, Logging, NOTICE, exit_on_panic, flush};
    }
    pub mod plugin {
        pub use coordinatool_system::plugin::{FOLDER, check_permissions, is_plugin, not_started};
    }
    pub mod program {
        pub use coordinatool_system::program::{
            Keep, Output, Run, RunError, Running, Sink, command, output, run,
        };
    }
    pub mod records_file { pub use coordinatool_system::records_file::RecordsFile; }
    pub mod supervisor {
        pub use coordinatool_system::supervisor::{alive, ready, stopping, watchdog_interval};
    }
}

pub mod time { pub use coordinatool_base::time::{Mono, Now, Wall}; }

#[cfg(feature = "tls-psk")]
pub mod tls {
    #[cfg(feature = "tls")]
    pub use coordinatool_tls::pki::Authority;
    pub use coordinatool_tls::pki::{Endpoint, Error, Identity, Paths, Peer, Role, Trust, is_distrust};
    #[cfg(feature = "tls")]
    pub mod authority { pub use coordinatool_tls::pki::authority::{Authority, Request}; }
}

pub mod wire {
    pub use coordinatool_hsm_protocol::wire::{
        Accept, DecodeError, Decoder, EXTENSION_VERSION, Failure, ItemError, ItemStyle, Limits, ReceivedList,
        ReplyError, RequestError, ServerMessage, next_known, parse_item, parse_message, parse_message_with,
        parse_reply, write_item, write_reply, write_work,
    };
    pub mod client {
        pub use coordinatool_hsm_protocol::wire::client::{
            Failure, LeaseReply, QueueWriter, ReceivedList, ReplyError, ServerMessage, parse_reply,
            write_done, write_ehlo, write_goes_on, write_lease, write_lock, write_recv, write_status,
            write_unheard,
        };
    }
    pub mod decoder {
        pub use coordinatool_hsm_protocol::wire::decoder::{DecodeError, Decoder, Found, Limits};
    }
    pub mod item {
        pub use coordinatool_hsm_protocol::wire::item::{Accept, ItemError, ItemStyle, parse_item, write_item};
    }
    pub mod layout { pub use coordinatool_hsm_protocol::wire::layout::{compact, indented, spaced}; }
    pub mod outbox { pub use coordinatool_hsm_protocol::wire::outbox::{Next, Outbox, SLICE}; }
    pub mod reply { pub use coordinatool_hsm_protocol::wire::reply::{write_reply, write_work}; }
    pub mod request {
        pub use coordinatool_hsm_protocol::wire::request::{
            RequestError, next_known, parse_message, parse_message_with,
        };
    }
    pub use crate::json as text;
}
