//! The gateways of the database in memory. One is gone when its last handle is.

use std::sync::Arc;

use bytes::Bytes;
use quorate_async_trait::async_trait;

use super::MemoryDatabase;
use crate::board::{Board, locked};
use crate::storage::{Gateways, LockWait};

impl MemoryDatabase {
    fn board_of(&self, gateway: u32) -> Option<Arc<Board>> {
        locked(&self.state).boards.get(gateway as usize)?.upgrade()
    }
}

#[async_trait]
impl Gateways for MemoryDatabase {
    fn board(&self) -> &Board {
        &self.board
    }

    fn own(&self) -> u32 {
        self.number
    }

    fn numbers(&self) -> Vec<u32> {
        (0..locked(&self.state).boards.len() as u32).collect()
    }

    async fn ask(&self, gateway: u32, question: Bytes) -> Option<Bytes> {
        self.board_of(gateway)?.answer(&question).await
    }

    async fn is_gone(&self, gateway: u32) -> bool {
        self.board_of(gateway).is_none()
    }

    async fn waits(&self) -> Vec<LockWait> {
        let waits = locked(&self.state).locks.waits();
        waits.into_iter().map(|(waiter, blocker)| LockWait { waiter, blocker, is_queued: false }).collect()
    }
}
