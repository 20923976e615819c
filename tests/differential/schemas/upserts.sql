CREATE TABLE tally (id int PRIMARY KEY, word text UNIQUE, n int NOT NULL DEFAULT 1 CHECK (n < 100), live bool, twice int GENERATED ALWAYS AS (n * 2) STORED)
INSERT INTO tally VALUES (1, 'a'), (2, 'b'), (1, 'c'), (3, 'b') ON CONFLICT DO NOTHING RETURNING *
INSERT INTO tally VALUES (1, 'z') ON CONFLICT (id) DO NOTHING RETURNING *
INSERT INTO tally VALUES (9, 'a') ON CONFLICT (id) DO NOTHING
INSERT INTO tally VALUES (9, 'a', 5), (3, 'c', 5) ON CONFLICT (word) DO UPDATE SET n = tally.n + excluded.twice RETURNING *
INSERT INTO tally AS t VALUES (1, 'x'), (2, 'y') ON CONFLICT ON CONSTRAINT tally_pkey DO UPDATE SET word = excluded.word WHERE t.n > 5 RETURNING t.*
INSERT INTO tally VALUES (7, 'x') ON CONFLICT ON CONSTRAINT tally_word_key DO UPDATE SET (id, n) = (excluded.id, DEFAULT) RETURNING *
INSERT INTO tally VALUES (20, 'b'), (21, 'b') ON CONFLICT (word) DO UPDATE SET word = 'was b' RETURNING *
INSERT INTO tally VALUES (2, 'p'), (2, 'q') ON CONFLICT (id) DO UPDATE SET n = 2
INSERT INTO tally VALUES (30, 'p'), (30, 'q') ON CONFLICT (id) DO UPDATE SET n = 2
INSERT INTO tally VALUES (2, 'p'), (2, 'q') ON CONFLICT (id) DO UPDATE SET n = 2 WHERE false
INSERT INTO tally VALUES (2) ON CONFLICT (id) DO UPDATE SET word = 'c'
INSERT INTO tally VALUES (2) ON CONFLICT (id) DO UPDATE SET n = 100
INSERT INTO tally VALUES (2, 'p', NULL) ON CONFLICT DO NOTHING
INSERT INTO tally VALUES (40, NULL), (41, NULL) ON CONFLICT (word) DO UPDATE SET n = 0 RETURNING *
INSERT INTO tally VALUES (2) ON CONFLICT (id) DO UPDATE SET n = (SELECT count(*) FROM tally) RETURNING n
INSERT INTO tally VALUES (2) ON CONFLICT (id) DO UPDATE SET n = n + 1
INSERT INTO tally VALUES (2) ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING excluded.n
INSERT INTO tally VALUES (2) ON CONFLICT DO UPDATE SET n = 1
INSERT INTO tally VALUES (2) ON CONFLICT (n) DO NOTHING
INSERT INTO tally VALUES (2) ON CONFLICT (nothing) DO NOTHING
INSERT INTO tally VALUES (2) ON CONFLICT ON CONSTRAINT nothing DO NOTHING
INSERT INTO tally VALUES (2) ON CONFLICT ON CONSTRAINT tally_n_check DO NOTHING
CREATE UNIQUE INDEX ON tally (upper(word), n) WHERE live
INSERT INTO tally VALUES (50, 'k', 1, true) ON CONFLICT (n, upper(word)) DO NOTHING
INSERT INTO tally VALUES (50, 'kk', 1, true), (51, 'Kk', 1, true), (52, 'KK', 1, false) ON CONFLICT (n, upper(word)) WHERE live DO NOTHING RETURNING id
BEGIN
INSERT INTO tally (id) SELECT i FROM generate_series(1, 2500) i ON CONFLICT (id) DO UPDATE SET n = tally.n + 1
INSERT INTO tally (id) SELECT id + 5 FROM tally ON CONFLICT (id) DO UPDATE SET n = tally.n + 1
COMMIT
SELECT n, twice, count(*) FROM tally GROUP BY 1, 2
PREPARE bump (int) AS INSERT INTO tally VALUES ($1) ON CONFLICT (id) DO UPDATE SET n = $1 RETURNING twice
EXECUTE bump (4)

-- As pg_dump writes it, and as the application does.
CREATE TABLE dumped (name varchar(9), state varchar(9), gone bool, n int)
CREATE UNIQUE INDEX ON dumped USING btree (TRIM(BOTH FROM name)) WHERE (((state)::text = ANY ((ARRAY['new'::character varying, 'old'::character varying])::text[])) AND (gone = false))
INSERT INTO dumped VALUES ('a', 'new', false), (' a', 'old', false) ON CONFLICT (trim(name)) WHERE state IN ('new', 'old') AND NOT gone DO NOTHING RETURNING *
INSERT INTO dumped VALUES ('a') ON CONFLICT (trim(name)) WHERE state IN ('new', 'other') AND NOT gone DO NOTHING
INSERT INTO dumped AS d VALUES ('a', 'new', false, 1) ON CONFLICT (trim(name)) WHERE state = 'new' AND NOT gone DO UPDATE SET n = 1 WHERE (d.state, d.n) IS DISTINCT FROM (excluded.state, excluded.n) RETURNING *

-- A partial index is found from any condition that plainly implies its own.
CREATE TABLE offer (id int PRIMARY KEY, code int, stock int, note text)
CREATE UNIQUE INDEX ON offer (code) WHERE stock > 0 AND note IS NOT NULL
INSERT INTO offer VALUES (1, 1, 5, ''), (2, 1, 0, ''), (3, 1, 1, NULL)
INSERT INTO offer VALUES (4, 1, 5, '') ON CONFLICT (code) WHERE stock > 1 AND NOT (note IS NULL) DO NOTHING
INSERT INTO offer VALUES (4, 1, 5, '') ON CONFLICT (code) WHERE 0 < stock AND note = '' DO NOTHING
INSERT INTO offer VALUES (4, 1, 5, '') ON CONFLICT (code) WHERE stock IN (1, 2) AND note IS NOT NULL DO NOTHING
INSERT INTO offer VALUES (4, 1, 5, '') ON CONFLICT (code) WHERE stock >= 0 AND note IS NOT NULL DO NOTHING
INSERT INTO offer VALUES (4, 1, 5, '') ON CONFLICT (code) WHERE stock IN (0, 1) AND note IS NOT NULL DO NOTHING
SELECT id FROM offer WHERE code = 1 AND stock = 5 AND note = ''
SELECT id FROM offer WHERE code = 1 AND stock >= 0 AND note = '' ORDER BY 1
