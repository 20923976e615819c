SELECT id, code, name, title, state, size, doc, source, labels, words FROM shop.item ORDER BY title, id
SELECT id, tags, grid, address, mask, opens, stock, huge, md5(body) FROM shop.item ORDER BY state, id
SELECT id FROM shop.item WHERE name = 'NAME3'
SELECT id FROM shop.item WHERE state = 'new' AND address = '10.0.0.4/8'
SELECT id FROM shop.item WHERE substr(code, 5) = '5' AND code ~ '\d$'
SELECT id FROM shop.item WHERE doc @> '{"n": 6}'
SELECT id FROM shop.item WHERE words @@ to_tsquery('english', 'run') ORDER BY id
SELECT id FROM shop.item WHERE title LIKE '%boxe%' ORDER BY id
SELECT tableoid::regclass, * FROM shop.audit ORDER BY item, action
SELECT shop.count_in(), shop.count_in('held'), obj_description('shop.item'::regclass, 'pg_class')
SELECT * FROM shop.pair ORDER BY id
SELECT * FROM shop.total ORDER BY state
