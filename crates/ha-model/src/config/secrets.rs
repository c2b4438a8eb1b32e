//! Decides which values of the configuration are secrets.
//!
//! A configuration file with a known secret must be private, and cannot be stored in etcd. Output also hides
//! values that merely look like secrets, because hiding a harmless value costs little.

/// Replaces a hidden value in output.
pub(super) const PLACEHOLDER: &str = "(secret)";

/// Parameters of the fence-agents API and its agents whose values are secrets. `-` and `_` are equivalent in
/// names.
const SECRET_PARAMETERS: &[&str] = &[
    "password",
    "passwd",
    "snmp_priv_passwd",
    "community",
    "secret_key",
    "api_key",
    "apikey",
    "apitoken",
    "token",
    "client_secret",
];

/// A value is hidden if its name contains one of these words. `hexadecimal_kg` is the key of an IPMI session.
const NAME_WORDS: [&str; 10] =
    ["pass", "pwd", "secret", "token", "key", "community", "credential", "auth", "webhook", "hexadecimal_kg"];

/// A value is hidden if it contains one of these texts, as a command line with a password does.
const VALUE_WORDS: [&str; 6] = ["password", "passwd=", "pass=", "secret=", "token=", "key="];

/// Returns whether a parameter with this name is known to hold a secret.
pub fn is_secret(name: &str) -> bool {
    SECRET_PARAMETERS.contains(&normalized(name).as_str())
}

/// Returns whether a value must be kept out of all output.
pub fn may_be_secret(name: &str, value: &str) -> bool {
    let name = normalized(name);
    let value = value.to_ascii_lowercase();
    let is_url_with_user = value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'));

    is_secret(&name)
        || is_url_with_user
        || NAME_WORDS.iter().any(|word| name.contains(word))
        || VALUE_WORDS.iter().any(|word| value.contains(word))
}

/// Returns the value, or a placeholder if it may be a secret.
pub fn displayed_value<'a>(name: &str, value: &'a str) -> &'a str {
    if may_be_secret(name, value) { PLACEHOLDER } else { value }
}

fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_hides_more_than_the_known_secrets() {
        // Columns: name, value, known secret, hidden.
        for (name, value, is_known, is_hidden) in [
            ("Secret-Key", "x", true, true),
            ("hexadecimal-kg", "00ff", false, true),
            ("db_passphrase", "x", false, true),
            ("url", "postgres://admin:x@db/site", false, true),
            ("options", "rw,Password=x", false, true),
            ("target", "10.0.0.1@tcp:/scratch", false, false),
            ("pool", "ost0", false, false),
        ] {
            assert_eq!((is_secret(name), may_be_secret(name, value)), (is_known, is_hidden), "{name}");
        }
    }
}
