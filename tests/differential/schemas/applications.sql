-- In the manner of a job scheduler: wide keys of text, which children repeat.
CREATE TABLE JOB_DETAILS (SCHEDULER VARCHAR(120) NOT NULL, JOB VARCHAR(200) NOT NULL, DURABLE BOOL NOT NULL, DATA BYTEA NULL, PRIMARY KEY (SCHEDULER, JOB))
CREATE TABLE JOB_TRIGGERS (SCHEDULER VARCHAR(120) NOT NULL, NAME VARCHAR(200) NOT NULL, JOB VARCHAR(200) NOT NULL, STATE VARCHAR(16) NOT NULL, NEXT_AT BIGINT NULL, PRIMARY KEY (SCHEDULER, NAME), FOREIGN KEY (SCHEDULER, JOB) REFERENCES JOB_DETAILS (SCHEDULER, JOB))
CREATE INDEX DUE ON JOB_TRIGGERS (SCHEDULER, STATE, NEXT_AT)
INSERT INTO JOB_DETAILS VALUES ('main', 'mail', true)
INSERT INTO JOB_TRIGGERS VALUES ('main', 'hourly', 'mail', 'WAITING', 5), ('main', 'daily', 'mail', 'WAITING', 3)
SELECT NAME FROM JOB_TRIGGERS WHERE SCHEDULER = 'main' AND STATE = 'WAITING' AND NEXT_AT <= 9 ORDER BY NEXT_AT
DELETE FROM JOB_DETAILS

-- Of a password vault: keys of char that become varchar, one table after the other.
CREATE TABLE members (uuid CHAR(36) NOT NULL PRIMARY KEY, email VARCHAR(255) NOT NULL UNIQUE, key TEXT NOT NULL)
CREATE TABLE devices (uuid CHAR(36) NOT NULL PRIMARY KEY, member CHAR(36) NOT NULL REFERENCES members (uuid), type INTEGER NOT NULL, UNIQUE (member, type))
INSERT INTO members VALUES ('m1', 'ann', 'k')
INSERT INTO devices VALUES ('d1', 'm1', 1)
ALTER TABLE devices ALTER COLUMN member TYPE VARCHAR(40)
ALTER TABLE members ALTER COLUMN uuid TYPE VARCHAR(40), ALTER COLUMN email TYPE TEXT
ALTER TABLE devices RENAME COLUMN type TO kind
ALTER TABLE devices DROP CONSTRAINT devices_pkey
ALTER TABLE devices ADD PRIMARY KEY (uuid, member)
INSERT INTO devices VALUES ('d1', 'm1', 2) ON CONFLICT (uuid, member) DO UPDATE SET kind = excluded.kind RETURNING *
DELETE FROM members

-- Of a login portal: serial keys, references to unique indexes, and tables that are set aside and made anew.
BEGIN
CREATE TABLE IF NOT EXISTS subjects (id SERIAL CONSTRAINT subjects_pkey PRIMARY KEY, identifier CHAR(36) NOT NULL, time TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, address VARCHAR(39) NULL DEFAULT NULL)
INSERT INTO subjects (identifier) VALUES ('s1')
ALTER TABLE subjects DROP CONSTRAINT IF EXISTS subjects_pkey
DROP INDEX IF EXISTS subjects_pkey
ALTER TABLE subjects RENAME TO _old_subjects
CREATE TABLE subjects (id SERIAL, identifier CHAR(36) NOT NULL, PRIMARY KEY (id))
CREATE UNIQUE INDEX subjects_identifier_key ON subjects (identifier)
INSERT INTO subjects (identifier) SELECT identifier FROM _old_subjects ORDER BY id
DROP TABLE _old_subjects
CREATE TABLE consents (id SERIAL PRIMARY KEY, subject CHAR(36) NULL DEFAULT NULL, granted BOOLEAN NOT NULL DEFAULT FALSE)
ALTER TABLE consents ADD CONSTRAINT consents_subject_fkey FOREIGN KEY (subject) REFERENCES subjects (identifier) ON UPDATE CASCADE ON DELETE RESTRICT
COMMIT
INSERT INTO consents (subject) VALUES ('s1') RETURNING id, pg_get_serial_sequence('subjects', 'id')
UPDATE subjects SET identifier = 's2'
SELECT * FROM consents
DROP TABLE consents, subjects
