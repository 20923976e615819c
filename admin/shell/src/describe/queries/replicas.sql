SELECT replica_set AS "Set", instance AS "Instance", state AS "State" FROM pg_catalog.quorate_replicas ORDER BY 1, 2
