//! The reasons why a Pacemaker configuration, or one of its elements, cannot be imported.

/// The reason why the whole input is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidInput {
    #[error(transparent)]
    Xml(#[from] roxmltree::Error),
    #[error("line {line}: elements are nested more than {max_depth} deep")]
    TooDeep { line: usize, max_depth: usize },
    #[error("the XML root element is <{0}>, but Pacemaker's <cib> was expected")]
    WrongRoot(String),
    #[error("<cib> must contain exactly one <configuration>")]
    ConfigurationCount,
    #[error("the input lists no cluster nodes; import the complete output of `cibadmin -Q`")]
    NoNodes,
}

/// The reason why a constraint or a fencing level is left out. In a message, the text follows the name of
/// the element.
#[derive(Debug, thiserror::Error)]
pub(super) enum Rejection {
    // The element is invalid.
    #[error("it has no {0}")]
    Missing(&'static str),
    #[error("it has no attribute {0}")]
    MissingAttribute(&'static str),
    #[error("{name}={value} is invalid")]
    InvalidAttribute { name: &'static str, value: String },
    #[error("{name}={value} is not a boolean")]
    NotBoolean { name: &'static str, value: String },
    #[error("the score {0:?} is invalid")]
    InvalidScore(String),
    #[error("the pattern {pattern:?} is invalid ({source})")]
    InvalidPattern { pattern: String, source: regex_lite::Error },
    #[error("the input defines no resource {0:?}")]
    UnknownResource(String),

    // A location constraint or one of its rules is invalid.
    #[error("it names no resource")]
    NoResource,
    #[error("it has neither a node nor a rule")]
    NoNodeOrRule,
    #[error("its rule has no score")]
    RuleWithoutScore,
    #[error("one of its rules has no expression")]
    EmptyRule,
    #[error("an expression has no {0}")]
    IncompleteExpression(&'static str),
    #[error("the operation {0:?} is invalid")]
    InvalidOperation(String),

    // A fencing level is invalid.
    #[error("it needs exactly one target")]
    TargetCount,
    #[error("{0} is not a cluster node")]
    UnknownNode(String),
    #[error("no node in the input has the attribute {0}")]
    UnknownNodeAttribute(String),
    #[error("its index is invalid")]
    InvalidIndex,

    // The element is valid, but cannot be translated.
    #[error("tickets are not supported")]
    Ticket,
    #[error("it applies to the role {0}, and resource roles are not supported")]
    Role(String),
    #[error("ordering the action {first} before the action {then} is not supported")]
    OrderOfActions { first: String, then: String },
    #[error("it colocates resources by the node attribute {0}, but only colocation by host is supported")]
    ColocationByAttribute(String),
    #[error("the pattern {0:?} uses syntax that differs between regex libraries")]
    AmbiguousPattern(String),
    #[error("the order and colocation constraints expand to more than {0} pairs of resources")]
    TooManyPairs(usize),
}

impl Rejection {
    pub(super) fn invalid_attribute(name: &'static str, value: &str) -> Self {
        Self::InvalidAttribute { name, value: value.to_owned() }
    }
}
