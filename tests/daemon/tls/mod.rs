//! TLS, roles and the local administrator socket, tested with real processes.

mod attacks;
mod roles;
mod site;
