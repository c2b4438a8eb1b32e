//! The parts of a key's declaration, and the macro that expands the table in [`crate::keys`].

use coordinatool_base::config::suggest;

use crate::keys::KEYS;
use crate::values::InvalidValue;

/// The programs that read a key. The other programs ignore the key silently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The daemon.
    Server,
    /// The client and the library for movers.
    Client,
    /// The daemon, the client and the library.
    Both,
}

/// A key of the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Keys are case-insensitive in the file.
    pub name: &'static str,
    pub owner: Owner,
    /// The environment variable that sets the same value, if there is one.
    pub env: Option<&'static str>,
    /// Whether the key may appear without a value. The C version skips such lines with a warning.
    pub may_be_empty: bool,
}

/// A peculiarity of a key. All but the first decide which lines the daemon warns about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Property {
    /// A line without a value sets the key to the empty text.
    MayBeEmpty,
    /// Repeated lines accumulate. The program that reads them rejects contradictions.
    Cumulative,
    /// The key may be repeated with a different first word in the value.
    OnePerFirstWord,
    /// The value is a single name, although spaces in it are accepted.
    OneWord,
    /// The value is split into words with shell quoting rules.
    ShellQuoted,
    /// The value is text or always decimal, so a leading zero does not mean octal.
    NeverOctal,
}

/// An enum with a variant for each key of a group, or for each group of a program.
pub trait KeySet: Sized {
    /// Parses `text` as the value of the key `name`, which must be in lower case. Returns `None` if the key is
    /// not in this set.
    fn parse(name: &str, text: &str) -> Option<Result<Self, InvalidValue>>;

    /// Returns the name and the default of each key that has a default.
    fn defaults() -> Vec<(&'static str, Self)>;

    fn contains(name: &str) -> bool {
        Self::parse(name, "").is_some()
    }
}

/// Looks up a key by name, ignoring case.
pub fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name.eq_ignore_ascii_case(name))
}

/// Returns the key that `owner` reads and that is most similar to the misspelled `name`, if one is similar
/// enough.
pub fn nearest(name: &str, owner: Owner) -> Option<&'static str> {
    let mine = KEYS.iter().filter(|key| key.owner == owner || key.owner == Owner::Both);
    suggest::nearest(name, mine.map(|key| key.name))
}

/// Returns the warning for an unknown key. It suggests the most similar key that `owner` reads.
pub fn unknown_key(key: &str, owner: Owner) -> String {
    match nearest(key, owner) {
        Some(near) => format!("skipping unknown key `{key}`: did you mean `{near}`?"),
        None => format!("skipping unknown key `{key}`"),
    }
}

impl Key {
    pub(crate) const fn new(
        name: &'static str,
        owner: Owner,
        variables: &[&'static str],
        mut properties: &[Property],
    ) -> Self {
        // A constant function cannot call `contains`.
        let mut may_be_empty = false;
        while let [property, rest @ ..] = properties {
            may_be_empty |= matches!(property, Property::MayBeEmpty);
            properties = rest;
        }
        Self { name, owner, env: variables.first().copied(), may_be_empty }
    }
}

/// Expands the table of keys to an enum for each group, `KEYS`, `defaults` and `properties`.
macro_rules! declare_keys {
    ($(
        $(#[$group_doc:meta])*
        $group:ident for $owner:ident {$(
            $(#[$doc:meta])*
            $name:ident: $variant:ident($type:ty) = $parser:ident $(($($argument:expr),+))?
            $(, default $default:expr)?
            $(, env $variable:literal)?
            $(, is $($property:ident)&+)?;
        )+}
    )+) => {
        $(
            $(#[$group_doc])*
            #[cfg_attr(test, derive(Debug, PartialEq))]
            pub enum $group {
                $($(#[$doc])* $variant($type),)+
            }

            impl KeySet for $group {
                fn parse(name: &str, text: &str) -> Option<Result<Self, InvalidValue>> {
                    match name {
                        $(stringify!($name) => {
                            Some(values::$parser(text $($(, $argument)+)?).map(Self::$variant))
                        })+
                        _ => None,
                    }
                }

                fn defaults() -> Vec<(&'static str, Self)> {
                    vec![$($((stringify!($name), Self::$variant($default)),)?)+]
                }
            }
        )+

        /// All keys.
        pub const KEYS: &[Key] = &[$($(
            Key::new(stringify!($name), Owner::$owner, &[$($variable)?], &[$($(Property::$property),+)?]),
        )+)+];

        /// The default of each key that has one, as a function with the key's name.
        pub mod defaults {
            use super::*;

            $($(declare_default!($name: $type $(= $default)?);)+)+
        }

        /// Returns the properties of the key `name`, which must be in lower case.
        pub fn properties(name: &str) -> &'static [Property] {
            match name {
                $($($(stringify!($name) => &[$(Property::$property),+],)?)+)+
                _ => &[],
            }
        }
    };
}

macro_rules! declare_default {
    ($name:ident: $type:ty) => {};
    ($name:ident: $type:ty = $default:expr) => {
        pub fn $name() -> $type {
            $default
        }
    };
}

pub(crate) use {declare_default, declare_keys};
