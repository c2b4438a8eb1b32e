//! The `users` file, which has one `NAME ROLE SECRET` line per account. It is read on every request, so
//! changes take effect immediately.
//!
//! The secret is an argon2id password hash in PHC format, `$sha256$` followed by a token's digest, or `-` for
//! neither.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use argon2::password_hash::phc::PasswordHash;
use rustix::fs::{FlockOperation, flock};

use super::{Change, Rejection, Role, digest, new_secret, password};
use crate::files;

pub(crate) const MIN_PASSWORD_CHARS: usize = 10;
/// The longest user name that managers and daemons accept.
const MAX_NAME_BYTES: usize = 128;
/// A dummy hash that is verified if the account is unknown or has no password, so that the response time does
/// not reveal which names exist.
const DUMMY_PASSWORD_HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginMethod {
    Password,
    Token,
    Proxy,
}

impl LoginMethod {
    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::Password, Self::Token, Self::Proxy].into_iter().find(|method| method.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Password => "password",
            Self::Token => "token",
            Self::Proxy => "proxy",
        }
    }
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Account {
    pub name: String,
    pub role: Role,
    secret: String,
}

impl Account {
    /// Creates an account without a password or token.
    pub(crate) fn new(name: &str, role: Role) -> io::Result<Self> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len())
            || !name.chars().all(|c| c.is_alphanumeric() || "-_.@".contains(c))
        {
            return Err(io::Error::other(format!(
                "invalid account name {name:?}; use 1 to {MAX_NAME_BYTES} letters, digits or the \
                     characters -_.@"
            )));
        }
        Ok(Self { name: name.to_owned(), role, secret: "-".to_owned() })
    }

    /// Parses the words of one line of the `users` file.
    fn parse(words: &[&str]) -> Option<Self> {
        let &[name, role, secret] = words else { return None };
        Some(Self { name: name.to_owned(), role: role.parse().ok()?, secret: secret.to_owned() })
    }

    pub(crate) fn login_method(&self) -> LoginMethod {
        if self.secret.starts_with("$argon2") {
            LoginMethod::Password
        } else if self.secret.starts_with("$sha256$") {
            LoginMethod::Token
        } else {
            LoginMethod::Proxy
        }
    }

    pub(crate) fn set_password(&mut self, password: &str) -> io::Result<()> {
        if password.chars().count() < MIN_PASSWORD_CHARS {
            return Err(io::Error::other(format!(
                "the password must have at least {MIN_PASSWORD_CHARS} characters"
            )));
        }
        self.secret = password::hash(password).map_err(io::Error::other)?;
        Ok(())
    }

    pub(crate) fn new_token(&mut self) -> io::Result<String> {
        let token = new_secret()?;
        self.secret = secret_of(&token);
        Ok(token)
    }
}

fn secret_of(token: &str) -> String {
    format!("$sha256${}", digest(token))
}

#[derive(Debug)]
pub(crate) struct Accounts {
    path: PathBuf,
}

impl Accounts {
    /// Returns the accounts of a state directory. The directory does not have to exist yet.
    pub(crate) fn of(state: &Path) -> Self {
        Self { path: state.join("users") }
    }

    pub(crate) fn all(&self) -> io::Result<Vec<Account>> {
        let mut accounts = Vec::new();
        for (number, line) in (1..).zip(files::read(&self.path)?.lines()) {
            let words: Vec<_> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
            if words.is_empty() {
                continue;
            }

            let Some(account) = Account::parse(&words) else {
                return Err(io::Error::other(format!(
                    "{}:{number}: invalid line; expected NAME viewer|operator|admin HASH",
                    self.path.display()
                )));
            };
            accounts.push(account);
        }
        Ok(accounts)
    }

    pub(crate) fn named(&self, name: &str) -> io::Result<Option<Account>> {
        Ok(self.all()?.into_iter().find(|account| account.name == name))
    }

    pub(crate) fn with_token(&self, token: &str) -> io::Result<Option<Account>> {
        let secret = secret_of(token);
        Ok(self.all()?.into_iter().find(|account| account.secret == secret))
    }

    /// Returns the account if the password is correct. Password hashing makes this deliberately slow.
    pub(crate) fn with_password(&self, name: &str, password: &str) -> io::Result<Option<Account>> {
        let account = self.named(name)?.filter(|account| account.login_method() == LoginMethod::Password);
        let hash = account.as_ref().map_or(DUMMY_PASSWORD_HASH, |account| &account.secret);
        let hash = PasswordHash::new(hash).map_err(files::at(&self.path))?;

        Ok(if password::is_correct(password, &hash) { account } else { None })
    }

    /// Adds an account, or replaces the one with the same name.
    pub(crate) fn put(&self, account: Account) -> io::Result<()> {
        let _lock = self.lock()?;
        self.replace(&account.name, Some(&account))
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        if self.named(name)?.is_none() {
            return Err(io::Error::other(format!("account {name:?} does not exist")));
        }
        let _lock = self.lock()?;
        self.replace(name, None)
    }

    /// Checks a change against the current accounts and stores it, as one atomic step.
    pub(crate) fn change(
        &self,
        name: &str,
        change: Change,
        has_proxy: bool,
    ) -> io::Result<Result<(), Rejection>> {
        let _lock = self.lock()?;
        match change.resulting_account(name, &self.all()?, has_proxy) {
            Ok(new) => self.replace(name, new.as_ref()).map(Ok),
            Err(rejection) => Ok(Err(rejection)),
        }
    }

    /// Excludes other writers, including the command line, until the result is dropped.
    fn lock(&self) -> io::Result<File> {
        let directory = self.path.with_file_name(".");
        let lock =
            std::fs::create_dir_all(directory.components().as_path()).and_then(|()| File::open(&directory));
        let lock = lock.map_err(files::at(&self.path))?;
        flock(&lock, FlockOperation::LockExclusive)?;
        Ok(lock)
    }

    /// Replaces or removes the line of the account `name`. All other lines, including comments, are
    /// preserved. The caller holds the lock.
    fn replace(&self, name: &str, new: Option<&Account>) -> io::Result<()> {
        let old = files::read(&self.path)?;
        let others = old.lines().filter(|line| line.split_whitespace().next() != Some(name));
        let mut text: String = others.flat_map(|line| [line, "\n"]).collect();
        if let Some(Account { name, role, secret }) = new {
            text += &format!("{name} {} {secret}\n", role.stored_name());
        }
        files::replace(&self.path, text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn each_account_type_accepts_only_its_own_credential() {
        let directory = tempfile::tempdir().unwrap();
        let accounts = Accounts::of(&directory.path().join("new"));
        let [mut anna, mut cron, bert] =
            ["anna", "cron", "bert"].map(|name| Account::new(name, Role::Viewer).unwrap());
        assert!(anna.set_password("short").is_err() && Account::new("a b", Role::Viewer).is_err());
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

    #[test]
    fn the_users_file_keeps_the_role_names_of_earlier_releases() {
        let directory = tempfile::tempdir().unwrap();
        let accounts = Accounts::of(directory.path());
        accounts.put(Account::new("anna", Role::Viewer).unwrap()).unwrap();
        accounts.put(Account::new("bert", Role::Administrator).unwrap()).unwrap();
        assert_eq!(files::read(&accounts.path).unwrap(), "anna reader -\nbert administrator -\n");
        assert_eq!(accounts.named("bert").unwrap().unwrap().role, Role::Administrator);
    }
}
