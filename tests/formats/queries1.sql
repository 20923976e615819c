SELECT id, flag, small, big, single, wide, exact, price, padded, bounded, length(body), md5(body), label, raw FROM typed ORDER BY id
SELECT id, day, clock, stamp, instant, span, token, object, numbers, words FROM typed ORDER BY id
SELECT * FROM keyed ORDER BY name, amount
SELECT note FROM keyed WHERE name = 'name 1' AND amount = -1.25
SELECT * FROM country ORDER BY code
SELECT * FROM heap ORDER BY n, note
SELECT * FROM account ORDER BY id
SELECT balance FROM account WHERE id = 12
