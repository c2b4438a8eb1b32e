//! The cases in which the checker of the HSM simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// Only the MDT's timeout can end a request, and the run does not wait for it.
    RequestLeftToTimeout: Unchecked,
    /// An operator may queue lost requests again, so the run does not show that the daemon keeps all of them.
    OperatorRecoversRequests: Unchecked,
    /// A reader hangs because a restore was cancelled before the MDT started it.
    ReaderHangsAfterCancel: Excused,
    /// A released file is not read in the end, because it is lost or its user has requested a remove.
    RetiredFileIsNotRead: Unchecked,
    /// The MDT hears nothing of a request for half of its timeout, in a run with faults.
    SilenceUnderFaults: Excused,
    /// The MDT hears nothing of a request for half of its timeout, and the request ends as cancelled.
    SilenceOfCancelledRequest: Excused,

    /// A request that an MDT has forgotten is not resubmitted, because it was in the pipe of a daemon that
    /// died. The other exemptions in this paragraph are further reasons for the same outcome.
    LostInPipe: Excused,
    /// The daemon crashed before the request was durable.
    LostBeforeDurable: Excused,
    /// Redis lost data while the daemon was down too.
    LostWithRedis: Excused,
    /// A daemon without a store has restarted.
    LostWithoutStore: Excused,
    /// The MDT has rejected the resubmission.
    ResubmissionRejected: Excused,
    /// A mover has tried the request and failed.
    FailedOnMover: Excused,
    /// A user or an operator has cancelled the request.
    Cancelled: Excused,
    /// The daemon has ended the request because the file was released or already archived.
    FileStateChanged: Excused,
    /// The daemon knows the request only from a listing, and the MDT may show another action of the file.
    HiddenByOtherAction: Excused,
    /// A mover with the C library could not report the MDT's rejection, for the second time with this file.
    RefusalUnreportedTwice: Excused,
    /// A later request for the file asks for the opposite.
    Superseded: Excused,

    /// An acknowledged or dispatched request need not survive a restart, because the daemon has no store.
    VisibleRequestWithoutStore: Unchecked,
    /// An acknowledged or dispatched request need not survive, because redis and the daemon failed together.
    VisibleRequestLostWithRedis: Unchecked,

    /// A mover begins a request while another works on a conflicting one that has completed at the MDT.
    ConflictWithCompletedRequest: Excused,
    /// A mover begins a request while another works on a conflicting one, whose assignment the daemon has
    /// lost.
    ConflictAfterLostAssignments: Excused,
    /// A mover begins or continues a request whose assignment the daemon has lost.
    WorkOfLostAssignment: Unchecked,
    /// A copytool continues a request after it has acknowledged the cancel. Other movers may run the request
    /// too.
    WorkAfterAcknowledgedCancel: Unchecked,
    /// The child of a dead copytool finishes a request. Other movers may run the request too.
    WorkOfOrphanedChild: Unchecked,
    /// A mover exceeds its limit with requests that are cancelled, or whose assignment the daemon has lost.
    MoverLimitExceeded: Excused,
    /// A restore is dispatched after it has completed.
    RestoreRepeated: Excused,
    /// A request is dispatched again after the MDT has ended it for a cancel.
    DispatchAfterMdtCancel: Excused,
    /// A restore cannot succeed, because a query about an earlier request with its cookie has bound it.
    RestoreBoundByReusedCookie: Excused,
    /// A restore cannot succeed, because the daemon has lost the record of the mover to which it is bound.
    RestoreBoundToUnknownMover: Excused,
    /// A restore that is bound to an unknown mover times out at the MDT.
    BoundRestoreTimesOut: Excused,

    /// An archive that a mover has reported as full gets a request, in a run with faults or operator
    /// commands.
    FullArchiveUnderFaults: Unchecked,
    /// An archive gets a request within three seconds after a mover has reported it as full.
    FullArchiveReportInTransit: Excused,
    /// The checker forgets the reports of full archives, because a mover has connected.
    FullArchiveAfterConnect: Unchecked,
    /// The checker ignores the report of a full archive, because the mover has acknowledged a cancel of the
    /// request.
    FullArchiveAfterCancel: Unchecked,
    /// The daily limit of recalls is not checked, because the daemon may have lost its count or its clock has
    /// jumped.
    RecallAfterLostCount: Unchecked,

    /// A REMOVE is dispatched for a file that was released less than ten seconds ago.
    RemoveSoonAfterRelease: Excused,
    /// A file is lost, because it was released while a mover with the C library removed its copy.
    FileLostToCLibrary: Excused,
    /// A file is lost, because the child of a dead copytool has changed its copy.
    FileLostToOrphanedChild: Excused,
    /// A file is lost, because a copytool has changed its copy after the store had lost the assignment.
    FileLostWithAssignment: Excused,
    /// A mover with the C library removes a copy after it has acknowledged the cancel.
    CLibraryRemovesAfterCancel: Excused,
    /// The completion of a mover with the C library makes a released file dirty, so that it cannot be
    /// restored.
    CLibraryDirtiesReleasedFile: Excused,
    /// The daemon reports a REMOVE as successful although a copy exists, because it cannot know which came
    /// first.
    LateRemoveReport: Excused,
    /// The order of a REMOVE and an ARCHIVE is not checked, because a daemon has lost its store.
    RemoveOrderAfterLostStore: Unchecked,
    /// The order of a REMOVE and an ARCHIVE is not checked, because any request was lost on arrival.
    RemoveOrderAfterLostRequest: Unchecked,
    /// An old REMOVE follows a newer ARCHIVE that had ended before the daemon started.
    HeldBackRemove: Excused,
    /// An archived file lacks the flag `exists` after a daemon has lost its store.
    ExistsFlagAfterLostStore: Excused,
    /// A copy may be reported as lost although a mover can restore it, in a run with faults, operator
    /// commands or strict hosts.
    FalseLossUnderFaults: Unchecked,
}
