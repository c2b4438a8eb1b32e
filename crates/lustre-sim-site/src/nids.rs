//! Lists of NIDs: commas separate the NIDs of one node, and colons separate nodes.

use std::net::IpAddr;

/// Splits a list into nodes. A colon before the `@` of a NID is part of an IPv6 address.
pub fn split_nodes(list: &str) -> impl Iterator<Item = &str> {
    let mut in_network = false;
    list.split(move |character| {
        let ends_node = in_network && character == ':';
        in_network = character == '@' || (in_network && !matches!(character, ':' | ','));
        ends_node
    })
}

/// Returns the NIDs of a node as Lustre prints them (`libcfs_nidstr_r` in `lnet/lnet/nidstrings.c`).
pub fn canonical_node(node: &str) -> String {
    let canonical = |nid: &str| {
        let (address, network) = nid.split_once('@').unwrap_or((nid, "tcp"));
        let address = address.parse::<IpAddr>().map_or_else(|_| address.to_owned(), |ip| ip.to_string());
        let network =
            network.strip_suffix('0').filter(|kind| kind.ends_with(char::is_alphabetic)).unwrap_or(network);
        format!("{address}@{network}")
    };
    node.split(',').map(canonical).collect::<Vec<_>>().join(",")
}
