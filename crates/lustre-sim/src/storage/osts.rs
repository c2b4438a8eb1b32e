//! The OSTs, their pools, and the choice of an OST for new data.

use serde::{Deserialize, Serialize};

use crate::mdt::{Behaviour, Errno};

const BLOCK_BYTES: u32 = 4096;
/// `LOV_MAXPOOLNAME`.
const MAX_POOL_NAME_BYTES: usize = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Health {
    Healthy,
    Degraded,
    ReadOnly,
    Down,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Ost {
    pub size_bytes: u64,
    /// Used space that belongs to no file.
    pub other_bytes: u64,
    pub health: Health,
}

/// Changes to an OST. `None` keeps the current value.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, clap::Args)]
pub struct OstSettings {
    /// Capacity in bytes.
    #[arg(long = "size", value_name = "BYTES")]
    pub size_bytes: Option<u64>,
    /// Space to report as used in addition to the files.
    #[arg(long, value_name = "BYTES")]
    pub other_bytes: Option<u64>,
    /// The state that the OST reports.
    #[arg(long)]
    pub health: Option<Health>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct OstUsage {
    pub size_bytes: u64,
    /// At most `size_bytes`.
    pub used_bytes: u64,
    pub health: Health,
}

impl OstUsage {
    /// Returns `struct obd_statfs`, or the error of `lov_iocontrol` for an inactive OST.
    pub fn to_statfs(self) -> Result<Vec<u8>, Errno> {
        const OS_STATFS_DEGRADED: u32 = 0x1;
        const OS_STATFS_READONLY: u32 = 0x2;
        const OS_STATFS_ENOSPC: u32 = 0x20;
        let mut state = match self.health {
            Health::Healthy => 0,
            Health::Degraded => OS_STATFS_DEGRADED,
            Health::ReadOnly => OS_STATFS_READONLY,
            Health::Down => return Err(Errno::NODATA),
        };
        let blocks = self.size_bytes / u64::from(BLOCK_BYTES);
        let free_blocks = (self.size_bytes - self.used_bytes) / u64::from(BLOCK_BYTES);
        if free_blocks == 0 {
            state |= OS_STATFS_ENOSPC;
        }
        let mut out = vec![0; crate::protocol::STATFS_BYTES];
        out[8..32].copy_from_slice(&[blocks, free_blocks, free_blocks].map(u64::to_ne_bytes).concat());
        out[88..92].copy_from_slice(&BLOCK_BYTES.to_ne_bytes());
        out[104..108].copy_from_slice(&state.to_ne_bytes());
        Ok(out)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Pool {
    pub name: String,
    pub osts: Vec<u32>,
}

/// The requested location of new data.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Placement {
    pub pool: Option<String>,
    pub ost: Option<u32>,
}

#[derive(Debug)]
pub struct Osts {
    targets: Vec<Ost>,
    pools: Vec<Pool>,
    allocations: usize,
}

impl Osts {
    pub fn new(count: u32, size_bytes: u64) -> Self {
        let ost = Ost { size_bytes, other_bytes: 0, health: Health::Healthy };
        Self { targets: vec![ost; count as usize], pools: Vec::new(), allocations: 0 }
    }

    pub fn targets(&self) -> &[Ost] {
        &self.targets
    }

    pub fn pools(&self) -> &[Pool] {
        &self.pools
    }

    pub fn configure(&mut self, index: u32, settings: OstSettings) -> Result<(), Errno> {
        let ost = self.targets.get_mut(index as usize).ok_or(Errno::NODEV)?;
        ost.size_bytes = settings.size_bytes.unwrap_or(ost.size_bytes);
        ost.other_bytes = settings.other_bytes.unwrap_or(ost.other_bytes);
        ost.health = settings.health.unwrap_or(ost.health);
        Ok(())
    }

    fn pool(&self, name: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.name == name)
    }

    pub fn create_pool(&mut self, name: &str) -> Result<(), Errno> {
        let is_valid = (1..=MAX_POOL_NAME_BYTES).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
        if !is_valid {
            return Err(Errno::INVAL);
        }
        if self.pool(name).is_some() {
            return Err(Errno::EXIST);
        }
        self.pools.push(Pool { name: name.to_owned(), osts: Vec::new() });
        Ok(())
    }

    pub fn add_to_pool(&mut self, name: &str, index: u32) -> Result<(), Errno> {
        let pool = self.pools.iter_mut().find(|pool| pool.name == name).ok_or(Errno::NOENT)?;
        if index as usize >= self.targets.len() {
            return Err(Errno::NODEV);
        }
        if pool.osts.contains(&index) {
            return Err(Errno::EXIST);
        }
        pool.osts.push(index);
        Ok(())
    }

    /// Returns whether the requested pool and OST exist.
    pub fn is_valid(&self, placement: &Placement, behaviour: Behaviour) -> bool {
        placement.pool.as_ref().is_none_or(|name| behaviour.lfs_of_2_15 || self.pool(name).is_some())
            && placement.ost.is_none_or(|index| (index as usize) < self.targets.len())
    }

    /// Chooses OSTs in turn, preferring healthy ones that are not in `avoided`. Like Lustre, it treats an empty
    /// pool as all OSTs.
    pub fn allocate(&mut self, placement: &Placement, avoided: &[u32]) -> u32 {
        if let Some(index) = placement.ost {
            return index;
        }
        let mut candidates = match placement.pool.as_ref().and_then(|name| self.pool(name)) {
            Some(pool) if !pool.osts.is_empty() => pool.osts.clone(),
            _ => (0..self.targets.len() as u32).collect(),
        };
        let first = self.allocations % candidates.len().max(1);
        candidates.rotate_left(first);
        self.allocations += 1;
        let drawbacks =
            |index: &u32| (self.targets[*index as usize].health != Health::Healthy, avoided.contains(index));
        candidates.into_iter().min_by_key(drawbacks).unwrap_or(0)
    }
}

pub fn ost_uuid(fsname: &str, index: u32) -> String {
    format!("{fsname}-OST{index:04x}_UUID")
}
