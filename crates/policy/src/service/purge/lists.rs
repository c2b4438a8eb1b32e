//! The text of the published lists.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use coordinatool_cli_common::text::{shown, span};
use coordinatool_policy_core::file::ROOT_UID;
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::{Draft, Error, PublishedLists, PurgeLists, Result};
use coordinatool_policy_core::purge::{ListedFile, Purge};
use coordinatool_policy_lustre::{ListFiles, LookupError, Lustre, User, UserView};

use super::local_time;
use crate::service::engine::Engine;

pub(in crate::service) struct Lists<'a> {
    engine: &'a Engine,
    lustre: &'a Lustre,
    /// What the owner of the current draft may learn.
    visible_paths: RefCell<VisiblePaths>,
}

enum VisiblePaths {
    All,
    /// The name service does not know the owner, so the owner's groups are unknown.
    None,
    OfUser(Box<UserView>),
}

impl<'a> Lists<'a> {
    pub(in crate::service) fn new(engine: &'a Engine) -> Self {
        Self { engine, lustre: &engine.lustre, visible_paths: RefCell::new(VisiblePaths::None) }
    }

    fn files(&self) -> ListFiles<'a> {
        ListFiles(self.lustre)
    }

    fn paths_visible_to(&self, owner: u32) -> Result<VisiblePaths> {
        match User::look_up(owner) {
            _ if owner == ROOT_UID => Ok(VisiblePaths::All),
            Ok(user) => Ok(VisiblePaths::OfUser(Box::new(self.lustre.view_of(user)?))),
            Err(LookupError::Unknown(_)) => Ok(VisiblePaths::None),
            Err(error) => Err(Error::Lustre(format!("cannot write the list of the user {owner}: {error}"))),
        }
    }

    /// Returns the path as the list shows it, or `None` if the owner could not find it in the file system.
    fn shown_path(&self, login_mount: &Path, path: &[u8]) -> Result<Option<String>> {
        let absolute = login_mount.join(OsStr::from_bytes(path));
        let may_learn = match &mut *self.visible_paths.borrow_mut() {
            VisiblePaths::All => true,
            VisiblePaths::None => false,
            VisiblePaths::OfUser(view) => view.may_learn(path).map_err(|error| {
                Error::Lustre(format!("cannot read the permissions above {}: {error}", shown(&absolute)))
            })?,
        };
        Ok(if may_learn { Some(shown(&absolute)) } else { None })
    }
}

impl PurgeLists for Lists<'_> {
    fn rules(&self) -> Result<Vec<String>> {
        self.files().rules()
    }

    fn withdraw(&self, rule: &str) -> Result<()> {
        self.files().withdraw(rule)
    }

    fn discard_drafts(&self, rule: &str) -> Result<PublishedLists> {
        self.files().discard_drafts(rule)
    }

    fn add_marker(&self, rule: &str, marker: u64) -> Result<()> {
        self.files().add_marker(rule, marker)
    }

    fn remove_marker(&self, rule: &str, marker: u64) -> Result<()> {
        self.files().remove_marker(rule, marker)
    }

    fn start_draft(&self, rule: &Rule, owner: u32) -> Result<Draft> {
        let visible_paths = self.paths_visible_to(owner)?;
        let is_owner_known = !matches!(visible_paths, VisiblePaths::None);
        self.visible_paths.replace(visible_paths);

        let id = coordinatool_system::random()
            .map_err(|error| Error::Lustre(format!("cannot name a list: {error}")))?;
        let draft = Draft { rule: rule.name.clone(), owner, id, is_owner_known };
        self.files().create_draft(&draft, &rule.action.purge().map(header).unwrap_or_default())?;
        Ok(draft)
    }

    fn append(&self, draft: &Draft, files: &[(ListedFile, Option<Vec<u8>>)]) -> Result<()> {
        // In this order, the check of the permissions reads each directory once.
        let mut files: Vec<_> = files.iter().collect();
        files.sort_by_key(|(_, path)| path);

        let config = self.engine.config();
        let mut text = String::new();
        for (file, path) in files {
            let path =
                path.as_deref().map(|path| self.shown_path(&config.login_mount, path)).transpose()?.flatten();
            let path = path.as_deref().unwrap_or("-");
            text += &format!("{}\t{}\t{}\t{path}\n", local_time(file.due), file.size, file.fid);
        }
        self.files().append(draft, &text)
    }

    fn publish(&self, draft: &Draft) -> Result<()> {
        self.visible_paths.replace(VisiblePaths::None);
        self.files().publish(draft)
    }
}

fn header(purge: &Purge) -> String {
    let age = span(purge.age.unwrap_or_default());
    let (used, to_use) = if purge.ignore_atime { ("changed", "change") } else { ("used", "use") };
    let mut lines = vec![
        format!("These files of yours have not been {used} for {age}. Each can be deleted from its date."),
        format!(
            "A file that you {to_use} before then is kept, although it can stay in this list until its date."
        ),
    ];
    if !purge.ignore_atime {
        lines.push(
            "A read through a read-only mount, as with `apptainer -B DIR:DIR:ro`, does not count as a use."
                .to_owned(),
        );
    }
    if !purge.quarantine.is_zero() {
        lines.push(format!("A deleted file can be undeleted for {}.", span(purge.quarantine)));
    }
    lines.push("The path is - if the file is in a directory that you cannot list.".to_owned());
    lines.push("date\tbytes\tFID\tpath".to_owned());
    lines.iter().map(|line| format!("# {line}\n")).collect()
}
