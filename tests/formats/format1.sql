-- Tables that every release can create.
CREATE TABLE typed (
    id integer PRIMARY KEY, flag boolean, small smallint, big bigint, single real, wide double precision,
    exact numeric, price numeric(12, 2), padded char(5), bounded varchar(20), body text, label name, raw bytea,
    day date, clock time, stamp timestamp, instant timestamptz, span interval, token uuid, object oid,
    numbers integer[], words text[]
);
INSERT INTO typed VALUES
    (1, true, 32767, 9223372036854775807, 1.5, 1e300, 12345678901234567890.123456789, 19.99, 'ab', 'Grüße', 'plain',
     'first', '\x00ff10', '2024-02-29', '23:59:59.999999', '1999-12-31 23:59:59.5', '2024-06-01 12:00:00+02',
     '1 year 2 mons 3 days 04:05:06.7', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', 4294967295, '{1,NULL,-3}', '{a,"b c",NULL}'),
    (2, false, -32768, -9223372036854775807, '-Infinity', 'NaN', 'NaN', -0.01, '', '', '日本語', '', '\x', 'infinity',
     '00:00', '-infinity', '1969-07-20 20:17:40+00', '-5 days', '00000000-0000-0000-0000-000000000000', 0, '{}', '{""}');
INSERT INTO typed (id) VALUES (3);
-- Longer than a two-byte offset can address.
INSERT INTO typed (id, body, words) VALUES (4, repeat('0123456789', 7000), '{after}');

-- Every key encoding, with the rows spread by a part of the key.
CREATE TABLE keyed (
    name text, amount numeric, day date, token uuid, ratio double precision, at timestamptz, raw bytea, note text,
    PRIMARY KEY (name, amount, day, token, ratio, at, raw)
) DISTRIBUTE BY HASH (name, amount);
INSERT INTO keyed
SELECT 'name ' || i % 3, (i - 5) * 1.25, DATE '2000-01-01' + (i - 5) * 400,
       ('00000000-0000-0000-0000-00000000000' || i)::uuid, (i - 5) / 4.0, TIMESTAMPTZ '2020-01-01 00:00:00+00',
       '\x0001', 'note ' || i
FROM generate_series(1, 9) AS g(i);

CREATE TABLE country (code char(2) PRIMARY KEY, name text NOT NULL) DUPLICATE;
INSERT INTO country VALUES ('de', 'Germany'), ('jp', 'Japan');

CREATE TABLE heap (n integer, note text DEFAULT 'none');
INSERT INTO heap (n) SELECT i % 4 FROM generate_series(1, 8) AS g(i);

-- Rows from before and after a change of the columns.
CREATE TABLE account (id bigint PRIMARY KEY, dropped text, balance integer NOT NULL DEFAULT 0);
INSERT INTO account SELECT i, 'gone', i * 10 FROM generate_series(1, 20) AS g(i);
ALTER TABLE account DROP COLUMN dropped;
ALTER TABLE account ADD COLUMN tier integer DEFAULT 7;
INSERT INTO account VALUES (21, 210, 1);
