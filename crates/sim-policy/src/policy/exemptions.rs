//! The cases in which the checker of the policy simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// A rule acts on a file that has stopped to qualify since the rule inspected it in the same step.
    ChangeAfterInspection: Excused,
    /// A file is old enough by the engine's wrong clock, but not by the true time.
    AgeByWrongClock: Excused,
    /// A file is released without a check of its copy, at a site whose archive has no such check.
    ReleaseWithoutCopyCheck: Unchecked,
    /// A file that was protected at its release need not be restored, because an engine had been replaced
    /// when it released the file.
    ReleaseByReplacedEngine: Unchecked,
    /// The end of a step is not checked, because the engine has been replaced.
    StepOfReplacedEngine: Unchecked,
    /// A request does not count toward the limit, because an earlier request for its file has completed in
    /// the same step.
    RequestWithAmbiguousEnd: Unchecked,
    /// An unfinished request no longer counts toward the limit, because the rule may have given up on it.
    RequestNeverDelivered: Unchecked,
    /// A mirror is dropped in a run whose first measurement or report is unknown.
    DropWithUnknownUsage: Unchecked,
    /// After a failed drop of a mirror, the run's earlier drops do not count as freed space.
    DropAfterFailedDrop: Unchecked,
    /// A changelog reader gets an error from Lustre after the faults have stopped.
    ReaderErrorWithoutFault: Excused,

    /// A grace period counts from a deletion that the MDT has lost.
    GraceFromLostDeletion: Unchecked,
    /// Changelog records are lost in a way that the reader need not detect, so that removals may continue.
    UndetectableGap: Unchecked,
    /// Uncommitted changelog records are cleared, because the MDT has reused their indexes after a crash.
    ClearOfReusedIndex: Excused,
    /// The copy of a deleted file stays in the archive, because the index has never known it.
    CopyUnknownToIndex: Excused,
    /// The copy of a deleted file stays, because the changelogs cannot prove the deletion or the last path.
    CopyWithoutProof: Excused,
    /// The copy of a deleted file stays, because another of its names may have been excluded.
    CopyOfHardLinkedFile: Excused,
    /// The copy of a deleted file stays, because the file has moved to another MDT or appears to.
    CopyOfMovedFile: Excused,
    /// The copy of a deleted file stays, because its last name was the hidden one of undelete.
    CopyWithHiddenName: Excused,
    /// A deleted file counts as empty for the caps and for undelete, because the engine has never read its
    /// size.
    SizeUnknownToEngine: Unchecked,
    /// The mode and version of an undeleted file are not checked, because its record may be outdated.
    UndeleteWithUnknownState: Unchecked,
    /// A file is imported without a copy, because a fault has destroyed the copy.
    ImportOfLostCopy: Excused,

    /// A catalog is not checked, because a fault has destroyed a manifest of its series.
    CatalogOfDamagedSeries: Unchecked,
    /// A catalog is not compared with the index, because its engine has been replaced.
    CatalogOfReplacedEngine: Unchecked,
    /// The time of a catalog is not checked, because the clock has been wrong or the site only scans.
    CatalogTimeWithoutProof: Unchecked,
    /// The time of a catalog is not compared with a changelog that has lost records.
    CatalogTimeWithDisturbedLog: Unchecked,
    /// A file is not checked after a recovery, because its copy was lost between two runs.
    RecoveryOfLostCopy: Unchecked,
    /// A path is not checked after a recovery, because it is hidden, belongs to two entries, or an intruder
    /// has blocked it.
    RecoveryAtContestedPath: Unchecked,
    /// A special file is not recovered.
    RecoveryOfSpecialFile: Excused,
    /// After a recovery with errors and an intruder, the mtime of a directory and the attributes of the root
    /// are not checked.
    DirectoryAfterDisturbedRecovery: Unchecked,
}
