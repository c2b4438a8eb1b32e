//! TLS, roles and the socket of the local administrator, with real processes.

mod attacks;
mod roles;
mod site;
