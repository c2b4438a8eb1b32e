//! Who may look: accounts in a file, and who is logged in.
//!
//! The file has a line for each account: name, role, and what its password was made into (argon2id, in PHC's form). It is read at
//! each login, so a change counts at once.

use std::collections::HashMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use parking_lot::Mutex;
use rustix::rand::{GetRandomFlags, getrandom};

/// How long somebody stays logged in who does nothing.
const IDLE: Duration = Duration::from_secs(12 * 3600);
/// Wrong passwords for one name, after which it is not tried for a while: so many, and for how long.
const WRONG: (u32, Duration) = (5, Duration::from_secs(60));
/// Names of which wrong passwords are remembered, and people who are logged in.
const MAX_REMEMBERED: usize = 10_000;
/// The shortest password.
const MIN_PASSWORD: usize = 10;
/// The only role there is: to look.
const READER: &str = "reader";

/// The file of accounts.
#[derive(Debug, Clone)]
pub struct Accounts {
    path: PathBuf,
}

impl Accounts {
    /// Those of a directory, which may not be there yet.
    pub fn of(directory: &Path) -> Self {
        Self { path: directory.join("users") }
    }

    /// The lines of the file: name, role and hash.
    fn lines(&self) -> io::Result<Vec<[String; 3]>> {
        let text = match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let lines =
            text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
        let parse = |(number, line): (usize, &str)| {
            let words: Vec<String> = line.split_ascii_whitespace().map(str::to_owned).collect();
            let wrong = || io::Error::other(format!("line {}: not NAME {READER} HASH", number + 1));
            words.try_into().ok().filter(|[_, role, _]: &[String; 3]| role == READER).ok_or_else(wrong)
        };
        lines.map(parse).collect()
    }

    /// The names of all accounts.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.lines()?.into_iter().map(|[name, ..]| name).collect())
    }

    /// Whether the password is that of an account. Takes a while on purpose.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn knows(&self, name: &str, password: &str) -> io::Result<bool> {
        let lines = self.lines()?;
        let found = lines.iter().find(|[known, ..]| known == name);
        // An unknown name takes as long.
        const NOBODY: &str = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
        let hash = found.map_or(NOBODY, |[_, _, hash]| hash);
        let hash = PasswordHash::new(hash).map_err(|error| io::Error::other(format!("{name}: {error}")))?;
        Ok(Argon2::default().verify_password(password.as_bytes(), &hash).is_ok() && found.is_some())
    }

    /// Adds an account, or gives one another password.
    ///
    /// # Errors
    /// When name or password will not do, or the file cannot be written.
    pub fn add(&self, name: &str, password: &str) -> Result<(), String> {
        let is_plain = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
        if name.is_empty() || !name.chars().all(is_plain) {
            return Err(format!("{name:?} is no name: letters, digits and -_.@"));
        }
        if password.chars().count() < MIN_PASSWORD {
            return Err(format!("a password has {MIN_PASSWORD} characters or more"));
        }
        let hash = Argon2::default().hash_password(password.as_bytes()).map_err(|error| error.to_string())?;
        self.change(name, Some(hash.to_string()))
    }

    /// Takes an account away. Who is logged in stays so until the program is restarted.
    ///
    /// # Errors
    /// When there is none, or the file cannot be written.
    pub fn remove(&self, name: &str) -> Result<(), String> {
        let names = self.names().map_err(|error| self.failed(&error))?;
        if !names.iter().any(|known| known == name) {
            return Err(format!("there is no account {name:?}"));
        }
        self.change(name, None)
    }

    fn change(&self, name: &str, hash: Option<String>) -> Result<(), String> {
        let mut lines = self.lines().map_err(|error| self.failed(&error))?;
        lines.retain(|[known, ..]| known != name);
        lines.extend(hash.map(|hash| [name.to_owned(), READER.to_owned(), hash]));
        let text: String = lines.iter().map(|line| line.join(" ") + "\n").collect();
        let directory = self.path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(directory).map_err(|error| self.failed(&error))?;
        let new = self.path.with_extension("new");
        let write = || {
            let mut file =
                OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            // Root adds accounts, and the page runs as whoever owns the directory.
            let owner = fs::metadata(directory)?;
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
            fs::rename(&new, &self.path)
        };
        write().map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> String {
        format!("{}: {error}", self.path.display())
    }
}

