-- Loads, index builds and large changes, so that the profile covers sorted files, flushes and compactions.
SET search_path = :schema;
CREATE TABLE visits (id bigint PRIMARY KEY, reader integer NOT NULL, seen_at timestamptz, fee numeric(8, 2), note text)
:clause;
\copy visits FROM pstdin
CREATE INDEX ON visits (reader);
SELECT reader % 10, count(*), sum(fee) FROM visits WHERE note LIKE '%a%' GROUP BY 1;
UPDATE visits SET fee = fee + 1 WHERE id % 10 = 0;
DELETE FROM visits WHERE id % 10 = 1;
