//! Where the daemon is when nobody has said so.
//!
//! The C version listens on, and connects to, the name [`DEFAULT_HOST`]. Who has given it to a host keeps that. Where nobody
//! knows the name it stands for this very host, and for nobody else's: daemon, client and movers find each other through
//! [`THIS_HOST`] until `host` is set.

use super::DEFAULT_HOST;

/// This host, which nobody can reach from another one.
pub const THIS_HOST: &str = "127.0.0.1";

/// `EAI_NONAME` and `EAI_NODATA` of glibc's `netdb.h`: there is no such name, or it has no address. All other errors leave open
/// what the name is: a name server that is away may know it.
const UNKNOWN: [i32; 2] = [-2, -5];

/// What a name stands for that `getaddrinfo(3)` answered with this error; `None` when it stays an error.
pub fn instead_of(name: &str, error: i32) -> Option<&'static str> {
    (name.eq_ignore_ascii_case(DEFAULT_HOST) && UNKNOWN.contains(&error)).then_some(THIS_HOST)
}

/// Which user listens on a port of [`THIS_HOST`], by the content of `/proc/net/tcp` (`proc_net_tcp.rst` of the kernel's
/// documentation: local address in hexadecimal, state `0A` is LISTEN, the eighth column is the user).
pub fn listener(tcp: &str, port: u16) -> Option<u32> {
    let this_host = u32::from_ne_bytes([127, 0, 0, 1]);
    let here = [format!("{this_host:08X}:{port:04X}"), format!("{:08X}:{port:04X}", 0)];
    tcp.lines().find_map(|line| {
        let columns: Vec<&str> = line.split_ascii_whitespace().take(8).collect();
        let [_, local, _, "0A", _, _, _, user] = columns.as_slice() else { return None };
        here.iter().any(|address| address == local).then(|| user.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_name_stands_for_this_host_and_only_if_nobody_knows_it() {
        for (name, error, want) in [
            ("coordinatool", -2, Some("127.0.0.1")),
            ("Coordinatool", -5, Some("127.0.0.1")),
            // EAI_AGAIN: no name server answers. EAI_FAIL: one that cannot.
            ("coordinatool", -3, None),
            ("coordinatool", -4, None),
            // EAI_SERVICE: the port is wrong.
            ("coordinatool", -8, None),
            ("hsm1", -2, None),
        ] {
            assert_eq!(instead_of(name, error), want, "{name} {error}");
        }
    }

    #[test]
    fn whoever_listens_is_found_in_the_kernels_list() {
        let line = |address: [u8; 4], port: &str, state: &str, user: u32| {
            let address = u32::from_ne_bytes(address);
            format!(
                "   0: {address:08X}:{port} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 {user:5}        \
                 0 1 1 0 100 0 0 10 0\n"
            )
        };
        let head = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n";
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
