\set shelf random(1, 100)
\set book random(1, 200)
\set reader random(1, 500)
SELECT * FROM books WHERE shelf = :shelf AND id = :book;
SELECT id, title FROM books WHERE shelf = :shelf AND id >= :book ORDER BY id LIMIT 10;
SELECT l.lent_at, b.title, b.details ->> 'pages' FROM loans l JOIN books b ON (b.shelf, b.id) = (l.shelf, l.book)
WHERE l.reader = :reader ORDER BY l.lent_at DESC LIMIT 5;
SELECT s.label, (SELECT count(*) FROM books b WHERE b.shelf = s.id AND b.fee > 20) FROM shelves s WHERE s.id = :shelf;
