//! The cases in which the checker of the archive simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// A restore returns wrong bytes. A tool that stores no reference has archived the file, and a fault has
    /// hit its copies or the MDT.
    WrongBytesOfOtherTool: Excused,
    /// A restore returns wrong bytes. A tool has changed the file's xattrs, and in addition a fault has hit its
    /// copies or the MDT, another copytool has archived it, it was created for a rebind, or a clock is wrong and
    /// the data version proves nothing any more.
    WrongBytesAfterTwoFaults: Excused,
    /// A restore returns another version. A restored MDT or a wrong clock has put the versions out of order, the
    /// data version proves nothing any more, and the file's mtime has been set.
    WrongBytesWithForgedMtime: Excused,
    /// A restore fails, because a restored MDT or a wrong clock has left a copy that seems later than the file's
    /// own, and neither the data version nor the ctime tells them apart.
    RestoreFailsBesideLaterCopy: Excused,
    /// A restore fails, because a late remove has moved the copy of a placeholder to the trash, and the archive
    /// has both zeros and other data for its FID.
    RestoreFailsForPlaceholder: Excused,
    /// A restore fails while a fault or another event has hit the restore itself.
    RestoreFailsUnderFault: Unchecked,
    /// A restore fails, and faults have destroyed the file's copy in every destination.
    RestoreFailsWithoutCopy: Excused,
    /// A restore fails although a good copy may exist, because nothing identifies that copy.
    RestoreFailsWithoutEvidence: Excused,
    /// A recall is not compared with the warm copies, because a fault or another tool has touched the file or
    /// the restore.
    RecallWithDoubts: Unchecked,
    /// The copy of a file need not exist, under the conditions of `WrongBytesOfOtherTool`.
    CopyOfOtherTool: Unchecked,
    /// The copy of a file need not exist, under the conditions of `WrongBytesAfterTwoFaults`.
    CopyAfterTwoFaults: Unchecked,
    /// The copy of a file need not exist after a restore has read wrong bytes with an excuse.
    CopyAfterWrongRestore: Unchecked,
    /// The copy of a placeholder need not exist during its rebind.
    CopyOfPlaceholder: Unchecked,
    /// A needed copy is destroyed while a mover works, so its spare copy need not survive either.
    SpareCopyWhileMoverWorks: Unchecked,
    /// A spare copy need not be used, because its record is damaged, it is a second visible object in a
    /// bucket, or both it and the damaged copy are cold.
    UnusableSpareCopy: Unchecked,
    /// After the MDT has returned from a backup, a file of our mover counts as archived by another tool.
    ArchiverAfterMdtBackup: Unchecked,
    /// After the MDT has returned from a backup, a destination has no usable copy of a released file.
    CopyDeletedBeforeMdtBackup: Unchecked,
    /// A new file system may change a destination that has no owner, and no copies outside its trash.
    UnownedDestination: Unchecked,
}
