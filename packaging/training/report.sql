SELECT s.label, count(*), sum(b.fee * 1.2), avg(b.id) FROM books b JOIN shelves s ON s.id = b.shelf
WHERE b.title LIKE '%a%' AND b.fee BETWEEN 2 AND 22 GROUP BY s.label ORDER BY 3 DESC LIMIT 10;
SELECT count(DISTINCT reader), max(lent_at) FROM loans l
WHERE EXISTS (SELECT FROM books b WHERE b.shelf = l.shelf AND b.id = l.book AND b.fee > 10);
SELECT title, rank() OVER (PARTITION BY shelf ORDER BY fee, title) FROM books ORDER BY 2, 1 LIMIT 20;
