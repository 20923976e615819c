-- money
SELECT '1234567.891'::money, '-$1,000.005'::money, '($12)'::money, ' $ -3.5 '::money, '7-'::money, '.5'::money
SELECT '-92233720368547758.08'::money, '92233720368547758.07'::money
SELECT '92233720368547758.08'::money
SELECT '12 dollars'::money
SELECT 12::money, 12::bigint::money, 1.005::money, (-1.005)::money, '1.25'::money::numeric, '3'::money::text
SELECT '10'::money + '0.5', '10'::money - '11'::money, '10'::money * 3, 2.5::float8 * '10'::money, '10'::money * 1.5
SELECT '10'::money / 3, '10'::money / 3::float8, '-10'::money / 3::int2, '10'::money / '4'::money
SELECT '10'::money / 0
SELECT '92233720368547758.07'::money + '0.01'::money
SELECT '1'::money + 1
SELECT 9223372036854775807::money
CREATE TABLE wages (amount money PRIMARY KEY, bonus money[] DEFAULT '{1,"$2,000"}', CHECK (amount <> '13'))
INSERT INTO wages (amount) VALUES (-5), (2.5), ('1,000'), (0)
INSERT INTO wages (amount) VALUES (13)
SELECT * FROM wages ORDER BY amount
SELECT amount FROM wages WHERE amount >= '0' AND amount < 3::money ORDER BY amount DESC
SELECT sum(amount), min(amount), max(amount), cashlarger(min(amount), '1'), count(DISTINCT amount) FROM wages
SELECT to_json(amount), to_jsonb(bonus) FROM wages WHERE amount = '1000'
SELECT amount, sum(amount) OVER (ORDER BY amount ROWS 1 PRECEDING) FROM wages ORDER BY 1

-- point
SELECT '(1,2)'::point, ' 1.5 , -2e3 '::point, point(0.1, 'NaN'), point '( 3 , 4 )'
SELECT '(1,2'::point
SELECT '(1,2,3)'::point
SELECT '(1e500,2)'::point
SELECT point(1, 2) + point(3, 4), point(1, 2) - '(3,4)', point(1, 2) * point(3, 4), point(1, 2) / point(3, 4)
SELECT point(1, 2) / point(0, 0)
SELECT point(0, 0) <-> point(3, 4), point(0.1, 7) <-> point(-2.3, 0.7), point(1, 1) <-> point(1, 1)
SELECT point(1, 1) ~= point(1.0000001, 1), point(1, 1) << point(2, 0), point(1, 1) >> point(2, 0)
SELECT point(1, 1) <<| point(0, 2), point(1, 1) |>> point(0, 2)
SELECT point(1, 1) = point(1, 1)
CREATE TABLE places (id int PRIMARY KEY, at point, route point[])
CREATE INDEX places_at ON places USING gist (at)
INSERT INTO places VALUES (1, '(5,5)', '{"(1,2)"}'), (2, point(1, 1), NULL), (3, NULL, NULL)
SELECT id, at, at[0], at[1], at[2], route FROM places ORDER BY at <-> point(0, 0)
SELECT at FROM places ORDER BY at

-- xml
SELECT '<a b="1">x &amp; &#228;<![CDATA[<]]><!-- c --><?p q?></a>'::xml, 'text <b/> more'::xml, ''::xml
SELECT '<?xml version="1.0" encoding="UTF-8"?>⏎<a/>'::xml, '<?xml version="1.0" standalone="yes"?><a/>'::xml
SELECT '<?xml version="1.0" encoding="UTF-8"?><a/>'::xml::text
SELECT '<!DOCTYPE a [<!ENTITY e "x">]><a>&e;</a>'::xml
SELECT '<a>'::xml
SELECT '<a></b>'::xml
SELECT '</a>'::xml
SELECT '<a>&e;</a>'::xml
SELECT 'a & b'::xml
SELECT 'a < b'::xml
SELECT '<a b="1" b="2"/>'::xml
SELECT '<a b=1/>'::xml
SELECT '<1a/>'::xml
SELECT '<a>&#0;</a>'::xml
SELECT '<!-- a -- b -->'::xml
SELECT xml_is_well_formed('a'), xml_is_well_formed_document('a'), xml_is_well_formed_document('<a/> '), xml_is_well_formed_content('<a')
SELECT xmlcomment('note'), xmlconcat('<a/>', NULL, '<b/>')
SELECT xmlcomment('a--b')
CREATE TABLE pages (id int PRIMARY KEY, body xml)
INSERT INTO pages VALUES (1, '<p>one</p>'), (2, NULL), (3, '<p/>')
SELECT xmlagg(body ORDER BY id DESC), count(body) FROM pages
SELECT id FROM pages WHERE body::text LIKE '%one%'
SELECT DISTINCT body FROM pages

