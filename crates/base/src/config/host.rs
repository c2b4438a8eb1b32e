//! The address of the daemon when `host` is not configured.
//!
//! The C version listens on, and connects to, the name [`DEFAULT_HOST`]. That still works at sites where the
//! name resolves. If the name does not resolve, the daemon, the client and the movers use [`THIS_HOST`]
//! until `host` is set.

/// The default host name on which the daemon listens and to which clients connect.
pub const DEFAULT_HOST: &str = "coordinatool";
/// The loopback address, which other hosts cannot reach.
pub const THIS_HOST: &str = "127.0.0.1";

/// `EAI_NONAME` and `EAI_NODATA` from glibc's `netdb.h`: the name does not exist, or has no address. Other
/// errors do not prove that, because the name server may only be unreachable.
const NAME_NOT_FOUND_ERRORS: [i32; 2] = [EAI_NONAME, EAI_NODATA];
const EAI_NONAME: i32 = -2;
const EAI_NODATA: i32 = -5;

/// Returns the fallback address for a `name` that `getaddrinfo(3)` failed to resolve with `error`, or `None`
/// if there is no fallback.
pub fn fallback_host(name: &str, error: i32) -> Option<&'static str> {
    (name.eq_ignore_ascii_case(DEFAULT_HOST) && NAME_NOT_FOUND_ERRORS.contains(&error)).then_some(THIS_HOST)
}

/// Returns the uid of the process that listens on `port` of [`THIS_HOST`], given the content of
/// `/proc/net/tcp`.
///
/// The format is described in the kernel's `proc_net_tcp.rst`: the local address is hexadecimal, state `0A`
/// is LISTEN, and the eighth column is the uid.
pub fn listener(tcp: &str, port: u16) -> Option<u32> {
    let this_host = u32::from_ne_bytes([127, 0, 0, 1]);
    let here = [format!("{this_host:08X}:{port:04X}"), format!("{:08X}:{port:04X}", 0)];
    tcp.lines().find_map(|line| {
        let columns: Vec<&str> = line.split_ascii_whitespace().take(8).collect();
        let [_, local, _, "0A", _, _, _, user] = columns.as_slice() else { return None };
        if here.iter().any(|address| address == local) { user.parse().ok() } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unresolvable_default_name_falls_back_to_loopback() {
        for (name, error, want) in [
            ("coordinatool", -2, Some("127.0.0.1")),
            ("Coordinatool", -5, Some("127.0.0.1")),
            // EAI_AGAIN: no name server responds. EAI_FAIL: the name server failed permanently.
            ("coordinatool", -3, None),
            ("coordinatool", -4, None),
            // EAI_SERVICE: the port is wrong.
            ("coordinatool", -8, None),
            ("hsm1", -2, None),
        ] {
            assert_eq!(fallback_host(name, error), want, "{name} {error}");
        }
    }

    #[test]
    fn the_listening_user_is_found_in_proc_net_tcp() {
        let line = |address: [u8; 4], port: &str, state: &str, user: u32| {
            let address = u32::from_ne_bytes(address);
            format!(
                "   0: {address:08X}:{port} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 \
                 {user:5}        0 1 1 0 100 0 0 10 0\n"
            )
        };
        let head = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  \
                    timeout inode\n";
        let tcp = [
            head.to_owned(),
            line([127, 0, 0, 1], "1403", "01", 7),
            line([10, 0, 0, 1], "1403", "0A", 8),
            line([127, 0, 0, 1], "1403", "0A", 1000),
            line([0, 0, 0, 0], "0050", "0A", 0),
        ];
        let tcp = tcp.concat();
        assert_eq!(
            [listener(&tcp, 5123), listener(&tcp, 80), listener(&tcp, 81)],
            [Some(1000), Some(0), None]
        );
    }
}
