//! Parses the quota usage (`quota_slave.acct_*`) and quota limits (`glb-*`) of users, groups and projects.
//!
//! ```text
//! usr_accounting:
//! - id:      0
//!   usage:   { inodes:          410, kbytes:         1824 }
//! ```

/// Returns the id of each record with the values of the fields in `names`. Skips a record in which one
/// of these fields is unreadable.
pub fn records<const N: usize>(text: &str, names: [&str; N]) -> Vec<(u64, [u64; N])> {
    let mut found = Vec::new();
    let mut id = None;
    for line in text.lines() {
        if let Some(number) = line.trim_start().strip_prefix("- id:") {
            id = number.trim().parse().ok();
        } else if let Some((_, fields)) = line.split_once('{')
            && let Some(id) = id.take()
        {
            let values: Vec<u64> = names.iter().filter_map(|name| field(fields, name)).collect();
            found.extend(<[u64; N]>::try_from(values).ok().map(|values| (id, values)));
        }
    }
    found
}

/// Returns the numeric field `name` from text such as `{ samples: 52, unit: bytes, ... }`.
pub fn field(fields: &str, name: &str) -> Option<u64> {
    fields.split([',', '{', '}']).find_map(|field| {
        let (found, value) = field.split_once(':')?;
        if found.trim() == name { value.trim().parse().ok() } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users() {
        let text = "usr_accounting:\n- id:      0\n  usage:   { inodes:          410, kbytes:         1824 \
            }\n\
            - id:      1337\n  usage:   { inodes: 1, kbytes: 2 }\n";
        assert_eq!(records(text, ["kbytes", "inodes"]), [(0, [1824, 410]), (1337, [2, 1])]);
        assert!(records("- id: 5\n  usage: { inodes: 1, kbytes: }", ["kbytes", "inodes"]).is_empty());
        let limits = "global_pool0_dt_usr\n- id:      7\n  limits:  { hard: 309200, soft: 307200, granted: \
            1025032, time: 1687277628 }\n";
        assert_eq!(records(limits, ["hard", "granted"]), [(7, [309200, 1025032])]);
    }
}
