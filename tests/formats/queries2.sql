SELECT * FROM customer ORDER BY id
SELECT * FROM purchase ORDER BY id
SELECT id FROM customer WHERE lower(email) = 'user3@example.com'
SELECT total, note FROM purchase WHERE total = 22.5
SELECT id FROM purchase WHERE customer = 4 AND note IS NOT NULL ORDER BY id
SELECT id FROM account WHERE balance = 121
SELECT indexname FROM pg_indexes WHERE tablename IN ('customer', 'purchase') ORDER BY 1
