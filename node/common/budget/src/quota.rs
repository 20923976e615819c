//! Limits on the memory that a group of accounts holds together.
//!
//! A quota is shared by the same rule as the process's limit. Only an account in a group that holds more than
//! [`SMALL`](crate::SMALL) pays for the check, which adds up the group's accounts.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use crate::{Charge, Exhausted, uncharged};

#[derive(Default)]
struct Group {
    limit: usize,
    members: Vec<Charge>,
}

static GROUPS: Mutex<BTreeMap<u32, Group>> = Mutex::new(BTreeMap::new());
static LAST_GROUP: AtomicU32 = AtomicU32::new(0);

fn groups() -> MutexGuard<'static, BTreeMap<u32, Group>> {
    GROUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A group of accounts. It has no limit until one joins with a limit.
#[derive(Debug, Default)]
pub struct Quota(OnceLock<u32>);

impl Quota {
    /// Sets the limit of the whole group in bytes, and adds the current account unless there is no limit.
    pub fn join(&self, limit: Option<usize>) {
        if limit.is_none() && self.0.get().is_none() {
            return;
        }
        let (number, account) =
            (*self.0.get_or_init(|| LAST_GROUP.fetch_add(1, Ordering::Relaxed) + 1), Charge::current());
        uncharged(|| {
            let mut groups = groups();
            let group = groups.entry(number).or_default();
            group.limit = limit.unwrap_or(usize::MAX);
            group.members.retain(|member| member.group() == Some(number));
            if limit.is_some() && account.set_group(number) {
                group.members.push(account);
            }
        });
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        self.0.get().into_iter().for_each(|number| drop(groups().remove(number)));
    }
}

/// The request of an account that holds `held` bytes, in terms of its quota. `None` if it has none.
pub(crate) fn case_of(account: Charge, held: usize, wanted: usize) -> Option<Exhausted> {
    let number = account.group().filter(|_| held.saturating_add(wanted) > crate::SMALL)?;
    let groups = groups();
    let Group { limit, members } = groups.get(&number)?;
    let in_use = members.iter().filter_map(|member| member.held()).sum();
    Some(Exhausted { held, wanted, in_use, limit: *limit, is_quota: true })
}
