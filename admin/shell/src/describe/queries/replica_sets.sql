SELECT replica_set AS "Set", leader AS "Leader", up || ' of ' || members AS "Up"
    , CASE WHEN up * 2 <= members THEN 'no majority' WHEN leader IS NULL THEN 'no leader'
        WHEN up < members THEN 'degraded' ELSE 'healthy' END AS "Health"
    , problems AS "Problems"
FROM (
    SELECT replica_set, pg_catalog.count(*) AS members
        , pg_catalog.count(*) FILTER (WHERE state IN ('leader', 'follower', 'witness')) AS up
        , pg_catalog.min(instance) FILTER (WHERE state = 'leader') AS leader
        , pg_catalog.string_agg(instance || ' is ' || state, ', ' ORDER BY instance)
            FILTER (WHERE state NOT IN ('leader', 'follower', 'witness')) AS problems
    FROM pg_catalog.quorate_replicas GROUP BY replica_set
) sets
ORDER BY 1
