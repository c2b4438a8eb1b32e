//! Who somebody is, and what they may do.

mod accounts;
mod sessions;

use std::str::FromStr;
use std::{fmt, io};

pub use accounts::{Account, Accounts};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use clap::ValueEnum;
use ring::rand::{SecureRandom, SystemRandom};
pub use sessions::{LoginLimits, Sessions};

/// Each may do what those before it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Role {
    /// Look
    Reader,
    /// Also move, stop, drain, retry, acknowledge, and change dashboards
    Operator,
    /// Also fence, power, take over
    Administrator,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        ValueEnum::from_str(text, true)
            .map_err(|_| format!("{text:?} is none of reader, operator and administrator"))
    }
}

/// Who makes a request.
#[derive(Debug, Clone)]
pub struct User {
    pub name: String,
    pub role: Role,
    /// What their forms must carry, which no other site can know. Scripts with a token need none.
    pub form_token: Option<String>,
}

/// 256 bits that nobody can guess.
fn new_secret() -> io::Result<String> {
    let mut bytes = [0; 32];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the kernel gives no random numbers"))?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

/// SHA-256. Secrets are kept and compared as this, so that neither a file nor the time of a comparison tells them.
pub fn digest(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}
