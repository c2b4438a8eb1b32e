//! The table in which a service declares its kinds of alerts.

/// Declares a service's enum of alert kinds, with the items `ALL`, `name` and `from_name`.
///
/// ```text
/// alert_kinds! {
///     #[derive(Debug, Clone, Copy, Serialize, Deserialize)]
///     pub enum AlertKind {
///         /// The host has not responded within the detection time.
///         HostLost = "host_lost", Critical;
///     }
///     /// A kind that only a newer version has.
///     else Unknown = "unknown";
/// }
/// ```
///
/// Each row has a variant and its name in JSON. The names are part of the service's API: add new ones, but
/// never rename or reuse one. If all rows also have a severity, the enum gets the method `severity`.
///
/// The variant after `else` stands for every name that is not in the table. Write `else Other(String);` to
/// keep that name. The enum must derive `Serialize` and `Deserialize`.
#[macro_export]
macro_rules! alert_kinds {
    // A table with severities.
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $kinds:ident {
            $($(#[$doc:meta])* $variant:ident = $name:literal, $severity:ident;)*
        }
        $($fallback:tt)*
    ) => {
        $crate::alert_kinds! {
            $(#[$attribute])*
            $visibility enum $kinds { $($(#[$doc])* $variant = $name;)* }
            $($fallback)*
        }

        impl $kinds {
            /// Returns the severity with which this version raises alerts of this kind.
            $visibility fn severity(&self) -> $crate::Severity {
                match self {
                    $(Self::$variant => $crate::Severity::$severity,)*
                    _ => $crate::Severity::Warning,
                }
            }
        }
    };

    // An unknown name is replaced.
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $kinds:ident { $($(#[$doc:meta])* $variant:ident = $name:literal;)* }
        $(#[$fallback_attribute:meta])*
        else $fallback:ident = $fallback_name:literal;
    ) => {
        $(#[$attribute])*
        $visibility enum $kinds {
            $($(#[$doc])* #[serde(rename = $name)] $variant,)*
            $(#[$fallback_attribute])*
            #[serde(other, rename = $fallback_name)]
            $fallback,
        }

        impl $kinds {
            /// Every kind in the table.
            $visibility const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the kind's name in JSON.
            $visibility fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::$fallback => $fallback_name,
                }
            }

            /// Returns the kind with this name in JSON.
            $visibility fn from_name(name: &str) -> Self {
                match name {
                    $($name => Self::$variant,)*
                    _ => Self::$fallback,
                }
            }
        }
    };

    // An unknown name is kept.
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $kinds:ident { $($(#[$doc:meta])* $variant:ident = $name:literal;)* }
        $(#[$fallback_attribute:meta])*
        else $fallback:ident(String);
    ) => {
        $(#[$attribute])*
        $visibility enum $kinds {
            $($(#[$doc])* #[serde(rename = $name)] $variant,)*
            $(#[$fallback_attribute])*
            #[serde(untagged)]
            $fallback(String),
        }

        impl $kinds {
            /// Every kind in the table.
            $visibility const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the kind's name in JSON.
            $visibility fn name(&self) -> &str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::$fallback(name) => name,
                }
            }

            /// Returns the kind with this name in JSON.
            $visibility fn from_name(name: &str) -> Self {
                match name {
                    $($name => Self::$variant,)*
                    _ => Self::$fallback(name.to_owned()),
                }
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use serde_json::{from_value, json};

    use crate::Severity;

    alert_kinds! {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        enum Replacing {
            HostLost = "lost", Critical;
        }
        else Unknown = "unknown";
    }

    alert_kinds! {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        enum Keeping {
            HostLost = "lost";
        }
        else Other(String);
    }

    #[test]
    fn json_has_the_names_of_the_table() {
        assert_eq!([json!(Replacing::ALL), json!(Keeping::ALL)], [json!(["lost"]), json!(["lost"])]);
        assert_eq!([Replacing::HostLost.name(), Keeping::HostLost.name()], ["lost", "lost"]);
        assert_eq!(Replacing::from_name("lost").severity(), Severity::Critical);
        assert_eq!(Keeping::from_name("lost"), Keeping::HostLost);
    }

    #[test]
    fn the_kind_of_a_newer_version_is_replaced_or_kept() {
        assert_eq!(from_value::<Replacing>(json!("novel")).unwrap(), Replacing::Unknown);
        assert_eq!(Replacing::from_name("novel"), Replacing::Unknown);

        let kept = Keeping::from_name("novel");
        assert_eq!(from_value::<Keeping>(json!("novel")).unwrap(), kept);
        assert_eq!((json!(kept), kept.name()), (json!("novel"), "novel"));
    }
}
