//! The protobuf type in the interface of families.

pub(crate) use tickwire_proto::v1::subscribe_response::Message as GrpcMessage;
