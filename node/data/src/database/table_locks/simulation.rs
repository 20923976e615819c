//! Random schedules of the table locks of three gateways, with messages that are late, duplicated or reordered.
//!
//! The lock tables are the production code. The transactions take the steps of [`super::holder`] without its timers.
//! Each remembers all that it has requested, and no two may assume that they hold a conflicting usage and DDL lock.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const GATEWAYS: usize = 3;
const USAGES: [Usage; 5] = [Usage::Read, Usage::SharedRows, Usage::ExclusiveRows, Usage::Definition, Usage::Write];
const DDL_LOCKS: [DdlLock; 4] = [DdlLock::Writes, DdlLock::AllButLockers, DdlLock::All, DdlLock::AllAndReaders];

/// A request for a DDL lock whose responses are outstanding.
struct Round {
    wanted: (u32, DdlLock),
    state: OwnerState,
    unanswered: Vec<usize>,
    has_met_users: bool,
}

#[derive(Default)]
struct Transaction {
    id: Txn,
    usages: BTreeSet<(u32, Usage)>,
    granted: DdlLocks,
    messages: u64,
    round: Option<Round>,
    assumed_usages: Vec<(u32, Usage)>,
    assumed_ddl_locks: Vec<(u32, DdlLock)>,
}

struct World {
    rng: StdRng,
    gateways: [TableLocks; GATEWAYS],
    /// Copies of delivered messages, which may arrive again.
    copies: Vec<(usize, Txn, OwnerState)>,
    /// The number of DDL locks that were granted after a wait.
    waited: usize,
}

impl World {
    fn take_usage(&mut self, txn: &mut Transaction) {
        let wanted = (self.rng.random_range(1..=2), *USAGES.choose(&mut self.rng).unwrap());
        if covers(&txn.usages, wanted.0, wanted.1) {
            txn.assumed_usages.push(wanted);
        } else if self.gateways[txn.id as usize % GATEWAYS].try_use(txn.id, &[wanted]) {
            txn.usages.insert(wanted);
            txn.assumed_usages.push(wanted);
        }
    }

    fn request_ddl_lock(txn: &mut Transaction, wanted: (u32, DdlLock), stage: Stage) {
        let requested = missing_ddl_locks(&txn.granted, [wanted].into());
        if requested.is_empty() {
            txn.assumed_ddl_locks.push(wanted);
            return;
        }
        txn.messages += 1;
        let state = OwnerState { number: txn.messages, granted: txn.granted.clone(), requested, stage };
        txn.round = Some(Round { wanted, state, unanswered: (0..GATEWAYS).collect(), has_met_users: false });
    }

    fn deliver(&mut self, txn: &mut Transaction, mut round: Round) {
        let gateway = round.unanswered.swap_remove(self.rng.random_range(0..round.unanswered.len()));
        round.has_met_users |= !self.gateways[gateway].place(txn.id, round.state.clone()).is_empty();
        self.copies.push((gateway, txn.id, round.state.clone()));
        if !round.unanswered.is_empty() {
            txn.round = Some(round);
        } else if round.has_met_users {
            Self::request_ddl_lock(
                txn,
                round.wanted,
                *[Stage::Queued, Stage::Postponed].choose(&mut self.rng).unwrap(),
            );
        } else if round.state.stage == Stage::Claimed {
            self.waited += usize::from(txn.messages as usize > txn.assumed_ddl_locks.len() + 1);
            txn.granted.append(&mut round.state.requested);
            txn.assumed_ddl_locks.push(round.wanted);
        } else {
            Self::request_ddl_lock(txn, round.wanted, Stage::Claimed);
        }
    }

    fn step(&mut self, txn: &mut Transaction, next_id: Txn) {
        match (self.rng.random_range(0..16), txn.round.take()) {
            (0, _) | (1 | 2, None) => {
                self.gateways.iter().for_each(|gateway| gateway.release(txn.id));
                self.copies.retain(|(_, owner, _)| *owner != txn.id);
                *txn = Transaction { id: next_id, ..Transaction::default() };
            }
            (_, Some(round)) => self.deliver(txn, round),
            (3..=5, None) => {
                let table = *[1, 1, 1, 2, 2, ALL_TABLES].choose(&mut self.rng).unwrap();
                Self::request_ddl_lock(txn, (table, *DDL_LOCKS.choose(&mut self.rng).unwrap()), Stage::Claimed);
            }
            (_, None) => self.take_usage(txn),
        }
        if let Some((gateway, owner, state)) = self.copies.choose(&mut self.rng)
            && self.rng.random_ratio(1, 4)
        {
            self.gateways[*gateway].place(*owner, state.clone());
        }
    }
}

#[test]
fn no_usage_is_held_together_with_a_conflicting_ddl_lock() {
    let mut waited = 0;
    for seed in 0..200 {
        let gateways = [(); GATEWAYS].map(|()| TableLocks::new(Duration::ZERO));
        let mut world = World { rng: StdRng::seed_from_u64(seed), gateways, copies: Vec::new(), waited: 0 };
        let mut transactions = [0, 1, 2].map(|id| Transaction { id, ..Transaction::default() });
        for step in 3..1000 {
            let at = world.rng.random_range(0..transactions.len());
            world.step(&mut transactions[at], step);
            world.gateways.iter().for_each(TableLocks::check);
            for owner in &transactions {
                for user in transactions.iter().filter(|user| user.id != owner.id) {
                    let is_violated = |ddl_lock: &&(u32, DdlLock)| exclude(&[**ddl_lock].into(), &user.assumed_usages);
                    let violated = owner.assumed_ddl_locks.iter().find(is_violated);
                    assert_eq!(violated, None, "seed {seed}, step {step}: {:?}", user.assumed_usages);
                }
            }
        }
        waited += world.waited;
    }
    assert!(waited > 100, "only {waited} blocks had to wait");
}

#[test]
fn covers_and_union_agree_with_the_conflict_matrix() {
    let ddl_locks = || DDL_LOCKS.into_iter().chain([DdlLock::AllButSharers, DdlLock::Rows]);
    let usages = || USAGES.into_iter().chain([Usage::RowShare]);
    let includes = |own: DdlLock, other: DdlLock| usages().all(|usage| own.excludes(usage) || !other.excludes(usage));
    for usage in usages() {
        for other in usages() {
            assert_eq!(
                usage.covers(other),
                ddl_locks().all(|ddl_lock| ddl_lock.excludes(usage) || !ddl_lock.excludes(other))
            );
        }
    }
    for (first, second) in ddl_locks().flat_map(|first| ddl_locks().map(move |second| (first, second))) {
        for other in ddl_locks() {
            assert_eq!(includes(other, first.union(second)), includes(other, first) && includes(other, second));
        }
    }
}
