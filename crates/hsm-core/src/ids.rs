//! The ids of the entries of the coordinator's tables.
//!
//! An id is an index that is reused after its entry was removed. Ids never leave the crate and are never
//! stored. Each kind has a value `NONE` in place of an `Option`, which would double the size of an id in
//! every request and every class key.

use coordinatool_hsm_protocol::index::NIL;

/// An index into one table.
pub(crate) trait Id: Copy + Ord {
    fn new(raw: u32) -> Self;

    fn raw(self) -> u32;

    fn index(self) -> usize;

    /// Returns the id `count` positions after this one.
    fn advanced(self, count: u32) -> Self {
        Self::new(self.raw().saturating_add(count))
    }

    /// Iterates over the ids from this one up to `end`, which is excluded.
    fn until(self, end: Self) -> impl Iterator<Item = Self> {
        (self.raw()..end.raw()).map(Self::new)
    }
}

// `inline(always)` also applies to unoptimized builds, in which tests and simulations call these methods most
// often.
macro_rules! ids {
    ($($(#[$doc:meta])* $name:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub(crate) struct $name(u32);

        #[allow(dead_code, reason = "not every kind of id needs every item")]
        impl $name {
            /// The lowest id. It is also the default.
            pub(crate) const FIRST: Self = Self(0);
            /// Refers to no entry. It sorts after all other ids.
            pub(crate) const NONE: Self = Self(NIL);

            #[inline(always)]
            pub(crate) fn is_none(self) -> bool {
                self.0 == NIL
            }

            #[inline(always)]
            pub(crate) fn is_some(self) -> bool {
                self.0 != NIL
            }
        }

        impl Id for $name {
            fn new(raw: u32) -> Self {
                Self(raw)
            }

            fn raw(self) -> u32 {
                self.0
            }

            #[inline(always)]
            fn index(self) -> usize {
                self.0 as usize
            }
        }
    )*};
}

ids! {
    /// A request.
    Handle,
    /// The interned data of requests.
    DataId,
    /// A connected peer, or a disconnected mover.
    MoverId,
    /// A mover name. It can exist while no mover of that name is connected.
    HostId,
    /// The set of hosts that a host mapping names.
    HostSetId,
    /// A class: the requests that every scheduling decision treats alike.
    ClassId,
    /// The tag of a batch.
    TagId,
    /// The fair share of one user, group, project, job or hint value.
    ShareId,
    /// A tape or other medium that the locator named.
    TapeId,
    /// A reporting file.
    ReportId,
}

impl TapeId {
    /// Placeholder for requests that the locator has not located yet.
    pub(crate) const AWAITING_LOCATOR: Self = Self::FIRST;
    /// Placeholder for a request whose location is outdated, for example after a configuration change.
    pub(crate) const OUTDATED: Self = Self(NIL - 1);
}
