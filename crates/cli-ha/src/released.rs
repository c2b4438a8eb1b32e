//! The earlier paths of the entry points, under which other crates of the workspace import them.

pub mod ca {
    pub use crate::commands::cert::run;
    pub use crate::options::CertCommand as CaCommand;
}

pub mod fs {
    pub use crate::commands::fs::run_subcommand;
    pub use crate::options::FsSubcommand;

    pub mod commands {
        pub use crate::commands::fs::changes::site;
        pub use crate::options::SiteCommand as SiteOrder;
    }
}

pub mod halo {
    pub use crate::commands::halo::main;
    pub use crate::options::halo as options;
}

pub mod jobs {
    pub use crate::commands::job::run_subcommand;
    pub use crate::options::JobCommand;
}

pub use crate::commands::{status, validate};
