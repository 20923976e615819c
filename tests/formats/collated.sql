-- A database with a default collation, which orders its keys, and with the stemmers of PostgreSQL 18.
CREATE DATABASE collated TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de' STEMMERS 18;
\connect collated
CREATE TABLE word (word text PRIMARY KEY);
INSERT INTO word VALUES ('Zebra'), ('Äpfel'), ('boxes');
