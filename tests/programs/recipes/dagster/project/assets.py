"""Two assets and a check. The argument names the step to run."""

import sys

import dagster


@dagster.asset
def orders() -> list[int]:
    return [1, 2, 3]


@dagster.asset
def revenue(orders: list[int]) -> int:
    return sum(orders)


@dagster.asset_check(asset=revenue)
def is_positive(revenue: int) -> dagster.AssetCheckResult:
    return dagster.AssetCheckResult(passed=revenue > 0)


instance = dagster.DagsterInstance.get()
if sys.argv[1] == "materialize":
    for number in ("1", "2"):
        assert dagster.materialize([orders, revenue, is_positive], instance=instance, tags={"round": number}).success
else:
    (first,) = instance.get_runs(dagster.RunsFilter(tags={"round": "1"}))
    events = instance.event_log_storage
    events.set_concurrency_slots("warehouse", 1)
    assert events.claim_concurrency_slot("warehouse", first.run_id, "a").is_claimed
    assert not events.claim_concurrency_slot("warehouse", first.run_id, "b").is_claimed
    events.free_concurrency_slots_for_run(first.run_id)
    instance.delete_run(first.run_id)
    instance.wipe_assets([orders.key])
    assert instance.get_asset_keys() == [revenue.key]
    instance.upgrade()
    instance.reindex()
    assert len(instance.fetch_materializations(revenue.key, limit=5).records) == 1
