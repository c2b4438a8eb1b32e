//! What operators order, and what they are answered.

use coordinatool_hsm_protocol::reconcile::Reconciled;

use super::selection::{RequestView, Select};

/// One order of an operator. The shell never uses a number twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AskId(pub u64);

/// What an operator wants done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// `lock`, as in the mover protocol.
    Lock(coordinatool_hsm_protocol::message::Lock),
    /// Cancel requests, those that wait at once and those that run through their movers. The answer is
    /// [`OperatorReply::Cancel`], once all requests that were there at the time of the order were looked at; until then
    /// [`super::Coordinator::orders`] shows how far it is.
    Cancel {
        /// Which requests.
        select: Select,
        /// Only count them and show some.
        preview: bool,
        /// How many to show at most.
        examples: usize,
    },
    /// A mover gets nothing new and finishes what it has, or gets work again. Survives restarts.
    Drain {
        /// The mover's id; it need not be connected.
        mover: String,
        /// Whether it is drained from now on.
        on: bool,
    },
    /// A mover runs at most so many requests at the same time, whatever it asks for. Survives restarts.
    Limit {
        /// The mover's id; it need not be connected.
        mover: String,
        /// How many; `None` for as many as it asks for, within the configuration's limits.
        most: Option<u32>,
    },
    /// A mover in quarantine gets work again at once.
    Release {
        /// The mover's id.
        mover: String,
    },
    /// Archives are made for this archive again, though movers could not write to it.
    Resume {
        /// Which.
        archive_id: u32,
    },
    /// Ask the MDT again for failed requests. The answer is [`OperatorReply::Letters`].
    Retry {
        /// Which of [`super::Coordinator::dead_letters`].
        select: Select,
    },
    /// Forget failed requests. The answer is [`OperatorReply::Letters`].
    Forget {
        /// Which of [`super::Coordinator::dead_letters`].
        select: Select,
    },
}

/// What came of an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperatorReply {
    /// It was done.
    Done,
    /// It was not, and why.
    Refused(String),
    /// What came of comparing a listing with what is here.
    Reconciled(Box<Reconciled>),
    /// Of [`Order::Cancel`].
    Cancel(CancelReport),
    /// Of [`Order::Retry`] and [`Order::Forget`]: how many failed requests it was about.
    Letters(u64),
}

/// Why the coordinator rejects an order or a listing. [`OperatorReply::Refused`] carries its text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OrderError {
    #[error("an empty hint is in no data")]
    EmptyHint,
    #[error("no mover has an empty id")]
    EmptyMover,
    #[error("whose files requests are about is not known here")]
    OwnersUnknown,
    #[error("{0} cancels are going on already: wait for one to end")]
    TooManyCancels(usize),
    #[error("failed requests neither wait nor run")]
    FailedByState,
    #[error("users of failed requests are not kept")]
    FailedByUser,
    #[error("a mover without an id cannot be drained")]
    DrainAnonymous,
    #[error("a mover without an id cannot be limited")]
    LimitAnonymous,
    #[error("{0} movers are drained or limited already")]
    TooManyPolicies(usize),
    #[error("mover {0} is not in quarantine")]
    NotQuarantined(String),
    #[error("archive {0} is not paused")]
    NotPaused(u32),
    /// Holds the reason that the reader of the listing gave.
    #[error("{0}")]
    ListingAborted(String),
    #[error("the listing of {0} is still being looked into")]
    ListingInProgress(String),
    #[error("another listing came before this one had ended")]
    ListingReplaced,
}

impl From<OrderError> for OperatorReply {
    fn from(error: OrderError) -> Self {
        Self::Refused(error.to_string())
    }
}

/// What a cancel by an operator hits.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CancelReport {
    /// Nothing was done.
    pub preview: bool,
    /// Requests that were selected.
    pub selected: u64,
    /// Of those, waiting: ended at the MDT now.
    pub waiting: u64,
    /// Of those, running: a cancel goes to their movers. A mover that cannot cancel finishes them.
    pub running: u64,
    /// Of those running, how many had a cancel already.
    pub cancelling: u64,
    /// Parts of a thousand of all requests that were looked at; 1000 at the end.
    pub progress: u32,
    /// The first ones.
    pub examples: Vec<RequestView>,
}
