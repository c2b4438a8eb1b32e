//! The list of the checks of the policy simulator.

coordinatool_sim_common::checks! {
    /// A rule acts only on a file that qualified when it was inspected in the same step.
    FileQualifies: Common,
    /// No file is submitted to a paused archive.
    ArchiveIsNotPaused: Common,
    /// No copy of a living or open file is removed.
    RemovedFileIsGone: Common,
    /// A copy is not removed if its file has only moved to another MDT and still needs the copy.
    RemovedFileHasNotMoved: Common,
    /// No copy is removed within its grace period.
    GracePeriodIsOver: Common,
    /// No copy is removed between a detectable changelog gap and the end of a scan.
    RemovalHasNoOpenGap: Common,
    /// No copy is removed during its undelete.
    RemovalHasNoUndelete: Common,
    /// A copy is not removed if the last known path of its file is excluded, or if no path is known.
    RecordAllowsRemoval: Common,
    /// The last good mirror is not dropped.
    GoodMirrorRemains: Common,
    /// No file with several mirrors is migrated.
    MigrationKeepsMirrors: Common,
    /// A mirror rule with a watermark only drops mirrors, and keeps a fresh one in each of its pools.
    WatermarkKeepsWantedMirror: Common,
    /// With a watermark, only mirrors on full OSTs are dropped, and only as many as are needed to reach the
    /// low watermark.
    DroppedMirrorFreesFullOst: Common,
    /// Only files with a single mirror on the OST to empty are evacuated.
    EvacuatedFileIsOnOst: Common,
    /// An evacuation moves a file to another healthy OST of its pool.
    EvacuationHasUsableOsts: Common,
    /// A file is released only after its copy was found to be good.
    ReleaseHasGoodCopy: Common,
    /// No file is released while a remove request for it is pending, or might be pending.
    ReleaseHasNoRemoveRequest: Common,
    /// No file is released while its archive is paused.
    ReleaseHasOpenArchive: Common,
    /// With a watermark, only files on full OSTs are released.
    ReleaseFreesFullOst: Common,
    /// A run reports that the usage is below the watermark only after a query of the OSTs has shown that.
    ReliefIsMeasured: Common,
    /// A file that a user has protected between its last check and its release is restored.
    ProtectedFileIsRestored: Rare,
    /// A copy is not removed if its file really was in the excluded directory.
    RemovedFileWasNotExcluded: Common,
    /// A paused rule does not act.
    PauseIsRespected: Common,
    /// A rule that is not enabled does not act.
    DryRunIsRespected: Common,
    /// A rule that needs approval does not act after a jump of the clock.
    ClockHoldIsRespected: Common,
    /// A run ends after too many errors.
    ErrorLimitIsRespected: Rare,
    /// A remove rule takes a step while a changelog gap is open, and removes nothing.
    GapSuspendsRemovals: Common,
    /// Before an engine acts, it confirms that no other engine has taken over.
    ClaimIsConfirmed: Common,
    /// A rule reads the administrator's commands before it acts.
    ControlsAreRead: Common,
    /// A run stays within its caps.
    RunIsWithinCaps: Common,
    /// No request is submitted to a locked daemon.
    DaemonIsNotLocked: Common,
    /// A rule has only a limited number of unfinished requests.
    RequestsAreWithinLimit: Common,
    /// Half of an MDT's slots stay free for restores.
    RestoresKeepTheirSlots: Common,
    /// No changelog record is cleared before it is committed.
    ClearedRecordsAreCommitted: Common,
    /// No living file is dropped from the index.
    DroppedRowIsDeleted: Common,
    /// If the record of a deleted file is marked as `PathProven`, it has the file's actual last path and
    /// deletion time.
    RecordHasTruePath: Common,
    /// Undelete does not reassign the copy of a file that has only moved to another MDT, and still needs that
    /// copy.
    UndeletedFileHasNotMoved: Common,
    /// Undelete gives the group and other users no permission that they did not have on the deleted file.
    UndeleteGivesNoAccess: Common,
    /// Undelete reports a recreated file as current only if the file has the content that it had when it was
    /// deleted.
    OutdatedVersionIsReported: Rare,
    /// Undelete does not take the copy of a living file.
    UndeletedFileIsGone: Common,
    /// Undelete does not take a copy that is being removed.
    UndeleteHasNoRemoval: Common,
    /// A file is imported only with a matching copy.
    ImportHasCopy: Common,
    /// Undelete reports a missing copy only if it is missing.
    UndeleteFindsCopy: Common,
    /// Undelete reports success only for a file with its data.
    UndeletedFileHasData: Common,
    /// Undelete creates a file without its copy only if the file was empty.
    OnlyEmptyFileIsCreated: Common,
    /// A placeholder has a hidden name.
    PlaceholderIsHidden: Common,
    /// Undelete discards no placeholder that has received the copy.
    DiscardedPlaceholderHasNoCopy: Rare,
    /// Undelete gives no name to a file without its data.
    PublishedFileHasData: Common,
    /// No file of a catalog is overwritten.
    CatalogFileIsNew: Common,
    /// The catalogs of another file system are neither changed nor deleted.
    OtherCatalogsAreKept: Common,
    /// A catalog is complete when it becomes visible.
    CatalogIsReadable: Common,
    /// A catalog has every row that the index had when the catalog's changes were collected.
    CatalogMatchesIndex: Common,
    /// A catalog does not claim to include changes that the engine has not read yet: no unread changelog
    /// record is older than the catalog's `current_until`.
    CatalogTimeIsTrue: Rare,
    /// If the details of an entry are missing from a catalog, the entry is queued for the next catalog.
    PartialEntryIsRetried: Rare,
    /// A series (a full catalog and its incremental catalogs) is deleted only after two later series were
    /// written.
    EarlierCatalogsAreKept: Rare,
    /// No deletion makes a remaining catalog unreadable.
    CatalogStaysReadable: Rare,
    /// After the faults have stopped, the latest catalog has the true paths and attributes.
    CatalogConverges: Common,
    /// A recovery can read each undamaged catalog, and succeeds if no fault hits it.
    RecoverySucceeds: Common,
    /// A recovery changes no directory that another user has created at a path that the recovery needs.
    RecoveryAvoidsIntruder: Common,
    /// A complete recovery leaves no placeholder, no released file of size 0 and no unfinished directory.
    RecoveryLeavesNothingUnfinished: Common,
    /// A recovery leaves out only files that lack their copy.
    UnrecoveredFileHasNoCopy: Common,
    /// All names of a recovered file lead to one inode.
    RecoveredFileHasAllNames: Common,
    /// A recovered file has the type, owner and mode that the catalog lists. A recovered directory also has
    /// the listed mtime.
    RecoveredFileHasAttributes: Common,
    /// A recovery creates a file without a copy only if the file was empty.
    OnlyEmptyFileIsRecoveredEmpty: Common,
    /// A recovery reports each file that it recovers in a different version than the catalog lists.
    OtherRecoveredVersionIsReported: Common,
    /// A worker fails only while faults are injected.
    ErrorHasFault: Common,
    /// After the faults have stopped, each worker finishes its work.
    WorkerBecomesIdle: Common,
    /// The readers clear the changelogs even if no other worker runs.
    ChangelogIsCleared: Common,
    /// The changelog user of a quiet MDT does not become idle.
    QuietUserStaysActive: Common,
    /// A paused rule still reports full OSTs.
    PausedRuleReportsFullOsts: Common,
    /// After the faults have stopped, the index has a current row for each file.
    IndexConverges: Common,
    /// After the faults have stopped, all due work gets done.
    DueWorkIsDone: Common,
    /// After the faults have stopped, no deleted file has a row.
    IndexHasNoDeletedFile: Common,
    /// After the faults have stopped, the copy of a deleted file stays only for a reason that the file's
    /// actual history confirms.
    RemainingCopyHasReason: Common,
}
