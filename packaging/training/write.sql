\set shelf random(1, 100)
\set book random(1, 200)
\set reader random(1, 500)
BEGIN;
SELECT title, fee FROM books WHERE shelf = :shelf AND id = :book FOR UPDATE;
UPDATE books SET fee = fee + 0.25 WHERE shelf = :shelf AND id = :book;
SELECT label FROM shelves WHERE id = :shelf;
INSERT INTO loans (shelf, book, reader, remark) VALUES (:shelf, :book, :reader, repeat('x', :book)) RETURNING id;
UPDATE shelves SET loans = loans + 1 WHERE id = :shelf RETURNING loans;
DELETE FROM loans WHERE reader = :reader AND book < 20;
COMMIT;
INSERT INTO shelves VALUES (:reader, 'shelf ' || :book * 1000 + :reader) ON CONFLICT (id) DO UPDATE SET loans = 0;