/// Who is logged in.
#[derive(Debug, Clone, Default)]
pub struct Sessions(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// By what their browser shows: who, and when it did so last.
    sessions: HashMap<String, (String, Instant)>,
    /// Wrong passwords by name, and when the last one came.
    wrong: HashMap<String, (u32, Instant)>,
}

impl Sessions {
    /// Whether a password for this name is tried at all.
    pub fn may_try(&self, name: &str) -> bool {
        let known = self.0.lock();
        known.wrong.get(name).is_none_or(|(count, last)| *count < WRONG.0 || last.elapsed() > WRONG.1)
    }

    /// A wrong password came for a name.
    pub fn was_wrong(&self, name: &str) {
        let mut known = self.0.lock();
        known.wrong.retain(|_, (_, last)| last.elapsed() <= WRONG.1);
        if known.wrong.len() < MAX_REMEMBERED {
            let (count, last) = known.wrong.entry(name.to_owned()).or_insert((0, Instant::now()));
            (*count, *last) = (*count + 1, Instant::now());
        }
    }

    /// Logs somebody in. Returns what the browser has to show from now on.
    ///
    /// # Errors
    /// When the kernel has no random numbers.
    pub fn begin(&self, name: &str) -> io::Result<String> {
        let mut bytes = [0_u8; 32];
        if getrandom(&mut bytes, GetRandomFlags::empty())? < bytes.len() {
            return Err(io::Error::other("the kernel gave too few random bytes"));
        }
        let token: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let mut known = self.0.lock();
        known.wrong.remove(name);
        known.sessions.retain(|_, (_, last)| last.elapsed() <= IDLE);
        if known.sessions.len() >= MAX_REMEMBERED {
            return Err(io::Error::other("too many people are logged in"));
        }
        known.sessions.insert(token.clone(), (name.to_owned(), Instant::now()));
        Ok(token)
    }

    /// Who shows this.
    pub fn who(&self, token: &str) -> Option<String> {
        let mut known = self.0.lock();
        let (name, last) = known.sessions.get_mut(token).filter(|(_, last)| last.elapsed() <= IDLE)?;
        *last = Instant::now();
        Some(name.clone())
    }

    /// Logs whoever shows this out.
    pub fn end(&self, token: &str) {
        self.0.lock().sessions.remove(token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_of_a_file() {
        use std::os::unix::fs::PermissionsExt;

        let directory = tempfile::tempdir().unwrap();
        let accounts = Accounts::of(directory.path());
        assert!(!accounts.knows("anna", "correct horse").unwrap());
        accounts.add("anna", "correct horse").unwrap();
        accounts.add("bert", "battery staple").unwrap();
        assert!(accounts.knows("anna", "correct horse").unwrap());
        assert!(!accounts.knows("anna", "battery staple").unwrap());
        accounts.add("anna", "another one").unwrap();
        assert!(!accounts.knows("anna", "correct horse").unwrap());
        assert_eq!(accounts.names().unwrap(), ["bert", "anna"]);
        assert_eq!(accounts.path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        accounts.remove("bert").unwrap();
        assert!(!accounts.knows("bert", "battery staple").unwrap());
        for (name, password) in [("a b", "correct horse"), ("", "correct horse"), ("anna", "short")] {
            assert!(accounts.add(name, password).is_err(), "{name}");
        }
        assert!(accounts.remove("nobody").is_err());
    }

    #[test]
    fn sessions_begin_and_end() {
        let sessions = Sessions::default();
        let token = sessions.begin("anna").unwrap();
        assert_eq!(sessions.who(&token).as_deref(), Some("anna"));
        assert_ne!(sessions.begin("anna").unwrap(), token);
        sessions.end(&token);
        assert_eq!(sessions.who(&token), None);
        for _ in 0..WRONG.0 {
            assert!(sessions.may_try("anna"));
            sessions.was_wrong("anna");
        }
        assert!(!sessions.may_try("anna") && sessions.may_try("bert"));
    }
}
