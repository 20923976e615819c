CREATE ROLE dump_reader;
CREATE ROLE dump_owner LOGIN CREATEDB;
GRANT dump_reader TO dump_owner;
