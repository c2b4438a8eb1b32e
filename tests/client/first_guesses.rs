//! Tests the command lines that users of other tools try first.

use crate::command_tree::{run_on, site};

#[test]
fn a_synonym_has_the_effect_of_its_command_and_names_it() {
    for (typed, name, arguments) in [
        ("health", "status", ""),
        ("hsm pause", "hsm lock", ""),
        ("ha standby", "ha deactivate", " oss1 --reason r"),
        ("ha move ost0 oss2", "ha move ost0 --to oss2", ""),
        ("show movers", "mover list", " --json"),
    ] {
        let [guessed, real] = [site(), site()];
        let guess = run_on(&guessed, &format!("ctool {typed}{arguments}"));
        let expected = run_on(&real, &format!("ctool {name}{arguments}"));

        assert_eq!((guess.code, guessed.requests()), (expected.code, real.requests()), "{typed}: {guess:?}");
        assert!(!real.requests().is_empty(), "{expected:?}");
        assert_eq!(guess.out.lines().count(), expected.out.lines().count(), "{typed}");
        assert!(guess.err.contains(&format!("`ctool {name}`")), "{guess:?}");
    }
}

#[test]
fn a_synonym_reaches_the_program_that_runs_its_command() {
    let result = run_on(&site(), "ctool policy list --socket /no/such/engine");
    assert!(result.code == Some(1) && result.err.contains("policy engine at /no/such/engine"), "{result:?}");
}

#[test]
fn a_guess_that_is_not_run_exits_with_2_and_sends_nothing() {
    for (line, text) in [
        ("ctool config check", "ctool ha validate"),
        ("ctool fence oss1", "ctool ha fence"),
        ("ctool resume oss1", "ctool ha activate"),
        // A command that exists keeps its own error message.
        ("ctool file remove --bad", "'--bad'"),
        ("ctool hsm resume 2 --bad", "'--bad'"),
        ("coordinatool-client hsm pause", "'pause'"),
    ] {
        let site = site();
        let result = run_on(&site, line);
        assert_eq!((result.code, site.requests()), (Some(2), vec![]), "{line}");
        assert!(result.err.contains(text), "{line}: {result:?}");
    }
}
