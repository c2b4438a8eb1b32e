//! The page as a process.

use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;

use harness::{Process, TestDirectory};

use super::{curl, logged, program, spawn, wait};

pub const PASSWORD: &str = "correct-horse";

pub struct Page {
    pub process: Option<Process>,
    /// `https://ADDRESS:PORT`
    pub url: String,
    /// Of a script that is an administrator.
    pub token: String,
    pub directory: TestDirectory,
}

impl Page {
    /// Not started yet, with an account for each role that is called like it.
    pub fn new() -> Self {
        let mut page = Self {
            process: None,
            url: String::new(),
            token: String::new(),
            directory: TestDirectory::new("web"),
        };
        for role in ["reader", "operator", "administrator"] {
            page.user(&format!("add {role} --role {role}"));
        }
        page.token = page.user("add script --token --role administrator");
        page
    }

    pub fn state(&self) -> PathBuf {
        self.directory.join("state")
    }

    /// `coordinatool web user ...`
    pub fn user(&self, words: &str) -> String {
        let mut command = program("coordinatool");
        command.args(["web", "user"]).args(words.split(' ')).arg("--state-dir").arg(self.state());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // Not all read it.
        let _ = child.stdin.take().unwrap().write_all(PASSWORD.as_bytes());
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{words}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// An observer of the files below its directory, and its address, once it has read them.
    pub fn observe_own_directory(&self) -> (Process, String) {
        let mut command = program("coordinatool-observer");
        command.args(["--listen=127.0.0.1:0", "--period=1", "--root"]).arg(self.directory.path());
        command.arg("--plugins").arg(self.directory.join("plugins"));
        let mut observer = spawn("observer", command, self.directory.path());
        let address = logged(&mut observer, "http://", "/");
        wait("all sources", || {
            let answer = curl().arg(format!("http://{address}/api/v1/observer")).output().unwrap().stdout;
            (!String::from_utf8_lossy(&answer).contains("\"facts\":null")).then_some(())
        });
        (observer, address)
    }

    /// Kills it if it runs, and starts it with this configuration.
    pub fn start(&mut self, config: &str) {
        self.process.iter_mut().for_each(Process::kill);
        let path = self.directory.join("web.conf");
        std::fs::write(&path, format!("listen: 127.0.0.1:0\n{config}")).unwrap();
        let mut command = program("coordinatool");
        command.args(["web", "--config"]).arg(path).arg("--state-dir").arg(self.state());
        let process = self.process.insert(spawn("web", command, self.directory.path()));
        self.url = logged(process, "listening on ", "/\n");
    }

    /// Head and body of the answer, with some arguments for curl.
    pub fn ask(&self, path: &str, more: &[&str]) -> String {
        let output = curl()
            .args(["-i", "--cacert"])
            .arg(self.state().join("tls/ca.crt"))
            .args(more)
            .arg(format!("{}{path}", self.url))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// As the script.
    pub fn get(&self, path: &str) -> String {
        self.ask(path, &["--oauth2-bearer", &self.token])
    }

    /// As the script.
    pub fn post(&self, path: &str, form: &str) -> String {
        self.ask(path, &["--oauth2-bearer", &self.token, "-d", form])
    }

    /// Waits until a page has a text.
    #[track_caller]
    pub fn shows(&self, path: &str, text: &str) -> String {
        let found =
            harness::poll(harness::patience(), || Some(self.get(path)).filter(|page| page.contains(text)));
        let Some(page) = found else { panic!("{path} has no {text:?}: {}", self.get(path)) };
        page
    }
}
