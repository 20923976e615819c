//! The gateways of the in-memory database. A gateway is dead once its last handle is dropped.

use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::MemoryDatabase;
use crate::session_registry::SessionRegistry;
use crate::storage::{Gateways, LockWait};

impl MemoryDatabase {
    fn registry_of(&self, gateway: u32) -> Option<Arc<SessionRegistry>> {
        self.state.lock().registries.get(gateway as usize)?.upgrade()
    }
}

#[async_trait]
impl Gateways for MemoryDatabase {
    fn session_registry(&self) -> &SessionRegistry {
        &self.registry
    }

    fn own_number(&self) -> u32 {
        self.number
    }

    fn all_numbers(&self) -> Vec<u32> {
        (0..self.state.lock().registries.len() as u32).collect()
    }

    async fn send_request(&self, gateway: u32, request: Bytes) -> Option<Bytes> {
        self.registry_of(gateway)?.handle_request(&request).await
    }

    async fn is_presumed_dead(&self, gateway: u32) -> bool {
        self.registry_of(gateway).is_none()
    }

    async fn lock_waits(&self) -> Vec<LockWait> {
        let waits = self.state.lock().locks.waits();
        waits.into_iter().map(|(waiter, blocker)| LockWait { waiter, blocker, is_queued: false }).collect()
    }
}
