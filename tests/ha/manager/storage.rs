//! Tests storage plugin actions, from the command line to the plugin.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use harness::ha::{Cluster, Shape};
use harness::write_program;
use serde_json::json;

const SECRET: &str = "open-sesame-4711";
/// A plugin that prints its request, and saves the environment and command line of itself and its parent.
const ARRAY: &str = r#"#!/bin/sh
read -r request
case $request in
*'"component":"d9"'*) echo "I have no d9" >&2; exit 1;;
*'"action":"plan"'*) echo '{"plan": ["The volume is lost."]}'; exit;;
esac
echo "$request"
case $request in *'"secrets":{"password":"open-sesame-47'[1]'1"}'*) echo "let in";; esac
cat /proc/$$/environ /proc/$$/cmdline /proc/$PPID/environ /proc/$PPID/cmdline > "$0.seen"
case $request in *'"change":"break"'*) echo "wrong: $request" >&2; exit 3;; esac
"#;

fn cluster() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::new(Shape::hosts(1));
    let folder = cluster.directory().join("plugins");
    fs::create_dir(&folder).unwrap();
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
    write_program(&folder.join("array"), ARRAY);
    cluster.reshape(|shape| shape.agent_arguments = vec!["--plugins".into(), folder.display().to_string()]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
    (cluster, folder)
}

/// Runs `storage h0 LINE` and returns its exit code and all output.
fn storage(cluster: &Cluster, line: &str) -> (i32, String) {
    let ended = cluster.client(&format!("storage h0 {line}").split(' ').collect::<Vec<_>>());
    (ended.status.code().unwrap(), String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap())
}

fn files_with(text: &str, path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .flat_map(|entry| files_with(text, &entry.unwrap().path()))
            .collect();
    }
    let bytes = path.is_file().then(|| fs::read(path).ok()).flatten().unwrap_or_default();
    String::from_utf8_lossy(&bytes).contains(text).then(|| path.to_owned()).into_iter().collect()
}

#[test]
fn a_secret_reaches_only_its_plugin() {
    let (cluster, folder) = cluster();
    let file = cluster.directory().join("password");
    fs::write(&file, format!("{SECRET}\n")).unwrap();
    let order = |action: &str, more: &str| {
        storage(&cluster, &format!("array {action} v1 size=3T --secret password={} {more}", file.display()))
    };
    let dry = order("erase", "--dry-run");
    let unasked = order("erase", "--reason=old");
    assert!(dry.0 == 0 && dry.1.contains("The volume is lost."), "{dry:?}");
    assert!(unasked.0 == 2 && unasked.1.contains("cannot prompt for confirmation"), "{unasked:?}");
    assert!(!folder.join("array.seen").exists());

    let done = order("erase", "-y");
    let failed = order("break", "-y");
    assert_eq!(done.0, 0, "{done:?}");
    assert!(failed.0 == 1 && failed.1.contains(r#""password":"***""#), "{failed:?}");
    let outputs = files_with("\nlet in\n", &cluster.directory().join("state/h0/output"));
    assert_eq!(outputs.len(), 2);
    assert!(fs::read_to_string(&outputs[0]).unwrap().contains(r#""arguments":{"size":"3T"}"#));
    assert!(fs::read_to_string(folder.join("array.seen")).unwrap().contains("COORDINATOOL_ORDER"));

    let mut answers = vec![dry.1, unasked.1, done.1, failed.1];
    for path in ["status", "events", "commands/2", "commands/2/jobs", "commands/2/steps/1/output"] {
        answers.push(
            cluster.ask("GET", &format!("/api/v1/ha/{path}"), "").response::<serde_json::Value>().to_string(),
        );
    }
    let mistaken = json!({"plugin": "array", "action": "erase", "component": "v1", "secrets": SECRET});
    answers.push(cluster.order("hosts/h0/storage", &mistaken).unwrap_err().1);
    assert!(answers.iter().all(|answer| !answer.contains(SECRET)), "{answers:?}");
    assert_eq!(files_with(SECRET, cluster.directory()), [file]);
}

#[test]
fn an_action_without_a_plan_is_refused() {
    let (cluster, folder) = cluster();
    write_program(&folder.join("lister"), "#!/bin/sh\necho '{\"components\": []}'\n");
    write_program(&folder.join("array.bak"), ARRAY);
    write_program(&folder.join("open"), ARRAY);
    fs::set_permissions(folder.join("open"), fs::Permissions::from_mode(0o775)).unwrap();
    for (line, why) in [
        ("array erase d9", "array: I have no d9"),
        ("lister erase v1", "lister: the plugin returned no plan"),
        ("open erase v1", "is writable by other users"),
        ("array.bak erase v1", "there is no plugin array.bak"),
        ("../plugins/array erase v1", "there is no plugin"),
        (&format!("{} erase v1", folder.join("array").display()), "there is no plugin"),
        ("array erase\n v1", "action: a name must be one line"),
        ("array erase v1 size", "must start with NAME="),
        ("array erase v1 --secret password=/nowhere", "cannot read the file for --secret password"),
    ] {
        let (code, printed) = storage(&cluster, &format!("{line} -y"));
        assert!(code != 0 && printed.contains(why), "{line}: {code} {printed}");
    }
    let body = json!({"plugin": "array", "action": "erase", "component": "v1"});
    assert_eq!(cluster.order("hosts/h7/storage", &body).unwrap_err().0, 404);
    assert!(!cluster.directory().join("state/h0/output").exists(), "no action may have started");
}
