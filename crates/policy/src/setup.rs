//! Loads the policy file, and opens the file system and the index. The service and the commands share this
//! code.

use std::collections::BTreeMap;
use std::path::Path;

use coordinatool_base::error::{Context, Result};
use coordinatool_base::time::Now;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::config::{
    self, Accounts, ChangelogUser, Config, MAX_FILE_BYTES, Parsed, Problem,
};
use coordinatool_policy_core::documents;
use coordinatool_policy_core::documents::IndexerState;
use coordinatool_policy_core::ports;
use coordinatool_policy_index::Database;
use coordinatool_policy_lustre::Lustre;
use coordinatool_system::clock::Clock;
use coordinatool_system::files::read_whole;
use nix::unistd::{Group, User};

pub(crate) const NO_ATIME_WARNING: &str = "this client is mounted with `noatime` or read-only, so it \
    records no reads, and a purge rule treats files as unused if only this client reads them; mount all \
    clients with `relatime` or `atime`";

/// The users and groups of this host's name service.
#[derive(Debug, Clone, Copy)]
pub struct SystemAccounts;

impl Accounts for SystemAccounts {
    fn uid(&self, name: &str) -> Option<u32> {
        Some(User::from_name(name).ok()??.uid.as_raw())
    }

    fn gid(&self, name: &str) -> Option<u32> {
        Some(Group::from_name(name).ok()??.gid.as_raw())
    }
}

impl SystemAccounts {
    pub fn user_name(&self, uid: u32) -> Option<String> {
        Some(User::from_uid(uid.into()).ok()??.name)
    }

    pub fn group_name(&self, gid: u32) -> Option<String> {
        Some(Group::from_gid(gid.into()).ok()??.name)
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock(Clock);

impl ports::Clock for SystemClock {
    fn now(&self) -> Now {
        self.0.now()
    }
}

/// Rejects invalid UTF-8, because an exclusion with a replaced character would no longer match.
pub fn read_text(path: &Path) -> Result<String> {
    let bytes =
        read_whole(path, MAX_FILE_BYTES as u64).with_context(|| format!("cannot read {}", path.display()))?;
    String::from_utf8(bytes).map_err(|error| {
        let valid_start = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid_start.split(|byte| *byte == b'\n').count();
        format!("{}:{line}: invalid character; save the file as UTF-8", path.display()).into()
    })
}

/// The error has one line per problem.
pub fn parse(path: &Path) -> Result<Parsed> {
    config::parse(&read_text(path)?, &SystemAccounts).map_err(|problems| describe(path, &problems).into())
}

/// See [`config::parse_without_rules`].
pub fn load_without_rules(path: &Path) -> Result<Config> {
    config::parse_without_rules(&read_text(path)?).map_err(|problems| describe(path, &problems).into())
}

fn describe(path: &Path, problems: &[Problem]) -> String {
    let lines: Vec<_> = problems.iter().map(|problem| format!("{}:{problem}", path.display())).collect();
    lines.join("\n")
}

/// Like [`parse`], without the warnings.
pub fn load(path: &Path) -> Result<Config> {
    Ok(parse(path)?.config)
}

pub fn open_lustre(config: &Config) -> Result<Lustre> {
    let lustre = Lustre::open(&config.mount, config.scan_threads)?;
    Ok(lustre.with_threads(config.scan_threads, config.scan_threads_scope))
}

/// Opens the index for a command. Fails if it belongs to another file system.
pub fn open_index(config: &Config, lustre: &Lustre) -> Result<Database> {
    let index = Database::open(&config.index(lustre.fsname()))?;
    let state: IndexerState = documents::load(&index, IndexerState::KEY)?;
    state.check_file_system(&lustre.identity()?)?;
    Ok(index)
}

/// Returns the changelog user of each MDT. The result is empty in scan-only mode.
pub fn changelog_users(config: &Config, lustre: &Lustre) -> Result<BTreeMap<MdtIndex, String>> {
    let mdts = mdts_with_changelogs(config, lustre)?;
    mdts.into_iter().map(|mdt| Ok((mdt, changelog_user(config, mdt)?))).collect()
}

pub fn mdts_with_changelogs(config: &Config, lustre: &Lustre) -> ports::Result<Vec<MdtIndex>> {
    if config.changelog_user == ChangelogUser::None { Ok(Vec::new()) } else { lustre.mdts() }
}

pub fn changelog_user(config: &Config, mdt: MdtIndex) -> Result<String> {
    let Some(user) = config.changelog_user.of(mdt) else {
        let message = format!(
            "`changelog_user` has no entry for MDT {}; run `lctl changelog_register` for that MDT, and add \
             the user to the policy file",
            mdt.0
        );
        return Err(message.into());
    };
    Ok(user.to_owned())
}
