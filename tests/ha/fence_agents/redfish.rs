//! Tests the query for the UUID of a Redfish BMC, against a mock BMC on the loopback interface.

use std::fs;
use std::process::{Child, Command, Stdio};

use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use harness::{TestDirectory, poll, wait_limit};

use super::support::*;

const PASSWORD: &str = r#"a "quoted\" password"#;

/// A BMC with two machines, of which only the last is on. It writes its port to the file `port`.
const MOCK_BMC: &str = r#"
import base64, http.server, json, os, ssl, sys
PAGES = {
    "/redfish/v1": {"Systems": {"@odata.id": "/redfish/v1/Systems"}},
    "/redfish/v1/Systems": {"Members": [{"@odata.id": "/one"}, {"@odata.id": "/two"}]},
    "/one": {"PowerState": "Off", "UUID": "00112233-4455-6677-8899-000000000001"},
    "/two": {"UUID": "00112233-4455-6677-8899-AAAAAAAAAAA2", "PowerState": "On", "Oem": "x" * 50000},
    "/old": {"PowerState": "On"},
}
class Bmc(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        login = "Basic " + base64.b64encode(("root:" + sys.argv[1]).encode()).decode()
        body = json.dumps(PAGES[self.path]).encode()
        self.send_response(200 if self.headers["Authorization"] == login else 401)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
server = http.server.HTTPServer(("127.0.0.1", 0), Bmc)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("certificate", "key")
server.socket = context.wrap_socket(server.socket, server_side=True)
with open("port.new", "w") as file:
    file.write(str(server.server_port))
os.rename("port.new", "port")
server.serve_forever()
"#;

struct MockBmc(Child);

impl MockBmc {
    fn start(directory: &TestDirectory) -> Self {
        let certificate = "req -x509 -newkey rsa:2048 -nodes -subj /CN=bmc -keyout key -out certificate";
        let made =
            Command::new("openssl").args(certificate.split(' ')).current_dir(directory.path()).output();
        assert!(made.unwrap().status.success());

        let mut python = Command::new("python3");
        python.args(["-c", MOCK_BMC, PASSWORD]).current_dir(directory.path()).stderr(Stdio::null());
        Self(python.spawn().unwrap())
    }
}

impl Drop for MockBmc {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
fn the_uuid_is_that_of_the_machine_which_the_fence_agent_uses() {
    let directory = TestDirectory::new("redfish");
    let path = agents(&directory);
    if let Some(missing) = ["fence_redfish", "curl", "openssl"].iter().find_map(|name| path.find(name).err())
    {
        return harness::skip(&missing);
    }
    let _bmc = MockBmc::start(&directory);
    let port = poll(wait_limit(), || fs::read_to_string(directory.join("port")).ok()).unwrap();

    let ask = |action, changes: &[(&str, &str)]| {
        let usual = [("ip", "127.0.0.1"), ("ipport", &port), ("username", "root"), ("password", PASSWORD)];
        call_device(&path, &device("fence_redfish", &[&usual, changes].concat()), action)
    };
    let uuid = |end: &str| DeviceAnswer::Uuid(format!("00112233-4455-6677-8899-{end}"));
    let insecure = ("ssl-insecure", "true");

    assert_eq!(ask(DeviceAction::Status, &[insecure]), DeviceAnswer::On);
    assert_eq!(ask(DeviceAction::Identify, &[insecure]), uuid("aaaaaaaaaaa2"));
    assert_eq!(ask(DeviceAction::Identify, &[insecure, ("systems_uri", "/one")]), uuid("000000000001"));
    assert_eq!(ask(DeviceAction::Identify, &[insecure, ("systems_uri", "/old")]), DeviceAnswer::Unsupported);

    for refused in [&[][..], &[insecure, ("password", "wrong")]] {
        assert!(matches!(ask(DeviceAction::Identify, refused), DeviceAnswer::Failed(_)), "{refused:?}");
    }
}
