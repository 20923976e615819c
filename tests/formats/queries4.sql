SELECT * FROM hotel.room ORDER BY name
SELECT id FROM hotel.room WHERE name > 'b' ORDER BY name
SELECT id FROM hotel.room WHERE path = 'house.wing2'
SELECT id FROM hotel.room WHERE substr(name, '2') = 'oxes'
SELECT id FROM hotel.room ORDER BY look <-> '[3,0,0]'
SELECT * FROM hotel.booking ORDER BY room, days
SELECT price FROM hotel.rate WHERE room = 1 AND days @> 12
SELECT id, city, years, xmin FROM hotel.guest ORDER BY id
SELECT id FROM hotel.guest WHERE city = 'city 0' AND years = 40
SELECT tableoid::regclass, * FROM hotel.staff ORDER BY id
SELECT hotel.product(bill), 6 OPERATOR(hotel.**) 7, hotel.oldest() FROM hotel.payment
SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname IN ('room_beds_check', 'rate_pkey', 'booking_room_days_excl') ORDER BY 1
SELECT objoid::regclass::text, description FROM pg_description WHERE description LIKE '[quorate:%' AND objoid::regclass::text LIKE 'hotel.%' ORDER BY 1
SELECT relname, relacl, relreplident FROM pg_class WHERE relname IN ('guest', 'payment', 'staff') ORDER BY 1
SELECT tablename, attnames, rowfilter FROM pg_publication_tables ORDER BY 1
