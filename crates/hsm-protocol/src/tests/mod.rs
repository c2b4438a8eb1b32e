//! Tests of the wire format as a whole.

mod wire_client;
mod wire_decoder;
mod wire_golden;
mod wire_request;
