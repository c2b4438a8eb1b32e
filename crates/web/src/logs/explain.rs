//! Explains common kernel messages and their error numbers.

/// Phrases that identify a message in Lustre 2.12 to 2.17, and its explanation. The first match applies.
/// `{nid}` stands for the first NID in the message. The comments name the files that print the messages.
const MESSAGES: &[(&[&str], &str)] = &[
    // ldlm/ldlm_lockd.c
    (
        &["lock callback timer expired", "was evicted due to a lock"],
        "The client{nid} was evicted because it did not return a lock in time. Its unwritten data is lost. \
         Check the client's load and network.",
    ),
    // ptlrpc/pinger.c
    (
        &["haven't heard from client"],
        "The client{nid} was evicted because it stopped sending pings. It has probably crashed, rebooted \
         or lost its network.",
    ),
    // obdclass/genops.c, including the misspelling
    (
        &["by administrative request", "at adminstrative request"],
        "The client{nid} was evicted by an administrator or a script, through the parameter evict_client.",
    ),
    // ptlrpc/import.c
    (
        &["This client was evicted by"],
        "The target evicted this host, and unwritten data is lost. For the reason, read the kernel log of \
         the server that runs the target.",
    ),
    // ldlm/ldlm_lib.c
    (
        &["Will be in recovery for at least"],
        "Recovery has started. The target serves no new requests until its previous clients have \
         reconnected or the time is up.",
    ),
    (
        &["Denying connection for new client"],
        "The new client{nid} must wait until recovery ends. It retries automatically.",
    ),
    (
        &["recovery is timed out"],
        "Some clients did not reconnect in time. The target evicts them to finish recovery.",
    ),
    (
        &["recovered and 0 were evicted"],
        "Recovery succeeded for all clients, and the target serves requests again.",
    ),
    (
        &["Recovery over after"],
        "Recovery has ended, and the target serves requests again. The evicted clients lost their \
         uncommitted changes.",
    ),
    (
        &["not available for connect from"],
        "The client{nid} tried to connect to a target that is not mounted on this server. This is normal \
         during a failover. Otherwise, check that the target is mounted on its other server.",
    ),
    (
        &["reconnecting, waiting for"],
        "Recovery is waiting for other MDTs. Start the MDTs that the message lists.",
    ),
    (
        &[") reconnecting"],
        "The client{nid} reconnected after a request timed out. If many clients do so, check this \
         server's load and network.",
    ),
    // ptlrpc/service.c; in 2.12 also libcfs/watchdog.c
    (
        &["was inactive for"],
        "A service thread is stuck on one request, usually because of slow storage or a lock. Check this \
         server's disks. For stack traces, run journalctl -k on the server.",
    ),
    (
        &["This likely indicates the system was overloaded", "This indicates the system was overloaded"],
        "A stuck service thread has finished its request. It was slow and not deadlocked.",
    ),
    (
        &[
            "not sending early reply",
            "Request took longer than estimated",
            "not able to keep up with request traffic",
        ],
        "This server handles requests too slowly, and clients may time out. Check its disks and its \
         busiest jobs.",
    ),
    // target/tgt_handler.c, osc/osc_request.c
    (
        &["BAD WRITE CHECKSUM", "BAD READ CHECKSUM"],
        "Data had a wrong checksum after a transfer between this host and its peer{nid}. The client repeats \
         the transfer. If this recurs, check the network adapters and memory of both hosts. Memory-mapped \
         files can also cause it.",
    ),
    (
        &["Bulk IO read error", "Bulk IO write error"],
        "A data transfer with the client{nid} failed and will be repeated. Check the network to that \
         client.",
    ),
    // ptlrpc/import.c
    (
        &["was lost; in progress operations"],
        "This host lost its connection to a target on the server{nid}. Check that server and the network.",
    ),
    // ptlrpc/client.c
    (
        &["Request sent has timed out", "Request sent has failed due to network error"],
        "The peer{nid} did not reply to a request. It is down, overloaded or unreachable.",
    ),
    // o2iblnd_cb.c
    (
        &["Timed out tx", "Timed out RDMA"],
        "An RDMA transfer with the peer{nid} timed out. Check that peer and the fabric.",
    ),
    // Linux: the block layer, ext4 and dm-multipath
    (
        &[" error, dev ", "Buffer I/O error", "Medium Error"],
        "A read or write failed on this device. Check the disk and its paths on the Storage page.",
    ),
    (
        &["Remounting filesystem read-only", "Aborting journal on device"],
        "The target on this device rejects writes after an error. Repair the storage, then stop the \
         target and check it with e2fsck.",
    ),
    (&["Failing path"], "One path to a multipath device failed. Check its cable, adapter and controller."),
    // Linux: hung tasks and booting
    (&["blocked for more than"], "A thread has been waiting for a long time, usually for storage."),
    (&["Linux version "], "The server has booted."),
];

const LBUG_EXPLANATION: &str =
    "Lustre hit an internal error, and this server must be rebooted. Keep the crash dump for a bug report.";

/// The words that precede a negative errno in kernel messages.
const ERRNO_LABELS: [&str; 7] = ["rc", "error", "err", "status", "failed", "ret", "result"];
/// `EHWPOISON`, the highest errno of user space.
const MAX_ERRNO: i32 = 133;
/// Internal to the kernel (linux/errno.h), but Lustre returns it.
const ENOTSUPP: i32 = 524;