-- multiranges
SELECT '{[1,3), [2,5], empty, (7,8), [6,7), [10,)}'::int4multirange, '{}'::datemultirange, '{(1,2),[2,3]}'::nummultirange
SELECT '{["2026-01-01 10:00","2026-01-02")}'::tsmultirange, int8multirange(int8range(5, 9), int8range(1, 2)), int4multirange()
SELECT '{[1,3),}'::int4multirange
SELECT '[1,3)'::int4multirange
SELECT '{[1,3) [4,5)}'::int4multirange
SELECT multirange(int4range(1, 2)), int4range(1, 2)::int4multirange, range_merge('{[1,2),[5,6)}'::int4multirange)
SELECT unnest('{[1,2),[5,6)}'::int4multirange)
CREATE TABLE spans (id int PRIMARY KEY, m nummultirange UNIQUE, r numrange)
INSERT INTO spans VALUES (1, '{}', 'empty'), (2, '{[1,2),(3,5]}', '[2,3]'), (3, '{(,1],[4,4],[6,)}', '(5,6)'), (4, '{[2,3]}', '(,)'), (5, '{(,)}', '[4,5)'), (6, '{[0,1),(1,3],(5,6)}', '[1,1]'), (7, NULL, NULL)
SELECT id, lower(m), upper(m), isempty(m), lower_inc(m), upper_inc(m), lower_inf(m), upper_inf(m), m @> 4.0, 3.0 <@ m FROM spans ORDER BY m
SELECT a.id, b.id, a.m + b.m, a.m * b.m, a.m - b.m, a.m < b.m FROM spans a, spans b
SELECT a.id, b.id, a.m @> b.m, a.m <@ b.m, a.m && b.m, a.m << b.m, a.m >> b.m, a.m &< b.m, a.m &> b.m, a.m -|- b.m FROM spans a, spans b
SELECT a.id, b.id, a.m @> b.r, a.m <@ b.r, a.m && b.r, a.m << b.r, a.m >> b.r, a.m &< b.r, a.m &> b.r, a.m -|- b.r FROM spans a, spans b
SELECT a.id, b.id, b.r @> a.m, b.r <@ a.m, b.r && a.m, b.r << a.m, b.r >> a.m, b.r &< a.m, b.r &> a.m, b.r -|- a.m FROM spans a, spans b
SELECT range_agg(r), range_agg(m), range_intersect_agg(m) FROM spans WHERE id IN (2, 3, 7)
SELECT range_agg(r) FROM spans WHERE id = 7
SELECT id FROM spans WHERE m = '{[2,3]}' OR m && '{[7,8]}' OR r && '[9,10)'
CREATE INDEX spans_r ON spans USING gist (r)
CREATE INDEX spans_m ON spans USING gist (m)
SELECT id FROM spans WHERE r && '{[2,2],[5.5,9]}'::nummultirange
SELECT id FROM spans WHERE r <@ '{[2,3],[4,9]}'::nummultirange
SELECT id FROM spans WHERE m @> 2.5
CREATE TABLE rotas (m int4multirange, EXCLUDE USING gist (m WITH &&))
INSERT INTO rotas VALUES ('{[1,2),[8,9)}'), ('{[3,4)}'), ('{[5,6)}')
INSERT INTO rotas VALUES ('{[8,10)}')

-- intarray
SELECT xml_is_well_formed('<a b="1"c="2"/>'), xml_is_well_formed('<a b="''" c=''"''/>'), xml_is_well_formed('&#+65;'), xml_is_well_formed('<?xml version="1.0" standalone="x"?><a/>')
SELECT ARRAY[1, 2] - 1
CREATE EXTENSION intarray
SELECT icount('{1,2}'), sort('{3,1,2}'), sort('{3,1,2}', 'DESC'), sort_desc('{}'), uniq('{1,1,2,1}'), idx('{5,6}', 6), intset(4)
SELECT subarray('{1,2,3,4}', 2), subarray('{1,2,3,4}', -2), subarray('{1,2,3,4}', 2, 2), subarray('{1,2,3,4}', 1, -1), subarray('{1,2}', 5), subarray('{1,2,3}', -9, 8), subarray('{1,2,3}', 0, 2)
SELECT a + 1, a + a, a - 3, a - '{3}'::int[], a & '{3,9,1}', a | 0, a | '{9}'::int[], a # 1 FROM (SELECT '{3,2,1,3,2}'::int[] AS a) given
SELECT sort('{1,NULL}')
CREATE TABLE tagged (id int PRIMARY KEY, tags int[])
CREATE INDEX tagged_gin ON tagged USING gin (tags gin__int_ops)
CREATE INDEX tagged_gist ON tagged USING gist (tags gist__intbig_ops)
INSERT INTO tagged VALUES (1, '{1,2}'), (2, '{2,3}'), (3, ARRAY(SELECT generate_series(10, 5000)))
SELECT id FROM tagged WHERE tags @> '{2}' OR tags && '{4000}'

