//! gRPC without generated code: message framing and the protobuf wire format. This crate does no I/O.

pub mod frame;
pub mod wire;