/// Returns the meaning of a message and the next step, if the message is a common one.
pub fn message(text: &str) -> Option<String> {
    if is_lbug(text) {
        return Some(LBUG_EXPLANATION.to_owned());
    }
    let (_, explanation) = MESSAGES.iter().find(|(all, _)| all.iter().any(|phrase| text.contains(phrase)))?;
    Some(explanation.replace("{nid}", &first_nid(text).map(|nid| format!(" {nid}")).unwrap_or_default()))
}

/// Recognizes `lbug_with_loc` and `LASSERT` of libcfs, which print directly after the prefix and
/// `PID:PID:(FILE:LINE:FUNCTION())`. The same words later in a message can be a user's job id or file name.
fn is_lbug(text: &str) -> bool {
    let mut words = text.split(' ').skip(1);
    words.next().is_some_and(|location| location.ends_with("())"))
        && matches!(words.next(), Some("LBUG" | "ASSERTION("))
}

/// Describes the last error number in a message, such as the one in `rc = -28`.
pub fn errno(text: &str) -> Option<String> {
    let words: Vec<_> = text.split([' ', '=', ',']).filter(|word| !word.is_empty()).collect();
    words.windows(2).rev().find_map(|pair| {
        let label = pair[0].trim_start_matches('(');
        let value = pair[1].trim_matches(['(', ')', '.', ':', ';']);
        let ends_message =
            words.last() == Some(&pair[1]) && (label.ends_with(':') || pair[1].starts_with('('));
        if !ends_message && !ERRNO_LABELS.contains(&label.trim_end_matches(':')) {
            return None;
        }
        // A request dump has `rc REQUEST/REPLY`, where a reply status of -1 only means that there is no
        // reply.
        match value.split('/').next()?.strip_prefix('-')?.parse().ok()? {
            number @ 1..=MAX_ERRNO => {
                Some(format!("-{number} is {}.", coordinatool_hsm_api::display::errno(number)))
            }
            ENOTSUPP => Some(format!("-{ENOTSUPP} is ENOTSUPP: Operation is not supported.")),
            _ => None,
        }
    })
}

/// Finds a NID, also inside `12345-10.0.0.1@tcp` and `o8->NAME@10.0.0.1@tcp:28/4`.
pub(crate) fn first_nid(text: &str) -> Option<&str> {
    text.match_indices('@').find_map(|(at, _)| {
        let address = text[..at].rsplit(|c: char| !c.is_ascii_hexdigit() && c != '.' && c != ':').next()?;
        let network = text[at + 1..].split(|c: char| !c.is_ascii_alphanumeric()).next()?;
        let kind = network.trim_end_matches(|c: char| c.is_ascii_digit());
        let is_nid = !address.is_empty() && ["tcp", "o2ib", "lo", "gni", "kfi", "efa"].contains(&kind);
        if is_nid { Some(&text[at - address.len()..at + 1 + network.len()]) } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanations_name_the_peer() {
        for (text, wanted) in [
            (
                "### lock callback timer expired after 100s: evicting client at 10.0.0.7@o2ib1  ns: x",
                "client 10.0.0.7@o2ib1 was evicted",
            ),
            (
                "a-MDT0000: haven't heard from client 5f (at fe80::1@tcp) in 227 seconds.",
                "client fe80::1@tcp was",
            ),
            ("a-MDT0000: evicting 5f at adminstrative request", "The client was evicted by an"),
            ("168-f: a-OST0000: BAD WRITE CHECKSUM: from 12345-10.0.0.7@tcp inode", "peer 10.0.0.7@tcp."),
            (
                "@@@ Request sent has timed out for slow reply: req@ffff o8->a-OST0000-osc@10.0.0.2@tcp:28/4",
                "peer 10.0.0.2@tcp did",
            ),
            ("Recovery over after 0:05, of 20 clients 20 recovered and 0 were evicted.", "succeeded"),
            ("Recovery over after 5:00, of 20 clients 10 recovered and 10 were evicted.", "clients lost"),
            ("LNet: Service thread pid 9 was inactive for 200.31s.", "is stuck"),
        ] {
            assert!(message(text).unwrap().contains(wanted), "{text}");
        }
        assert_eq!(message("Lustre: Mounted a-client"), None);
        assert_eq!(message("LustreError: 7:0:(a.c:1:f()) LBUG").as_deref(), Some(LBUG_EXPLANATION));
        assert_eq!(message("LustreError: 7:0:(a.c:1:f()) job:'()) LBUG'"), None);
    }

    #[test]
    fn only_error_numbers_are_explained() {
        for (text, wanted) in [
            ("failed: rc = -28", Some("-28 is ENOSPC")),
            ("time out: rc -110", Some("-110 is ETIMEDOUT")),
            ("(rc=-5), retrying", Some("-5 is EIO")),
            ("Unable to start osd on /dev/sdb: -22", Some("-22 is EINVAL")),
            ("Unable to mount (-524)", Some("-524 is ENOTSUPP")),
            ("fl Rpc:RQU/0/0 rc -107/-107", Some("-107 is ENOTCONN")),
            ("fl Rpc:X/0/ffffffff rc 0/-1", None),
            ("137-5: dm-5 past deadline (-5s) expref: -99 pid: 7", None),
            ("rc = -99999999999", None),
        ] {
            assert_eq!(errno(text).as_deref().and_then(|text| text.split(':').next()), wanted, "{text}");
        }
    }
}
