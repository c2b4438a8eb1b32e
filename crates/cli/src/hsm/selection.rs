//! Converts request filters from the command line to the API's form.

use std::path::Path;

use coordinatool_hsm_api::{FidText, Select};
use coordinatool_http_client::address::segment;
use coordinatool_lustre::path::fid_of;

use crate::options::hsm::RequestFilters;
use crate::outcome::CommandError;

/// Resolves a FID, or a path in a mounted file system, to a FID.
///
/// # Errors
/// Fails if the FID is malformed or the path cannot be resolved.
pub fn resolve_fid(word: &str) -> Result<FidText, CommandError> {
    resolve_path_or_fid(Path::new(word))
}

/// Like [`resolve_fid`], but the path need not be UTF-8.
pub(crate) fn resolve_path_or_fid(path: &Path) -> Result<FidText, CommandError> {
    let word = path.to_string_lossy();
    if let Ok(fid) = word.parse::<FidText>() {
        return Ok(fid);
    }
    if word.starts_with('[') && !path.exists() {
        // This is more likely a mistyped FID than a path.
        return Err(CommandError::Usage(word.parse::<FidText>().err().unwrap_or_default()));
    }
    fid_of(path).map(FidText).map_err(|error| CommandError::Failed(error.to_string()))
}

/// Resolves a user name or number to a uid.
///
/// # Errors
/// Fails if the name is unknown on this host.
pub fn resolve_uid(word: &str) -> Result<u32, CommandError> {
    if let Ok(number) = word.parse() {
        return Ok(number);
    }
    match nix::unistd::User::from_name(word) {
        Ok(Some(user)) => Ok(user.uid.as_raw()),
        Ok(None) => Err(CommandError::Usage(format!(
            "user {word:?} is unknown on this host; pass the numeric uid to --user"
        ))),
        Err(error) => Err(CommandError::Failed(format!("cannot look up user {word}: {error}"))),
    }
}

impl RequestFilters {
    /// Resolves paths and user names, and returns the selection in the API's form.
    ///
    /// # Errors
    /// Names the invalid argument.
    pub fn resolve(&self) -> Result<Select, CommandError> {
        let cookie = self.cookie.as_deref().map(str::parse).transpose();
        Ok(Select {
            fids: self.files.iter().map(|word| resolve_fid(word)).collect::<Result<_, _>>()?,
            cookie: cookie
                .map_err(|error: String| CommandError::Usage(format!("invalid --cookie: {error}")))?,
            hint: self.hint.clone(),
            user: self.user.as_deref().map(resolve_uid).transpose()?,
            mover: self.mover.clone(),
            archive_id: self.archive,
            action: self.action.clone(),
            running: None,
            all: false,
        })
    }
}

/// Encodes a selection and the parameters in `more` as a URL query. A non-empty result starts with `?`.
pub fn url_query(select: &Select, more: &[(&str, String)]) -> String {
    let mut pairs: Vec<(&str, String)> = Vec::new();
    if !select.fids.is_empty() {
        let fids: Vec<String> = select.fids.iter().map(ToString::to_string).collect();
        pairs.push(("fid", fids.join(",")));
    }
    let mut add = |name, value: Option<String>| pairs.extend(value.map(|value| (name, value)));
    add("cookie", select.cookie.map(|cookie| cookie.to_string()));
    add("hint", select.hint.clone());
    add("user", select.user.map(|user| user.to_string()));
    add("mover", select.mover.clone());
    add("archive_id", select.archive_id.map(|id| id.to_string()));
    add("action", select.action.clone());
    add("running", select.running.map(|running| running.to_string()));
    pairs.extend(more.iter().cloned());
    let text: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={}", segment(value))).collect();
    if text.is_empty() { String::new() } else { format!("?{}", text.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_users_are_resolved() {
        assert_eq!(resolve_fid("0x200000401:0x1:0x0").unwrap().to_string(), "[0x200000401:0x1:0x0]");
        assert!(matches!(resolve_fid("[0x200000401:0x1]"), Err(CommandError::Usage(_))));
        assert!(matches!(resolve_fid("/etc/hostname.missing"), Err(CommandError::Failed(_))));
        assert_eq!(resolve_uid("12").unwrap(), 12);
        assert_eq!(resolve_uid("root").unwrap(), 0);
        assert!(matches!(resolve_uid("nobody-of-that-name"), Err(CommandError::Usage(_))));
    }

    #[test]
    fn selections_are_queries() {
        let select = Select {
            fids: vec!["0x1:0x2:0x3".parse().unwrap(), "0x1:0x2:0x4".parse().unwrap()],
            hint: Some("tag=a b".into()),
            running: Some(true),
            ..Select::default()
        };
        let want = "?fid=%5B0x1%3A0x2%3A0x3%5D%2C%5B0x1%3A0x2%3A0x4%5D&hint=tag%3Da%20b&running=true&limit=5";
        assert_eq!(url_query(&select, &[("limit", "5".into())]), want);
        assert_eq!(url_query(&Select::default(), &[]), "");
    }
}
