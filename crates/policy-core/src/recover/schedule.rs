//! Divides a batch of files into tasks that hinder each other as little as possible.

use std::collections::BTreeMap;

use super::directories::Places;
use super::files::FileToCreate;

/// A task opens its directory once for this many files.
const MAX_FILES_PER_TASK: usize = 32;

/// Returns the tasks in the order in which they should start. The files of a task have the same directory.
///
/// Consecutive tasks are on different MDTs, so that all MDTs are busy. On one MDT they are in different
/// directories, because a client creates only one file at a time in a directory.
pub(super) fn into_tasks(mut files: Vec<FileToCreate>, places: &Places) -> Vec<Vec<FileToCreate>> {
    files.sort_by(|one, other| one.directory().cmp(other.directory()));

    // Divide the files into tasks, and number the tasks of each directory from 0.
    let mut tasks_by_mdt = BTreeMap::<_, Vec<(usize, Vec<FileToCreate>)>>::new();
    for file in files {
        let info = places.get(file.directory()).and_then(|place| place.info());
        let tasks = tasks_by_mdt.entry(info.map(|info| info.mdt)).or_default();
        match tasks.last_mut().filter(|(_, task)| task[0].directory() == file.directory()) {
            Some((_, task)) if task.len() < MAX_FILES_PER_TASK => task.push(file),
            Some(&mut (number, _)) => tasks.push((number + 1, vec![file])),
            None => tasks.push((0, vec![file])),
        }
    }

    // On each MDT, alternate between the directories. Then alternate between the MDTs. This relies on both
    // sorts being stable.
    let mut turns = Vec::new();
    for mut tasks in tasks_by_mdt.into_values() {
        tasks.sort_by_key(|(number, _)| *number);
        turns.extend(tasks.into_iter().map(|(_, task)| task).enumerate());
    }
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, task)| task).collect()
}
