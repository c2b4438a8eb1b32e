//! Parses `nrs_policies`, the state of the request scheduler (NRS) of an RPC service
//! (`ptlrpc_lprocfs_nrs_policies_seq_show`, lustre/ptlrpc/lproc_ptlrpc.c).

/// The requests of a service at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Requests {
    /// Queued by `tbf` or `delay`, the policies that hold requests back on purpose.
    pub queued_by_limit: u64,
    /// Being handled by a thread, under any policy.
    pub active: u64,
}

/// Adds up the regular and the high-priority queues.
pub fn requests(text: &str) -> Requests {
    let mut requests = Requests::default();
    let mut is_limit = false;
    for line in text.lines() {
        let Some((name, value)) = line.trim_start_matches([' ', '-']).split_once(':') else { continue };
        let count = value.trim().parse::<u64>().unwrap_or(0);
        match name {
            // The name of a policy can be followed by its argument, as in `tbf uid`.
            "name" => is_limit = matches!(value.split_ascii_whitespace().next(), Some("tbf" | "delay")),
            "queued" if is_limit => requests.queued_by_limit = requests.queued_by_limit.saturating_add(count),
            "active" => requests.active = requests.active.saturating_add(count),
            _ => {}
        }
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_queues_of_limiting_policies_count() {
        let policy = |name, queued, active| {
            format!(
                "  - name: {name}\n    state: started\n    queued: {queued}   \n    active: {active}   \n\n"
            )
        };
        let text = format!(
            "\nregular_requests:\n{}{}high_priority_requests:\n{}",
            policy("fifo", 100, 1),
            policy("tbf uid", 3, 2),
            policy("delay", 4, 0)
        );

        assert_eq!(requests(&text), Requests { queued_by_limit: 7, active: 3 });
        assert_eq!(requests(""), Requests::default());
    }
}
