//! Parses the value of the key `user_service`.

use std::path::PathBuf;

use coordinatool_http_client::address::split;
use coordinatool_user_access::client::Host;
use coordinatool_user_access::protocol::Service;

#[derive(Debug, PartialEq, Eq)]
pub struct ServiceLine {
    pub mount: PathBuf,
    pub service: Service,
    pub hosts: Vec<Host>,
}

impl ServiceLine {
    /// Parses `MOUNT_POINT hsm|policy HOST[:PORT][,HOST[:PORT]...]`.
    pub fn parse(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let [mount, service, hosts @ ..] = words.as_slice() else { return None };
        let service = match *service {
            "hsm" => Service::Hsm,
            "policy" => Service::Policy,
            _ => return None,
        };

        let hosts = hosts.iter().flat_map(|word| word.split(',')).filter(|host| !host.is_empty());
        let hosts: Vec<Host> =
            hosts.map(|host| split(host, service.default_port())).collect::<Option<_>>()?;
        if !mount.starts_with('/') || hosts.is_empty() {
            return None;
        }
        Some(Self { mount: mount.into(), service, hosts })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_needs_a_mount_point_a_service_and_hosts() {
        let ports =
            |text| Some(ServiceLine::parse(text)?.hosts.iter().map(|host| host.1).collect::<Vec<_>>());
        assert_eq!(ports("/scratch hsm a"), Some(vec![5130]));
        assert_eq!(ports("/scratch  policy a,b:7, [::1]"), Some(vec![5131, 7, 5131]));
        for invalid in ["", "/scratch hsm", "/scratch web a", "scratch hsm a", "/scratch hsm a:b"] {
            assert_eq!(ports(invalid), None, "{invalid}");
        }
    }
}
