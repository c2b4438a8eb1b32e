//! The rules for changing accounts in the web UI. The command line is exempt, so root can always restore
//! access.

use super::{Account, LoginMethod, Role};

/// A change to one account. It is applied to the current `users` file, which may differ from the one that the
/// form was rendered from.
pub(crate) enum Change {
    Add(Account),
    SetRole(Role),
    /// Replaces the password or token, provided that the account is still equal to `old`.
    SetSecret {
        old: Account,
        new: Account,
    },
    Remove,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("an account with this name already exists")]
    Exists,
    #[error("the account no longer exists")]
    Missing,
    #[error("another request changed the account in the meantime; try again")]
    Outdated,
    #[error("this is the last administrator who can log in; give another user the role admin first")]
    LastAdministrator,
}

impl Change {
    /// Returns the new state of the account `name`, or `None` if it is to be removed. `has_proxy` is whether
    /// a reverse proxy is configured.
    ///
    /// Nothing is stored here. Rejects a change that takes away the last administrator who can log in with a
    /// browser.
    pub(super) fn resulting_account(
        self,
        name: &str,
        accounts: &[Account],
        has_proxy: bool,
    ) -> Result<Option<Account>, Rejection> {
        let current = accounts.iter().find(|account| account.name == name);
        let new = match (self, current) {
            (Self::Add(new), None) => Some(new),
            (Self::Add(_), Some(_)) => return Err(Rejection::Exists),
            (_, None) => return Err(Rejection::Missing),
            (Self::SetRole(role), Some(current)) => {
                let mut new = current.clone();
                new.role = role;
                Some(new)
            }
            // `new` replaces the whole account, which would undo any change made after `old` was read. So the
            // account must still be equal to `old`.
            (Self::SetSecret { old, new }, Some(current)) if old == *current => Some(new),
            (Self::SetSecret { .. }, Some(_)) => return Err(Rejection::Outdated),
            (Self::Remove, Some(_)) => None,
        };

        // Somebody must remain who can undo the change in the web UI.
        if current.is_some_and(|account| can_manage_accounts(account, has_proxy)) {
            let mut remaining = accounts.iter().filter(|account| account.name != name).chain(&new);
            if !remaining.any(|account| can_manage_accounts(account, has_proxy)) {
                return Err(Rejection::LastAdministrator);
            }
        }
        Ok(new)
    }
}

fn can_manage_accounts(account: &Account, has_proxy: bool) -> bool {
    let can_log_in = match account.login_method() {
        LoginMethod::Password => true,
        LoginMethod::Proxy => has_proxy,
        LoginMethod::Token => false,
    };
    can_log_in && account.role == Role::Administrator
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_neither_overwrite_other_changes_nor_lock_administrators_out() {
        let admin = |name| Account::new(name, Role::Administrator).unwrap();
        let mut all = ["anna", "script", "proxied"].map(admin);
        all[0].set_password("correct horse").unwrap();
        all[1].new_token().unwrap();
        for (name, change, has_proxy, wanted) in [
            ("anna", Change::Remove, false, Err(Rejection::LastAdministrator)),
            ("anna", Change::SetRole(Role::Operator), false, Err(Rejection::LastAdministrator)),
            ("anna", Change::SetRole(Role::Operator), true, Ok(Some(Role::Operator))),
            ("anna", Change::SetRole(Role::Administrator), false, Ok(Some(Role::Administrator))),
            ("script", Change::Remove, false, Ok(None)),
            ("anna", Change::Add(admin("anna")), true, Err(Rejection::Exists)),
            ("gone", Change::SetRole(Role::Viewer), true, Err(Rejection::Missing)),
            (
                "anna",
                Change::SetSecret { old: admin("anna"), new: admin("anna") },
                true,
                Err(Rejection::Outdated),
            ),
        ] {
            assert_eq!(
                change.resulting_account(name, &all, has_proxy).map(|new| new.map(|new| new.role)),
                wanted,
                "{name}"
            );
        }
    }
}
