use std::collections::BTreeMap;

use super::*;
use crate::state::{Record, State, log};

const MAIN: &str = "\
# The site.
x-bmc: &bmc {agent: fence_ipmilan, secrets: {password: /etc/bmc}}
cluster:
  etcd: [m1]   # local
  manage: true # since May
hosts:
# Rack 1
- hostname: a
  port: 8000
  fencing: [*bmc] # tested

# Rack 2
- {hostname: b, fencing: [*bmc]}
# The end.
";
const SYSTEM: &str = "{name: fs, targets: [{name: MDT0000, mgs: true, hosts: a, device: /dev/a}]}";

fn document(text: &str) -> Document {
    Document::parse(text).unwrap()
}

fn with_system(text: &str) -> String {
    format!("{text}file_systems: [{SYSTEM}]\n")
}

fn system_id() -> FileId {
    FileId::FileSystem("fs".to_owned())
}

/// The files and the base of one manager.
#[derive(Default)]
struct Manager {
    files: BTreeMap<FileId, LocalFile>,
    base: Base,
    clock: i64,
}

impl Manager {
    fn starting_with(text: &str) -> Self {
        let mut manager = Self::default();
        manager.write(FileId::Main, text);
        manager.base = Base::unconfirmed(&manager.files);
        manager
    }

    fn at_version_1(text: &str) -> Self {
        let mut manager = Self::starting_with(text);
        assert_eq!(manager.update(1, text, UpdateMode::Automatic), []);
        manager
    }

    fn write(&mut self, id: FileId, text: &str) {
        self.clock += 1;
        let file = LocalFile::parse(&id, text.to_owned(), ModificationTime(self.clock)).unwrap();
        self.files.insert(id, file);
    }

    fn main(&self) -> String {
        self.files[&FileId::Main].text.clone()
    }

    /// Returns the files that were changed.
    fn update(&mut self, version: u64, in_force: &str, mode: UpdateMode) -> Vec<FileId> {
        let in_force = (VersionNumber(version), &document(in_force));
        let update = plan_update(&self.files, &self.base, in_force, mode).unwrap();
        for (id, text) in &update.writes {
            match text {
                Some(text) => self.write(id.clone(), text),
                None => drop(self.files.remove(id)),
            }
        }
        let next = plan_update(&self.files, &update.base, in_force, UpdateMode::Automatic).unwrap();
        assert!(next.writes.is_empty());
        self.base = next.base;
        update.writes.into_keys().collect()
    }

    fn undone(&self, in_force: &str) -> Vec<String> {
        let files = Document::join(self.files.values().map(|file| &file.content));
        undone_changes(&self.base.origin_of(&self.files), &document(in_force), &files)
    }
}

#[test]
fn an_update_changes_only_the_affected_lines() {
    for (old, new) in [
        ("port: 8000", "port: 8001"),
        ("  port: 8000\n", ""),
        ("manage: true # since May\n", "manage: true # since May\n  failback_after: 20m\n"),
        ("- {hostname: b, fencing: [*bmc]}\n", "- {hostname: b, fencing: [*bmc]}\n- {hostname: c}\n"),
        ("\n# Rack 2\n- {hostname: b, fencing: [*bmc]}\n", ""),
        ("# The end.", "notify:\n  - {mail: \"a b\"}\n# The end."),
    ] {
        let wanted = MAIN.replace(old, new);
        let mut manager = Manager::at_version_1(MAIN);
        assert_eq!(
            manager.update(2, &wanted.replace("[m1]", "[other]"), UpdateMode::Automatic),
            [FileId::Main]
        );
        assert_eq!(manager.main().split_once('\n').unwrap().1, wanted);
    }
}

#[test]
fn an_update_keeps_the_content_and_the_local_keys_in_any_layout() {
    let wanted = "cluster: {manage: no}\nhosts: [{hostname: 'null', address: '::1'}, {hostname: a, port: ~}]";
    for text in [
        MAIN,
        "{\n \"cluster\": {\n  \"etcd\": [\"m1\"]\n },\n \"hosts\": [\n  {\"hostname\": \"a\"}\n ]\n}",
        "\u{feff}---\r\ncluster: {etcd: [m1]}\r\nhosts:\r\n  -\r\n    hostname: a\r\n    port: &p 1\r\n  - {hostname: b, port: *p}\r\n",
        "cluster: {etcd: [m1]}\nhosts:\n- hostname: a\n  resources: {r: {kind: x/y}}\n",
    ] {
        let mut manager = Manager::at_version_1(text);
        manager.update(2, wanted, UpdateMode::Automatic);
        assert_eq!(document(&manager.main()), document(wanted));
        assert!(manager.main().contains("etcd: [m1]"), "{}", manager.main());
    }
}

#[test]
fn a_file_system_is_added_to_ha_d_and_removed_again() {
    let mut manager = Manager::at_version_1(MAIN);
    assert_eq!(manager.undone(&with_system(MAIN)).len(), 1);
    assert_eq!(manager.update(2, &with_system(MAIN), UpdateMode::Automatic), [system_id()]);
    assert_eq!(manager.undone(&with_system(MAIN)), [""; 0]);
    assert_eq!(manager.update(3, MAIN, UpdateMode::Automatic), [system_id()]);
    assert_eq!((manager.files.len(), manager.main().as_str()), (1, MAIN));

    let mut inline = Manager::at_version_1(&with_system(MAIN));
    let changed = with_system(MAIN).replace("/dev/a", "/dev/b");
    assert_eq!(inline.update(2, &changed, UpdateMode::Automatic), [FileId::Main]);
}

