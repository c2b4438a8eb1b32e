//! Parses the output of `lnetctl`, and the kernel's TCP counters. The YAML of `lnetctl` has a fixed layout,
//! so it is read line by line.

use std::collections::BTreeMap;

use coordinatool_observer_api::network::{Interface, Route};

/// Parses the output of `lnetctl net show -v 4`.
pub fn interfaces(text: &str) -> Vec<Interface> {
    let mut interfaces: Vec<Interface> = Vec::new();
    for line in text.lines() {
        let Some((name, value)) = line.trim_start_matches([' ', '-']).split_once(':') else { continue };
        let value = value.trim();

        // Each interface begins with its NID.
        if name == "nid" {
            interfaces.push(Interface { nid: value.to_owned(), ..Interface::default() });
        } else if let Some(interface) = interfaces.last_mut() {
            set_field(interface, name, value);
        }
    }
    interfaces
}

/// Parses the output of `lnetctl route show -v` (`lustre_lnet_show_route`,
/// lnet/utils/lnetconfig/liblnetconfig.c).
pub fn routes(text: &str) -> Vec<Route> {
    let mut routes: Vec<Route> = Vec::new();
    for line in text.lines() {
        let Some((name, value)) = line.trim_start_matches([' ', '-']).split_once(':') else { continue };
        let value = value.trim().to_owned();
        match (name, routes.last_mut()) {
            ("net", _) if !value.is_empty() => routes.push(Route { net: value, ..Route::default() }),
            ("gateway", Some(route)) => route.gateway = value,
            ("state", Some(route)) => route.state = value,
            _ => {}
        }
    }
    routes
}

/// Returns the numeric fields in the output of `lnetctl stats show` or `lnetctl global show`, by name.
pub fn numbers(text: &str) -> BTreeMap<&str, u64> {
    text.lines().filter_map(number).collect()
}

fn number(line: &str) -> Option<(&str, u64)> {
    let (name, value) = line.split_once(':')?;
    Some((name.trim(), value.trim().parse().ok()?))
}

/// Returns the TCP segments that the host has sent and those that it has sent again, from `/proc/net/snmp`.
/// Each protocol has a line of names and a line of values.
pub fn tcp_segments(snmp: &str) -> Option<[u64; 2]> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:"));
    let names = lines.next()?.split_ascii_whitespace();
    let counters: BTreeMap<_, _> = names.zip(lines.next()?.split_ascii_whitespace()).collect();
    Some([counters.get("OutSegs")?.parse().ok()?, counters.get("RetransSegs")?.parse().ok()?])
}

fn set_field(interface: &mut Interface, name: &str, value: &str) {
    let number = value.parse::<u64>().ok();
    match name {
        "status" => value.clone_into(&mut interface.status),
        "send_count" => interface.send_count = number,
        "recv_count" => interface.recv_count = number,
        "drop_count" => interface.drop_count = number,
        "health value" => interface.health = number,
        "interrupts" | "dropped" | "aborted" | "no route" | "timeouts" | "error" => {
            if let Some(errors) = number {
                interface.error_count = Some(interface.error_count.unwrap_or(0).saturating_add(errors));
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tcp_counters() {
        let text = "Udp: InErrors\nUdp: 3\nTcp: MaxConn InSegs OutSegs RetransSegs\nTcp: -1 20035 53579 4\n";
        assert_eq!(tcp_segments(text), Some([53579, 4]));
        assert_eq!(tcp_segments("Tcp: OutSegs RetransSegs\nTcp: 1"), None);
    }

    #[test]
    fn parses_interfaces() {
        let text = "net:\n-     net type: lo\n      local NI(s):\n      -     nid: 0@lo\n            \
            status: up\n\
            \x20           statistics:\n                  send_count: 78394\n                  recv_count: \
            5\n\
            \x20           health stats:\n                  health value: 1000\n timeouts: 3\n error: 4\n\
            -     net type: tcp\n      local NI(s):\n      -     nid: 192.168.77.1@tcp\n            status: \
            down\n";
        let found = interfaces(text);
        assert_eq!(found.len(), 2);
        assert_eq!((found[0].error_count, found[1].error_count, found[1].drop_count), (Some(7), None, None));
        assert_eq!((&*found[0].nid, found[0].send_count, found[0].health), ("0@lo", Some(78394), Some(1000)));
        assert_eq!((&*found[1].nid, &*found[1].status, found[1].health), ("192.168.77.1@tcp", "down", None));
    }

    #[test]
    fn parses_routes() {
        let text = "route:\n    - net: o2ib7\n      gateway: 10.1.9.1@o2ib\n      hop: -1\n      \
            state: down\n-     net: tcp1\n      gateway: fe80::1@tcp\n      state: up\n";
        let found = routes(text).into_iter().map(|route| [route.net, route.gateway, route.state].join(" "));
        assert_eq!(found.collect::<Vec<_>>(), ["o2ib7 10.1.9.1@o2ib down", "tcp1 fe80::1@tcp up"]);
        assert_eq!(routes(""), []);
    }

    #[test]
    fn parses_numeric_fields() {
        let found = numbers("statistics:\n    send_length: 89241632\n    drop_length: 0\n");
        assert_eq!(found.into_iter().collect::<Vec<_>>(), [("drop_length", 0), ("send_length", 89241632)]);
    }
}
