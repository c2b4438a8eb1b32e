//! The page as its users have it: real processes, an observer that reads files, and HTTP as browsers speak it.
#![allow(clippy::unwrap_used, reason = "a test ends with what is wrong")]

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Longer than anything takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
const PASSWORD: &str = "correct horse";

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Starts a program that writes its address into a file.
fn start(program: &Path, directory: &Path, options: &[&str]) -> (Running, String) {
    assert!(
        program.exists(),
        "{} is missing: run tests/run.sh, which builds all programs",
        program.display()
    );
    let file = directory.join(program.file_name().unwrap()).with_extension("address");
    let mut command = Command::new(program);
    command.args(["--listen", "127.0.0.1:0", "--address-file"]).arg(&file).args(options);
    let running = Running(command.spawn().unwrap());
    (running, wait("an address", || fs::read_to_string(&file).ok().filter(|text| !text.is_empty())))
}

/// Asks with some headers. Returns the head and the body of the answer.
fn ask(address: &str, request: &str, headers: &str, body: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    let length = body.len();
    let head =
        format!("{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n");
    let form = "Content-Type: application/x-www-form-urlencoded\r\n";
    write!(stream, "{head}{form}{headers}\r\n{body}").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

#[test]
fn only_who_has_an_account_sees_the_site() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("server");
    let target = root.join("sys/fs/lustre/osd-ldiskfs/testfs0-OST0000");
    fs::create_dir_all(&target).unwrap();
    fs::write(target.join("kbytestotal"), "1000\n").unwrap();
    fs::write(target.join("kbytesavail"), "10\n").unwrap();
    // Users' text stays text.
    fs::write(target.join("mntdev"), "/dev/<script>alert(1)</script>\n").unwrap();

    let state = directory.path().join("state");
    let state = state.to_str().unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_coordinatool-web"));
    let mut add = Command::new(program);
    add.args(["user", "add", "anna", "--state-dir", state]).stdin(Stdio::piped());
    let mut add = add.spawn().unwrap();
    add.stdin.take().unwrap().write_all(PASSWORD.as_bytes()).unwrap();
    assert!(add.wait().unwrap().success());

    let observer = program.with_file_name("coordinatool-observer");
    let (_observer, observed) = start(&observer, directory.path(), &["--root", root.to_str().unwrap()]);
    let (_page, address) = start(program, directory.path(), &["--observe", &observed, "--state-dir", state]);

    let (head, body) = ask(&address, "GET /", "", "");
    assert!(
        head.starts_with("HTTP/1.1 303") && head.contains("location: /login") && body.is_empty(),
        "{head}"
    );
    assert!(head.contains("content-security-policy: default-src 'none'"), "{head}");
    let log_in = |password: &str, headers: &str| {
        ask(&address, "POST /login", headers, &format!("name=anna&password={}", password.replace(' ', "+"))).0
    };
    assert!(log_in("wrong", "").starts_with("HTTP/1.1 401"));
    assert!(log_in(PASSWORD, "Origin: https://evil.example\r\n").starts_with("HTTP/1.1 403"));
    let head = log_in(PASSWORD, &format!("Origin: http://{address}\r\n"));
    let cookie = head.split("set-cookie: ").nth(1).unwrap().split(';').next().unwrap();
    assert!(head.starts_with("HTTP/1.1 303") && head.contains("HttpOnly; SameSite=Strict"), "{head}");

    let cookie = format!("Cookie: other=1; {cookie}\r\n");
    let get = |path: &str| ask(&address, &format!("GET {path}"), &cookie, "").1;
    let page = wait("the target", || Some(get("/")).filter(|page| page.contains("testfs0-OST0000")));
    assert!(page.contains("99 % of its space is used"), "{page}");
    for path in ["/fs/testfs0", "/target/testfs0-OST0000?span=1d", "/heat/read?fs=testfs0", "/servers"] {
        let page = get(path);
        assert!(page.contains("testfs0-OST0000") && !page.contains("<script>alert"), "{path}: {page}");
    }
    assert!(get("/fs/testfs0").contains("&lt;script&gt;alert"));
    assert_eq!(get("/fs/other"), "There is nothing of that name.");

    ask(&address, "POST /logout", &cookie, "");
    assert!(ask(&address, "GET /", &cookie, "").0.starts_with("HTTP/1.1 303"));
    let answers: Vec<String> = (0..6).map(|_| log_in("wrong", "")).collect();
    assert!(answers[5].starts_with("HTTP/1.1 429"), "{}", answers[5]);
}

#[test]
fn passwords_do_not_travel_in_the_open() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-web"));
    command.args(["--observe", "oss1", "--listen", "0.0.0.0:0", "--state-dir"]).arg(directory.path());
    let output = command.output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && said.contains("--certificate"), "{said}");
}

#[test]
fn the_manual_has_all_options() {
    let manual = fs::read_to_string("../docs/man/coordinatool-web.8").unwrap().replace("\\-", "-");
    let help = Command::new(env!("CARGO_BIN_EXE_coordinatool-web")).arg("--help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let words = help.split(|c: char| c != '-' && !c.is_ascii_alphanumeric());
    let options: Vec<&str> = words.filter(|word| word.starts_with("--")).collect();
    assert!(options.len() > 5, "{help}");
    for option in options.iter().filter(|option| !["--help", "--version"].contains(option)) {
        assert!(manual.contains(option), "{option}");
    }
}