#[test]
fn edits_and_drafts_are_never_overwritten_automatically() {
    let newer = MAIN.replace("8000", "8001");
    let mut edited = Manager::at_version_1(MAIN);
    edited.write(FileId::Main, &MAIN.replace("manage: true", "manage: false"));
    edited.write(system_id(), SYSTEM);
    let mut touched = Manager::at_version_1(MAIN);
    touched.write(FileId::Main, MAIN);
    for mut manager in [edited, touched, Manager::starting_with(MAIN)] {
        assert_eq!(manager.update(2, &newer, UpdateMode::Automatic), []);
        assert_eq!(manager.undone(&newer), ["~ hosts[a].port: 8001 -> 8000"]);
        assert_eq!(manager.update(2, &newer, UpdateMode::DiscardEdits), [FileId::Main]);
        assert_eq!(manager.undone(&newer), [""; 0]);
    }

    let mut deleted = Manager::at_version_1(MAIN);
    deleted.update(2, &with_system(MAIN), UpdateMode::Automatic);
    deleted.files.remove(&system_id());
    assert_eq!(deleted.update(2, &with_system(MAIN), UpdateMode::Automatic), []);
    assert_eq!(deleted.undone(&with_system(MAIN)), [""; 0]);
}

#[test]
fn files_are_not_updated_to_an_older_version() {
    let newer = MAIN.replace("8000", "8001");
    let mut manager = Manager::at_version_1(MAIN);
    manager.update(2, &newer, UpdateMode::Automatic);
    for _ in 0..2 {
        assert_eq!(manager.update(1, MAIN, UpdateMode::Automatic), []);
    }
}

#[test]
fn files_are_based_on_the_configuration_in_force_if_they_contain_its_changes() {
    let in_force = MAIN.replace("8000", "8001");
    for (port, manage, undone) in [
        ("8001", "true", None),
        ("8001", "false", None),
        ("8000", "false", Some("~ hosts[a].port: 8001 -> 8000")),
        ("8002", "true", Some("~ hosts[a].port: 8001 -> 8002")),
    ] {
        let mut manager = Manager::at_version_1(MAIN);
        manager.write(FileId::Main, &MAIN.replace("8000", port).replace("true", manage));
        assert_eq!(manager.undone(&in_force), Vec::from_iter(undone));
    }
}

#[test]
fn an_old_copy_of_an_updated_file_is_recognized() {
    let in_force = MAIN.replace("8000", "8001");
    let mut manager = Manager::at_version_1(MAIN);
    manager.update(2, &in_force, UpdateMode::Automatic);
    manager.write(FileId::Main, &manager.main().replace("8001", "8000"));
    assert_eq!(manager.undone(&in_force), [""; 0], "a deliberate change of the updated file");
    manager.write(FileId::Main, MAIN);
    assert_eq!(manager.update(2, &in_force, UpdateMode::Automatic), []);
    assert_eq!(manager.undone(&in_force), ["~ hosts[a].port: 8001 -> 8000"]);
}

#[test]
fn secrets_are_neither_shown_nor_listed_in_changes() {
    let text = "\
hosts: [{hostname: a, fence_parameters: {Password: hunter2}, fencing: [{secrets: {password: /etc/bmc}}]}]
resources: [{name: r, parameters: {db_pass: hunter2, url: 'https://me:hunter2@x', run: 'x --password hunter2'}}]
notify: [{webhook: 'https://x/hunter2'}, {program: [/bin/x, --password, hunter2]}]";
    let old = document(text);
    let new = document(&text.replace("hunter2", "hunter3"));
    let empty = Document::default();
    assert_eq!(changes(&old, &new).len(), 6);
    let shown =
        [changes(&old, &new), changes(&empty, &new), changes(&old, &empty), vec![old.masked().to_yaml()]];
    let shown = shown.concat().join("\n");
    assert!(!shown.contains("hunter") && shown.contains("password: /etc/bmc"), "{shown}");
    assert!(shown.contains("~ hosts[a].fence_parameters.Password: changed"), "{shown}");
}

#[test]
fn a_file_system_name_cannot_leave_ha_d() {
    assert_eq!(Document::parse("file_systems: [{name: ../x}]"), Err(DocumentError::FileSystemName));
}

#[test]
fn the_history_is_bounded_and_is_found_in_the_state_file() {
    let mut history = History::default();
    for _ in 0..200 {
        let changes = vec!["x".repeat(200); 100];
        history.add(Version { changes, reason: Some("\"ü\" {#".to_owned()), ..Version::default() });
    }
    let config = crate::config::load(MAIN, "f").unwrap().config;
    let source = history.add_to_source(config.source.as_ref().unwrap());
    assert!(history.number() == VersionNumber(200) && source.len() < 140 << 10, "{}", source.len());
    assert_eq!(crate::config::load(&source, "etcd").unwrap().config, config);

    let found = |file: &[u8]| Stored::from_line(configuration_line(file)?);
    let mut file = log::file(&State { configuration: config.source, ..State::default() }).unwrap();
    assert_eq!(found(&file), Some(Stored { document: document(MAIN), history: History::default() }));
    file.extend(log::lines(&[Record::Configuration { text: Some(source.into()) }]).unwrap());
    assert_eq!(found(&file[..file.len() - 1]).unwrap().history, History::default(), "a torn line is skipped");
    file.extend(log::lines(&[Record::Resumed]).unwrap());
    assert_eq!(found(&file), Some(Stored { document: document(MAIN), history }));
    file.extend(log::lines(&[Record::Configuration { text: None }]).unwrap());
    assert_eq!(found(&file), None);
}
