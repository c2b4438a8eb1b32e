//! The file `users`: a line of `NAME ROLE SECRET` for each account. It is read for each request, so a change counts at once.
//!
//! The secret is a password's argon2id hash in PHC's form, `$sha256$` and a token's digest, or `-`.

use std::io;
use std::path::{Path, PathBuf};

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use rustix::fs::{FlockOperation, flock};

use super::{Role, digest, new_secret};
use crate::files;

/// The shortest password, in characters.
const MIN_PASSWORD: usize = 10;
/// The longest name that managers and daemons take, in bytes.
const MAX_NAME: usize = 128;
/// Tried where there is no password, so that a name that is not known takes as long.
const NO_PASSWORD: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub role: Role,
    secret: String,
}

impl Account {
    /// Without a password or token.
    pub fn new(name: &str, role: Role) -> io::Result<Self> {
        if !(1..=MAX_NAME).contains(&name.len())
            || !name.chars().all(|c| c.is_alphanumeric() || "-_.@".contains(c))
        {
            return Err(io::Error::other(format!(
                "{name:?} is no name: up to {MAX_NAME} letters, digits and -_.@"
            )));
        }
        Ok(Self { name: name.to_owned(), role, secret: "-".to_owned() })
    }

    pub fn set_password(&mut self, password: &str) -> io::Result<()> {
        if password.chars().count() < MIN_PASSWORD {
            return Err(io::Error::other(format!("a password has {MIN_PASSWORD} characters or more")));
        }
        self.secret =
            Argon2::default().hash_password(password.as_bytes()).map_err(io::Error::other)?.to_string();
        Ok(())
    }

    pub fn new_token(&mut self) -> io::Result<String> {
        new_secret().inspect(|token| self.secret = secret_of(token))
    }
}

fn secret_of(token: &str) -> String {
    format!("$sha256${}", digest(token))
}

#[derive(Debug)]
pub struct Accounts {
    path: PathBuf,
}

impl Accounts {
    /// Those of a state directory, which may not be there yet.
    pub fn of(state: &Path) -> Self {
        Self { path: state.join("users") }
    }

    pub fn all(&self) -> io::Result<Vec<Account>> {
        let mut all = Vec::new();
        for (number, line) in (1..).zip(files::read(&self.path)?.lines()) {
            let wrong = || {
                io::Error::other(format!(
                    "{}:{number}: not NAME reader|operator|administrator HASH",
                    self.path.display()
                ))
            };
            match line.split_whitespace().take_while(|word| !word.starts_with('#')).collect::<Vec<_>>()[..] {
                [] => {}
                [name, role, secret] => all.push(Account {
                    name: name.into(),
                    role: role.parse().map_err(|_| wrong())?,
                    secret: secret.into(),
                }),
                _ => return Err(wrong()),
            }
        }
        Ok(all)
    }

    pub fn named(&self, name: &str) -> io::Result<Option<Account>> {
        Ok(self.all()?.into_iter().find(|account| account.name == name))
    }

    pub fn with_token(&self, token: &str) -> io::Result<Option<Account>> {
        let secret = secret_of(token);
        Ok(self.all()?.into_iter().find(|account| account.secret == secret))
    }

    /// Takes a while on purpose.
    pub fn with_password(&self, name: &str, password: &str) -> io::Result<Option<Account>> {
        let account = self.named(name)?.filter(|account| account.secret.starts_with("$argon2"));
        let hash = PasswordHash::new(account.as_ref().map_or(NO_PASSWORD, |account| &account.secret))
            .map_err(files::at(&self.path))?;
        Ok(Argon2::default().verify_password(password.as_bytes(), &hash).ok().and(account))
    }

    /// Adds or replaces one.
    pub fn put(&self, account: Account) -> io::Result<()> {
        self.replace(&account.name, Some(&account))
    }

    pub fn remove(&self, name: &str) -> io::Result<()> {
        self.named(name)?.ok_or_else(|| io::Error::other(format!("there is no account {name:?}")))?;
        self.replace(name, None)
    }

    /// Other lines stay as they are, comments too.
    fn replace(&self, name: &str, new: Option<&Account>) -> io::Result<()> {
        let directory = self.path.with_file_name(".");
        let lock = std::fs::create_dir_all(directory.components().as_path())
            .and_then(|()| std::fs::File::open(&directory));
        let lock = lock.map_err(files::at(&self.path))?;
        flock(&lock, FlockOperation::LockExclusive)?;
        let old = files::read(&self.path)?;
        let others = old.lines().filter(|line| line.split_whitespace().next() != Some(name));
        let mut text: String = others.flat_map(|line| [line, "\n"]).collect();
        text.extend(new.map(|Account { name, role, secret }| format!("{name} {role} {secret}\n")));
        files::replace(&self.path, text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn each_kind_of_account_has_its_one_way_in() {
        let directory = tempfile::tempdir().unwrap();
        let accounts = Accounts::of(&directory.path().join("new"));
        let [mut anna, mut cron, bert] =
            ["anna", "cron", "bert"].map(|name| Account::new(name, Role::Reader).unwrap());
        assert!(anna.set_password("short").is_err() && Account::new("a b", Role::Reader).is_err());
        anna.set_password("correct horse").unwrap();
        let token = cron.new_token().unwrap();
        [anna, cron, bert].into_iter().for_each(|account| accounts.put(account).unwrap());
        assert!(accounts.with_password("anna", "correct horse").unwrap().is_some());
        for (name, password) in
            [("anna", "wrong"), ("nobody", "correct horse"), ("cron", &token), ("bert", "-"), ("bert", "")]
        {
            assert!(accounts.with_password(name, password).unwrap().is_none(), "{name}");
        }
        assert_eq!(accounts.with_token(&token).unwrap().unwrap().name, "cron");
        assert!(accounts.with_token("-").unwrap().is_none());
        assert!(!files::read(&accounts.path).unwrap().contains(&token));
        assert_eq!(accounts.path.metadata().unwrap().mode() & 0o777, 0o600);
    }
}
