//! The names of this program.

/// The name under which the program was called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Ctool,
    /// `coordinatool-client`, or any other name.
    Client,
}

impl Program {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ctool => "ctool",
            Self::Client => "coordinatool-client",
        }
    }
}
