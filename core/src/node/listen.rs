//! Opens a port of a node.

use super::error::NodeError;
use crate::runtime::{self, Listener};

/// Listens at `address`. The error names the address.
pub(super) async fn listen(address: &str) -> Result<Box<dyn Listener>, NodeError> {
    runtime::listen(address)
        .await
        .map_err(|error| NodeError::Listen {
            address: address.to_owned(),
            error,
        })
}
