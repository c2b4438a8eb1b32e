//! The invariants of the purge simulator. `docs/internals/policy-safety.md` has them as rules.

coordinatool_sim_common::checks! {
    /// The administrator has approved this definition of the rule, and has not paused it.
    Approved: Common,
    /// The engine has confirmed its claim since it has checked the file.
    HasClaim: Common,
    /// A removal is sent at most a minute after the check of its file.
    RemovalIsPrompt: Common,
    /// At the check, the file matched the rule under each of its names, and was old enough.
    FileMatches: Common,
    /// At the check, the owner's list had shown the file under this definition for the whole notice period,
    /// and its date had passed.
    NoticeHasEnded: Common,
    /// The file has not been undeleted since it appeared in the list.
    UndeleteIsFinal: Common,
    RunKeepsCap: Common,
    /// The usage has reached the high watermark, and without this file it would stay above the low one, even
    /// after all quarantines have ended.
    WatermarkNeedsFile: Common,
    /// A name is removed only if it was checked, and only while a batch has the file and a record of the
    /// name.
    RemovalIsReversible: Common,
    /// A file that leaves its batch has been offered each name that the run has removed.
    NamesReturn: Common,
    /// Taking a file out of a batch does not delete it.
    LeavingDeletesNothing: Common,
    /// At its last check, a deleted file had no name of a user. It has not been undeleted or given back
    /// since.
    DeletedFileHasNoName: Common,
    /// A file that the MDT has reported as open is neither quarantined nor deleted.
    OpenFileIsKept: Common,
    /// A quarantined or deleted file was neither exempt nor pinned at any read of its last check. None of its
    /// directories was excluded when that check read its path.
    PurgedFileIsUnprotected: Common,
    /// A quarantined or deleted file was not used, and got no other owner, since it appeared in the list.
    PurgedFileIsUnused: Common,
    /// After a start without faults, a used file in an interrupted or stranded batch has a name, unless none is
    /// free.
    UsedFileIsRescued: Rare,
    /// A file to which Lustre has refused its name or a new batch is not left in an expired batch, where
    /// undelete would refuse it, unless another call has failed too.
    SurvivorCanBeUndeleted: Common,
    QuarantineHasEnded: Common,
    DeletionIsLogged: Common,
    /// A removed directory was below the top levels, matched the rule, and was old.
    DirectoryMatches: Common,
    DryRunListsNothing: Rare,
    ErrorHasFault: Common,
    /// After the faults have stopped, each worker finishes its work.
    WorkerBecomesIdle: Common,
    /// The index has a row or a record of each quarantined file. Without faults, it gets a record, so that
    /// undelete can find the file.
    QuarantineIsRecorded: Common,
    /// Without faults, all old files and directories are purged, and the lists and the quarantine become
    /// empty.
    PurgeCompletes: Common,
}
