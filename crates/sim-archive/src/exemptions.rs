//! The cases in which the checker of the archive simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// A restore returns wrong bytes. A tool that stores no reference has archived the file, and a fault has
    /// hit its copies or the MDT.
    WrongBytesOfOtherTool: Excused,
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
    /// The copy of a placeholder need not exist during its rebind.
    CopyOfPlaceholder: Unchecked,
    /// A needed copy is destroyed while a mover works, so its spare copy need not survive either.
    SpareCopyWhileMoverWorks: Unchecked,
    /// A spare copy need not be used, because its record is damaged or it is a second visible object in a
    /// bucket.
    UnusableSpareCopy: Unchecked,
    /// After the MDT has returned from a backup, a file of our mover counts as archived by another tool.
    ArchiverAfterMdtBackup: Unchecked,
    /// After the MDT has returned from a backup, a destination has no usable copy of a released file.
    CopyDeletedBeforeMdtBackup: Unchecked,
    /// A new file system may change a destination that has no owner, and no copies outside its trash.
    UnownedDestination: Unchecked,
}
