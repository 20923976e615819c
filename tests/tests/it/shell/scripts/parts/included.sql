\set included yes
\q
\set included no
