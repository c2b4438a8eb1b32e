//! Tests of the wire format across encoder and decoder.

mod wire_client;
mod wire_decoder;
mod wire_golden;
mod wire_request;
