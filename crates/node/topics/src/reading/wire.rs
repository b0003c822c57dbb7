//! The protobuf type in the interface of topic types.

pub use tickwire_proto::v1::subscribe_response::Message as GrpcMessage;
