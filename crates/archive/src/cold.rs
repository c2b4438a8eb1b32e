//! Copies in cold storage, such as S3 Glacier. Such a copy can be read only after a *recall*, which takes
//! minutes to days and costs money.

use std::fmt;
use std::sync::Arc;

use crate::Result;

/// Whether a copy can be read at once, according to its destination. Only a read is proof: some servers
/// recall a copy by themselves while the reader waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Readiness {
    #[default]
    Online,
    /// The copy is cold, and its recall is running.
    Recalling,
    Cold,
}

/// A destination that can recall its copies.
pub trait ColdStorage: Send + Sync {
    /// A URL without secrets, which is the same on all movers.
    fn name(&self) -> String;

    /// How many bytes all movers together may recall from this destination in one day.
    fn daily_limit_bytes(&self) -> u64;

    /// Starts the recall of the copy at `location`, unless it is running already. Does not wait for it.
    fn recall(&self, location: &str) -> Result<()>;
}

/// A copy that its destination has refused to read, because it is in cold storage.
#[derive(Clone)]
pub struct ColdCopy {
    pub location: String,
    /// The stored length, which a recall is billed for. The object of a sparse file is shorter than the file.
    pub bytes: u64,
    pub is_recalling: bool,
    /// The result of [`Self::recall`], if that was called.
    pub recall_result: Option<Result<()>>,
    pub storage: Arc<dyn ColdStorage>,
}

impl ColdCopy {
    /// Starts the recall. The caller is responsible for the daily limit.
    pub fn recall(&mut self) -> Result<()> {
        let result = self.storage.recall(&self.location);
        self.is_recalling |= result.is_ok();
        self.recall_result = Some(result.clone());
        result
    }
}

impl PartialEq for ColdCopy {
    fn eq(&self, other: &Self) -> bool {
        self.location == other.location && self.is_recalling == other.is_recalling
    }
}

impl Eq for ColdCopy {}

impl fmt::Debug for ColdCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ColdCopy")
            .field("location", &self.location)
            .field("bytes", &self.bytes)
            .field("is_recalling", &self.is_recalling)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for ColdCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the copy {} is in cold storage", self.location)?;
        if self.is_recalling {
            f.write_str(", and its recall is running")?;
        }
        Ok(())
    }
}
