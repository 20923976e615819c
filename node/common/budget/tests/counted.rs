//! Tests the accounting with its allocator. There is a single test, because the state is global.

use std::hint::black_box;

use quorate_budget::{Account, CountingAllocator, RetainedMemory, admit, check, in_use, set_limit, uncharged};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const MIB: usize = 1 << 20;

fn mebibytes(account: &Account) -> usize {
    (account.charge().usage().memory as usize + MIB / 2) / MIB
}

fn small_blocks(mebibytes: usize) -> Vec<Box<[u8]>> {
    black_box((0..mebibytes * 256).map(|_| vec![7; 4096].into()).collect())
}

#[test]
fn memory_is_charged_to_its_allocating_account_and_refused_to_the_largest() {
    let (greedy, modest) = (Account::open(), Account::open());
    let mut block = greedy.charge().run(|| vec![1u8; 100]);
    // Across the border between small and large, in both directions.
    for length in [110, 8192, 8193, 8000, 20_000, 16_383, 16_384, 50, 30 * MIB] {
        greedy.charge().run(|| (block.resize(length, 1), block.shrink_to_fit()));
        assert!(block.iter().all(|byte| *byte == 1));
    }
    let (statement, kept) = greedy.charge().run(|| RetainedMemory::of(|| small_blocks(4)));
    let cached = modest.charge().run(|| uncharged(|| small_blocks(2)));
    let handed_on = greedy.charge().run(|| small_blocks(2));
    assert_eq!((mebibytes(&greedy), mebibytes(&modest)), (36, 0));
    drop((handed_on, cached));
    greedy.charge().end_transaction();
    assert_eq!(mebibytes(&greedy), 34);

    set_limit(in_use() + 10 * MIB);
    assert!(greedy.charge().run(|| admit(0)).is_err());
    assert!(greedy.charge().run(|| (small_blocks(1), check()).1).is_err());
    assert!(modest.charge().run(|| admit(7 * MIB)).is_ok() && modest.charge().run(|| admit(8 * MIB)).is_err());

    std::thread::spawn(move || drop(block)).join().unwrap();
    greedy.charge().run(|| drop((statement, kept)));
    assert_eq!(mebibytes(&greedy), 0);

    // An amount below a thread's slack is still counted when the thread exits.
    let before = in_use();
    let from_threads: Vec<_> = (0..200).map(|_| std::thread::spawn(|| vec![0u8; 10_000]).join().unwrap()).collect();
    assert!(in_use().abs_diff(before + 2_000_000) < 200_000, "{before}, then {}", in_use());
    drop(from_threads);
}
