//! The programs that read `coordinatool.conf`: the groups of keys that each one reads, and how it treats a line
//! that it cannot use.
//!
//! All programs treat an invalid value of their own key as an error and an unknown key as a warning, and do not
//! parse the values of other programs' keys. The C coordinatool does the same.

use crate::declaration::{KeySet, Owner};
use crate::keys::{
    AccessKey, ArchiveKey, ClientKey, CommonKey, ConnectionLimitKey, CoordinatorKey, DaemonFileKey,
    LocalSocketKey, LocatorKey, MoverKey, OutputKey, PriorityKey, RecoveryKey, RedisKey, RestoreAheadKey,
    RoutingKey, SchedulingKey, ServiceKey, TlsKey, UserKey,
};
use crate::values::InvalidValue;

/// The keys of one program.
pub trait Program: KeySet {
    const RULES: LineRules;
}

/// How a program treats the lines that it cannot use.
#[derive(Debug, Clone, Copy)]
pub struct LineRules {
    /// The warning about an unknown key suggests one of this owner's keys.
    pub suggestions: Owner,
    /// A line that is not UTF-8.
    pub not_text: Reaction,
    /// A key of this program without a value.
    pub own_key_without_value: Reaction,
    /// A key of another program without a value.
    pub other_key_without_value: Reaction,
}

/// What the loader reports about a line that it skips.
#[derive(Debug, Clone, Copy)]
pub enum Reaction {
    Ignore,
    Warn,
    Reject,
}

/// Declares the enum of a program, with one variant for each group of keys.
macro_rules! declare_program {
    ($(#[$doc:meta])* $program:ident { $($variant:ident($group:ty),)+ }) => {
        $(#[$doc])*
        #[cfg_attr(test, derive(Debug, PartialEq))]
        pub enum $program {
            $($variant($group),)+
        }

        impl KeySet for $program {
            fn parse(name: &str, text: &str) -> Option<Result<Self, InvalidValue>> {
                $(if let Some(parsed) = <$group>::parse(name, text) {
                    return Some(parsed.map(Self::$variant));
                })+
                None
            }

            fn defaults() -> Vec<(&'static str, Self)> {
                let mut defaults = Vec::new();
                $(for (name, key) in <$group>::defaults() {
                    defaults.push((name, Self::$variant(key)));
                })+
                defaults
            }
        }
    };
}

declare_program! {
    /// A key of the HSM daemon, with its value.
    DaemonSetting {
        Common(CommonKey),
        Service(ServiceKey),
        DaemonFile(DaemonFileKey),
        Redis(RedisKey),
        Coordinator(CoordinatorKey),
        Routing(RoutingKey),
        Scheduling(SchedulingKey),
        Priority(PriorityKey),
        Locator(LocatorKey),
        RestoreAhead(RestoreAheadKey),
        Recovery(RecoveryKey),
        Output(OutputKey),
        ConnectionLimit(ConnectionLimitKey),
        Tls(TlsKey),
        Access(AccessKey),
        LocalSocket(LocalSocketKey),
    }
}

impl Program for DaemonSetting {
    const RULES: LineRules = LineRules {
        suggestions: Owner::Server,
        // The line could restrict access, so the daemon must not start without it.
        not_text: Reaction::Reject,
        // The C version skips such a line too.
        own_key_without_value: Reaction::Warn,
        // `--check-config` checks the file for all programs.
        other_key_without_value: Reaction::Warn,
    };
}

declare_program! {
    /// A key of the command line, with its value.
    CommandLineSetting {
        Common(CommonKey),
        DaemonFile(DaemonFileKey),
        Tls(TlsKey),
        LocalSocket(LocalSocketKey),
        Client(ClientKey),
    }
}

impl Program for CommandLineSetting {
    const RULES: LineRules = LineRules {
        suggestions: Owner::Client,
        not_text: Reaction::Warn,
        own_key_without_value: Reaction::Warn,
        other_key_without_value: Reaction::Warn,
    };
}

declare_program! {
    /// A key of the commands of ordinary users, with its value. These commands work whatever is wrong with the
    /// keys of [`CommandLineSetting`].
    UserCommandSetting {
        User(UserKey),
    }
}

impl Program for UserCommandSetting {
    const RULES: LineRules = CommandLineSetting::RULES;
}

declare_program! {
    /// A key of `coordinatool-mover` and the preload library, with its value.
    MoverSetting {
        Common(CommonKey),
        Tls(TlsKey),
        Client(ClientKey),
        Mover(MoverKey),
        Archive(ArchiveKey),
    }
}

impl Program for MoverSetting {
    const RULES: LineRules = LineRules {
        suggestions: Owner::Client,
        not_text: Reaction::Warn,
        own_key_without_value: Reaction::Warn,
        // The library's warnings go to the copytool's log.
        other_key_without_value: Reaction::Ignore,
    };
}

declare_program! {
    /// A key of the policy engine, with its value.
    PolicyEngineSetting {
        Archive(ArchiveKey),
    }
}

impl Program for PolicyEngineSetting {
    const RULES: LineRules = LineRules {
        suggestions: Owner::Client,
        not_text: Reaction::Warn,
        // The engine must not mistake a faulty `destination` line for a site without destinations.
        own_key_without_value: Reaction::Reject,
        other_key_without_value: Reaction::Ignore,
    };
}
