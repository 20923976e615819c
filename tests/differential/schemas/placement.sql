-- Children beside their parents, over two generations. Their primary keys do not say where they are.
CREATE TABLE house (id int PRIMARY KEY, street text)
CREATE TABLE flat (id int PRIMARY KEY, house int NOT NULL REFERENCES house ON DELETE CASCADE ON UPDATE CASCADE, rent int, UNIQUE (house, id)) DISTRIBUTE BY REFERENCE
CREATE TABLE room (house int, flat int, name text, PRIMARY KEY (house, flat, name), FOREIGN KEY (house, flat) REFERENCES flat (house, id) ON DELETE CASCADE ON UPDATE CASCADE) DISTRIBUTE BY REFERENCE
INSERT INTO house SELECT i, 's' || i % 3 FROM generate_series(1, 12) i
INSERT INTO flat SELECT i, 1 + i % 12, i * 10 FROM generate_series(1, 36) i
INSERT INTO room SELECT house, id, 'hall' FROM flat
INSERT INTO flat VALUES (1, 7, 0)
INSERT INTO flat VALUES (40, 13, 0)
INSERT INTO room VALUES (1, 1, 'attic')
SELECT * FROM flat WHERE id IN (1, 17, 99)
UPDATE flat SET house = 9 WHERE id = 1 RETURNING *
UPDATE flat SET id = 2 WHERE id = 1
INSERT INTO flat VALUES (3, 11, 5), (41, 11, 5) ON CONFLICT (id) DO UPDATE SET house = excluded.house, rent = flat.rent + excluded.rent RETURNING *
UPDATE house SET id = id + 100 WHERE street = 's0'
DELETE FROM house WHERE id IN (2, 4)
SELECT h.id, f.id, f.rent, r.name FROM house h JOIN flat f ON f.house = h.id LEFT JOIN room r ON (r.house, r.flat) = (f.house, f.id)
SELECT id FROM flat ORDER BY id DESC LIMIT 3
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'flat'::regclass

-- Entries under their own key.
CREATE GLOBAL INDEX ON flat (rent)
UPDATE flat SET rent = NULL WHERE rent = 50
UPDATE flat SET house = 1 WHERE rent IS NULL
SELECT * FROM flat WHERE rent IS NULL
SELECT * FROM flat WHERE rent IN (35, 60, 70)
SELECT id, rent FROM flat WHERE rent > 100 ORDER BY rent LIMIT 4
ALTER TABLE flat ALTER rent TYPE numeric
SELECT * FROM flat WHERE rent = 60.0
DROP TABLE room, flat, house
