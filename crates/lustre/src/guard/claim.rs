//! A daemon's claim on a file system, encoded in a file name.
//!
//! The name holds the whole claim, so creating a claim is atomic and needs no OST. `ls` also shows which
//! daemon is serving: `host=hsm1,pid=812,archives=all,lock=flock,machine=1a2b3c4d,client=UUID`. Daemons of
//! different versions read each other's claims, so these keys must stay. Unknown keys are ignored. An unknown
//! value gets the meaning that makes a conflict between two daemons more likely.

use std::fmt;
use std::ops::RangeInclusive;

use coordinatool_hsm_protocol::copytools::MAX_UUID_BYTES;

const NAME_MAX: usize = 255;
/// Maximum length of the list of archive ids in the file name. With a host name of 64 bytes, this limit keeps
/// the file name below `NAME_MAX` (255).
const MAX_ARCHIVES_BYTES: usize = 110;

/// One daemon's claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    host: String,
    pub(super) pid: i32,
    /// The archive ids that the daemon serves. Empty means all of them.
    archives: Vec<RangeInclusive<u32>>,
    /// Whether the daemon holds a lock on the claim file that other Lustre clients can see.
    pub(super) locked: bool,
    /// An id that combines the host's boot id and the daemon's PID namespace. The `pid` values of two claims
    /// can be compared only if this id is the same in both.
    pub(super) machine: String,
    /// The UUID of the daemon's Lustre client mount. The claims of earlier versions do not have it.
    client: Option<String>,
    /// The id of the daemon's failover group, if `failover` is on.
    pub(super) group: Option<String>,
}

impl Claim {
    pub(super) fn new(host: &str, pid: i32, archive_ids: &[u32], machine: String) -> Self {
        let mut claim = Self {
            host: sanitize(host),
            pid,
            archives: Vec::new(),
            locked: false,
            machine,
            client: None,
            group: None,
        };
        // Lustre treats archive id 0 as "any".
        if !archive_ids.contains(&0) {
            claim.archives = archive_ids.iter().map(|id| *id..=*id).collect();
        }
        if claim.archives_text().len() > MAX_ARCHIVES_BYTES
            && let (Some(first), Some(last)) = (archive_ids.iter().min(), archive_ids.iter().max())
        {
            claim.archives = vec![RangeInclusive::new(*first, *last)];
        }
        claim
    }

    /// Returns `None` for a file name that is not a claim.
    pub fn parse(name: &str) -> Option<Self> {
        let value = |key: &str| name.split(',').find_map(|field| field.strip_prefix(key)?.strip_prefix('='));
        let archives = value("archives").and_then(|text| text.split('+').map(parse_range).collect());
        Some(Self {
            host: sanitize(value("host")?),
            pid: value("pid")?.parse().ok()?,
            archives: archives.unwrap_or_default(),
            locked: value("lock") == Some("flock"),
            machine: sanitize(value("machine").unwrap_or_default()),
            client: value("client").filter(|uuid| is_uuid(uuid)).map(str::to_owned),
            group: value("group").map(sanitize),
        })
    }

    /// Sets the UUID of the client mount, unless the file name would become too long.
    pub(super) fn set_client(&mut self, uuid: Option<String>) {
        self.client = uuid.filter(|uuid| is_uuid(uuid));
        if self.file_name().len() > NAME_MAX {
            self.client = None;
        }
    }

    /// Returns the UUID under which the MDTs list this daemon in `hsm.agents`, if the claim has it.
    pub fn client(&self) -> Option<&str> {
        self.client.as_deref()
    }

    /// Returns whether both daemons use the same client mount. Without UUIDs, that is assumed within one boot
    /// of a host.
    pub(super) fn shares_mount_with(&self, other: &Self) -> bool {
        match (&self.client, &other.client) {
            (Some(own), Some(other)) => own == other,
            _ => self.host == other.host && self.machine == other.machine,
        }
    }

    /// Returns the name of the claim file.
    pub fn file_name(&self) -> String {
        let lock = if self.locked { "flock" } else { "none" };
        let Self { host, pid, machine, .. } = self;
        let group = self.group.as_ref().map(|group| format!(",group={group}")).unwrap_or_default();
        let client = self.client.as_ref().map(|uuid| format!(",client={uuid}")).unwrap_or_default();
        format!(
            "host={host},pid={pid},archives={},lock={lock},machine={machine}{group}{client}",
            self.archives_text()
        )
    }

