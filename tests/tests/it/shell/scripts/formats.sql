\set rows 'SELECT * FROM (VALUES (1, ''a,b'', 1.50), (20, E''two\\nlines "quoted"'', NULL), (300, '''', -2), (4, ''\\.'', 0), (5, ''日本'', 0)) t (id, "a, text", long_number)'
\set all ':rows; :rows LIMIT 0; SELECT; \\x on \\\\ :rows; :rows LIMIT 0; \\x off'
:all
\pset null '(null)'
\pset format csv
:all
\pset format unaligned
\f ';'
:all
\t on
:all
\pset format csv
:all
\pset format aligned
:all
\t off
\pset footer off
\pset title 'A title'
:rows;
\gx
