//! The list of the checks of the archive simulator.

coordinatool_sim_common::checks! {
    /// A restore of a file that our mover has archived returns the file's bytes, whatever has happened.
    RestoredBytesAreRight: Common,
    /// A restore of a file that another tool has archived returns the file's bytes, unless the simulator has
    /// tampered with its copies.
    OtherToolsBytesAreRight: Common,
    /// A restore without faults succeeds, unless the simulator has destroyed all copies or the evidence that
    /// identifies the right one.
    RestoreSucceeds: Common,
    /// A restore without faults asks for no recall while a destination has only warm copies of the file.
    WarmCopyIsPreferred: Rare,
    /// Each destination has an intact copy of every file that is released or can be released, unless the
    /// simulator has destroyed that copy.
    NeededCopyExists: Common,
    /// A rebind to a file whose data is in Lustre fails, because the file's next archive request would
    /// replace the copy.
    RebindNeedsPlaceholder: Common,
    /// The movers of a new file system do not change the copies of the old one.
    ForeignArchiveIsUnchanged: Common,
    /// A remove without other faults does not fail because a destination is full.
    FullArchiveCanBeEmptied: Common,
    /// After the faults have stopped, no copy of a deleted file stays in the trash.
    TrashIsEmptied: Common,
}
