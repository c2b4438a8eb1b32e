//! The work of the host that has the site file: it keeps the keys, and directs the other hosts.

mod authorities;
pub(crate) mod cross_check;
pub(crate) mod keys;
pub(crate) mod remote;
pub(crate) mod rollout;

pub(crate) use self::authorities::Stage;