    /// Returns whether Lustre could send the same request to either daemon. Daemons with disjoint archive ids
    /// may run side by side.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let meets = |a: &RangeInclusive<u32>| {
            other.archives.iter().any(|b| a.start() <= b.end() && b.start() <= a.end())
        };
        self.archives.is_empty() || other.archives.is_empty() || self.archives.iter().any(meets)
    }

    /// Returns whether the two daemons are failover peers: they use the same redis keys to elect the active
    /// one.
    pub(super) fn is_peer_of(&self, other: &Self) -> bool {
        self.group.is_some() && self.group == other.group
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    fn archives_text(&self) -> String {
        if self.archives.is_empty() {
            return "all".to_owned();
        }
        let text = |range: &RangeInclusive<u32>| match (range.start(), range.end()) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        self.archives.iter().map(text).collect::<Vec<_>>().join("+")
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the daemon on {} (pid {})", self.host, self.pid)
    }
}

fn parse_range(text: &str) -> Option<RangeInclusive<u32>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
}

pub(super) fn is_uuid(text: &str) -> bool {
    (1..=MAX_UUID_BYTES).contains(&text.len()) && sanitize(text) == text
}

/// Replaces characters that would break the file name or a log line.
pub(super) fn sanitize(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_alphanumeric() || ".-".contains(c) { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(archive_ids: &[u32]) -> Claim {
        Claim::new("hsm1", 812, archive_ids, "1a2b3c4d".into())
    }

    #[test]
    fn a_claim_round_trips_through_its_file_name() {
        let many: Vec<u32> = (1..=1024).map(|n| n * 4_000_000).collect();
        let long_host = Claim::new(&"h/,=".repeat(16), i32::MAX, &many[..12], "ffffffff".into());
        for claim in
            [claim(&[]), claim(&[7]), Claim { locked: true, ..claim(&[1, 5]) }, claim(&many), long_host]
        {
            let name = claim.file_name();
            assert!(name.len() <= 255 && !name.contains('/'), "{name}");
            assert_eq!(Claim::parse(&name), Some(claim));
        }
        assert_eq!(claim(&[1, 5]).file_name(), "host=hsm1,pid=812,archives=1+5,lock=none,machine=1a2b3c4d");
    }

    #[test]
    fn the_client_is_an_optional_last_key() {
        const UUID: &str = "5d0c1c5a-9f0e-4a9f-8f0e-0c1c5a9f0e4a";
        let old = claim(&[]);
        let mut new = old.clone();
        new.set_client(Some(UUID.into()));
        assert_eq!(new.file_name(), format!("{},client={UUID}", old.file_name()));
        assert_eq!(Claim::parse(&new.file_name()).unwrap().client(), Some(UUID));
        assert_eq!(Claim::parse(&old.file_name()).unwrap().client(), None);
        assert_eq!(Claim::parse("host=h,pid=1,client=a b").unwrap().client(), None);

        let mut remounted = old.clone();
        remounted.set_client(Some("other".into()));
        assert!(new.shares_mount_with(&old) && !new.shares_mount_with(&remounted));

        let ids: Vec<u32> = (4_000_000_000..4_000_000_010).collect();
        let mut long = Claim::new(&"h".repeat(64), i32::MAX, &ids, "ffffffff".into());
        long.set_client(Some(UUID.into()));
        assert!(long.client().is_none() && long.file_name().len() <= NAME_MAX);
    }

    #[test]
    fn claims_conflict_unless_their_archives_are_disjoint() {
        let many: Vec<u32> = (100..200).collect();
        let cases: [(&[u32], &[u32], bool); 7] = [
            (&[], &[], true),
            (&[], &[2], true),
            (&[0], &[2], true),
            (&[1, 2], &[2, 3], true),
            (&[1, 3], &[2, 4], false),
            (&many, &[150], true),
            (&many, &[200], false),
        ];
        for (a, b, expected) in cases {
            assert_eq!(claim(a).overlaps(&claim(b)), expected, "{a:?} {b:?}");
            assert_eq!(claim(b).overlaps(&claim(a)), expected, "{b:?} {a:?}");
        }
    }

    #[test]
    fn unknown_values_never_hide_a_conflict() {
        for archives in ["archives=odd", "archives=9-3", "archives=", "epoch=4"] {
            let other = Claim::parse(&format!("host=h,pid=1,{archives},lock=lease")).unwrap();
            assert!(other.overlaps(&claim(&[1])) && !other.locked, "{archives}");
        }
        assert_eq!(Claim::parse("README"), None);
    }
}