-- pgcrypto
CREATE EXTENSION pgcrypto
SELECT encrypt('some text to hide', 'key', 'aes'), encrypt('0123456789abcdef', 'a key of twenty bytes', 'aes-ecb/pad:none'), encrypt('', 'a key that has more than thirty-two bytes', 'AES-CBC')
SELECT encrypt_iv('some text to hide', 'key', 'iv', 'aes'), decrypt_iv(encrypt_iv('text', 'key', 'iv', 'aes'), 'key', 'iv', 'aes')
SELECT decrypt(encrypt('text', 'key', 'aes'), 'other', 'aes')
SELECT encrypt('text', 'key', 'aes/pad:none')
SELECT encrypt('text', 'key', 'rot13')
SELECT pgp_sym_decrypt(pgp_sym_encrypt('ä text', 'phrase'), 'phrase'), pgp_sym_decrypt_bytea(pgp_sym_encrypt_bytea('\x00ff', 'phrase', 'cipher-algo=aes256, compress-algo=2'), 'phrase')
SELECT pgp_sym_decrypt(pgp_sym_encrypt('text', 'phrase'), 'other')
SELECT pgp_sym_decrypt(pgp_sym_encrypt_bytea('text', 'phrase'), 'phrase')
SELECT pgp_sym_decrypt('\x0102', 'phrase')
SELECT pgp_sym_encrypt('text', 'phrase', 'colour=red')
SELECT armor(''), armor(repeat('abc', 50)::bytea), dearmor(armor(repeat('abc', 19)::bytea))
SELECT dearmor('nothing')

-- collations
CREATE SCHEMA orders
CREATE COLLATION natural_order (provider = icu, locale = 'und-u-kn-true')
CREATE COLLATION orders.phonebook (provider = icu, locale = 'de@collation=phonebook')
CREATE COLLATION IF NOT EXISTS natural_order FROM "und-x-icu"
CREATE COLLATION natural_order FROM "und-x-icu"
CREATE TABLE ports (name text COLLATE natural_order, label text CHECK (label COLLATE orders.phonebook < 'z'))
CREATE INDEX ports_label ON ports (label COLLATE orders.phonebook)
CREATE VIEW sorted_ports AS SELECT name, label COLLATE orders.phonebook AS label FROM ports
INSERT INTO ports VALUES ('sw10', 'Öl'), ('sw2', 'Of'), ('SW3', 'Od')
SELECT name FROM ports ORDER BY name
SELECT label FROM sorted_ports ORDER BY label
SELECT upper(name) FROM ports WHERE name > 'sw2' ORDER BY label COLLATE natural_order
SELECT name FROM sorted_ports WHERE name < label
SELECT pg_get_indexdef('ports_label'::regclass), pg_get_viewdef('sorted_ports'), pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'ports'::regclass
SELECT table_name, column_name, collation_schema, collation_name FROM information_schema.columns WHERE table_name LIKE '%ports'
SELECT collname, collnamespace::regnamespace, collprovider, colliculocale FROM pg_collation WHERE oid >= 16384 AND collname NOT LIKE '%icu'
CREATE TABLE copied_ports AS SELECT name FROM ports
CREATE TABLE similar_ports (LIKE ports INCLUDING ALL)
SELECT name FROM copied_ports ORDER BY name
DROP COLLATION natural_order
ALTER SCHEMA orders RENAME TO sorting
INSERT INTO ports VALUES ('sw1', 'a')
SELECT pg_get_indexdef('ports_label'::regclass)
DROP COLLATION sorting.phonebook
DROP COLLATION sorting.phonebook CASCADE
SELECT relname FROM pg_class WHERE relname LIKE '%ports%' UNION ALL SELECT conname FROM pg_constraint WHERE conname LIKE '%ports%'
DROP COLLATION natural_order CASCADE
SELECT * FROM ports
SELECT 'a' COLLATE natural_order

SELECT $$'(0,1)'$$::tid, 'a'::information_schema.sql_identifier::text
DROP TABLE wages, places, pages, spans, rotas, tagged, ports, copied_ports, similar_ports
DROP EXTENSION intarray, pgcrypto
