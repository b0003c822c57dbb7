//! The generated protobuf and gRPC bindings of `/proto`.
//!
//! They are checked in, so that a build does not have to generate them. A test checks that they match the `.proto` files. Run `make proto`
//! after a change of these files.

#[allow(
    missing_docs,
    missing_debug_implementations,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    reason = "generated"
)]
mod generated {
    pub mod market {
        include!("generated/tickwire.v1.rs");
    }
    pub mod mesh {
        include!("generated/tickwire.mesh.v1.rs");
    }
}

/// The public gRPC API (`proto/tickwire/v1`).
pub mod v1 {
    pub use crate::generated::market::*;

    /// The full name of the public service, which is the first part of its paths.
    pub const SERVICE_NAME: &str = "tickwire.v1.MarketService";

    /// The same for the service with commands to devices.
    pub const DEVICE_SERVICE_NAME: &str = "tickwire.v1.DeviceService";

    /// The same for the service that changes states.
    pub const STATE_SERVICE_NAME: &str = "tickwire.v1.StateService";

    /// The same for the service with watchlists.
    pub const WATCHLIST_SERVICE_NAME: &str = "tickwire.v1.WatchlistService";
}

/// The messages between nodes (`proto/tickwire/mesh`).
pub mod mesh {
    /// Version 1 of these messages.
    pub mod v1 {
        pub use crate::generated::mesh::*;

        /// The full name of the service that edge nodes call.
        pub const EDGE_SERVICE_NAME: &str = "tickwire.mesh.v1.Edge";
    }
}

/// All `.proto` files as a `FileDescriptorSet`, for the gRPC reflection service.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");
