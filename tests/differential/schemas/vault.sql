-- A password vault in the manner of Vaultwarden: 28 tables that grow by migrations, each a transaction, over rows that are there from the first. Keys are
-- char(36) and varchar, which refer to each other and change their types one column after the other; there is no index but those of constraints.
CREATE TABLE IF NOT EXISTS pv_migrations (version VARCHAR(50) PRIMARY KEY NOT NULL, run_on TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP)

BEGIN
CREATE TABLE pv_members (uuid CHAR(36) NOT NULL PRIMARY KEY, born TIMESTAMP NOT NULL, touched TIMESTAMP NOT NULL, email VARCHAR(255) NOT NULL UNIQUE, name TEXT NOT NULL, digest BYTEA NOT NULL, salt BYTEA NOT NULL, rounds INTEGER NOT NULL, hint TEXT, wrapped_key TEXT NOT NULL, private_key TEXT, public_key TEXT, otp_seed TEXT, otp_rescue TEXT, stamp TEXT NOT NULL, same_domains TEXT NOT NULL, other_domains TEXT NOT NULL, derivation INTEGER NOT NULL DEFAULT 0, derivation_rounds INTEGER NOT NULL DEFAULT 100000)
CREATE TABLE pv_devices (uuid CHAR(36) NOT NULL PRIMARY KEY, born TIMESTAMP NOT NULL, touched TIMESTAMP NOT NULL, member CHAR(36) NOT NULL REFERENCES pv_members (uuid), name TEXT NOT NULL, type INTEGER NOT NULL, push_token TEXT, refresh_token TEXT NOT NULL, remembered TEXT)
CREATE TABLE pv_teams (uuid VARCHAR(40) NOT NULL PRIMARY KEY, name VARCHAR(255) NOT NULL, billing TEXT NOT NULL)
CREATE TABLE pv_secrets (uuid CHAR(36) NOT NULL PRIMARY KEY, born TIMESTAMP NOT NULL, touched TIMESTAMP NOT NULL, member CHAR(36) REFERENCES pv_members (uuid), team CHAR(36) REFERENCES pv_teams (uuid), type INTEGER NOT NULL, name TEXT NOT NULL, notes TEXT, fields TEXT, data TEXT NOT NULL, starred BOOLEAN NOT NULL, former TEXT)
CREATE TABLE pv_files (id CHAR(36) NOT NULL PRIMARY KEY, secret CHAR(36) NOT NULL REFERENCES pv_secrets (uuid), file_name VARCHAR(255) NOT NULL, bytes INTEGER NOT NULL, wrapped_key TEXT)
CREATE TABLE pv_drawers (uuid CHAR(36) NOT NULL PRIMARY KEY, born TIMESTAMP NOT NULL, touched TIMESTAMP NOT NULL, member CHAR(36) NOT NULL REFERENCES pv_members (uuid), name TEXT NOT NULL)
CREATE TABLE pv_shelves (uuid VARCHAR(40) NOT NULL PRIMARY KEY, team VARCHAR(40) NOT NULL REFERENCES pv_teams (uuid), name TEXT NOT NULL)
CREATE TABLE pv_members_shelves (member CHAR(36) NOT NULL REFERENCES pv_members (uuid), shelf CHAR(36) NOT NULL REFERENCES pv_shelves (uuid), read_only BOOLEAN NOT NULL DEFAULT false, PRIMARY KEY (member, shelf))
CREATE TABLE pv_members_teams (uuid CHAR(36) NOT NULL PRIMARY KEY, member CHAR(36) NOT NULL REFERENCES pv_members (uuid), team CHAR(36) NOT NULL REFERENCES pv_teams (uuid), sees_all BOOLEAN NOT NULL, wrapped_key TEXT NOT NULL, status INTEGER NOT NULL, type INTEGER NOT NULL, UNIQUE (member, team))
CREATE TABLE pv_drawers_secrets (secret CHAR(36) NOT NULL REFERENCES pv_secrets (uuid), drawer CHAR(36) NOT NULL REFERENCES pv_drawers (uuid), PRIMARY KEY (secret, drawer))
CREATE TABLE pv_secrets_shelves (secret CHAR(36) NOT NULL REFERENCES pv_secrets (uuid), shelf CHAR(36) NOT NULL REFERENCES pv_shelves (uuid), PRIMARY KEY (secret, shelf))
CREATE TABLE pv_factors (uuid CHAR(36) NOT NULL PRIMARY KEY, member CHAR(36) NOT NULL REFERENCES pv_members (uuid), type INTEGER NOT NULL, enabled BOOLEAN NOT NULL, data TEXT NOT NULL, UNIQUE (member, type))
CREATE TABLE pv_invitations (email VARCHAR(255) NOT NULL PRIMARY KEY)
INSERT INTO pv_members (uuid, born, touched, email, name, digest, salt, rounds, wrapped_key, stamp, same_domains, other_domains) SELECT md5('m' || i) || '-000', '2020-01-01', '2020-01-02', i || '@example.org', 'n', '\x01', '\x02', 5, 'k', 's', '[]', '[]' FROM generate_series(1, 5) i
INSERT INTO pv_devices SELECT md5(email) || '-001', born, touched, uuid, 'phone', 1, NULL, 'r' FROM pv_members
INSERT INTO pv_teams VALUES (md5('t') || '-002', 'team', 'bills@example.org')
INSERT INTO pv_shelves SELECT md5('s') || '-003', uuid, 'shared' FROM pv_teams
INSERT INTO pv_members_teams SELECT md5(email) || '-004', m.uuid, t.uuid, false, 'k', 2, 2 FROM pv_members m, pv_teams t
INSERT INTO pv_members_shelves SELECT m.uuid, s.uuid FROM pv_members m, pv_shelves s
INSERT INTO pv_secrets SELECT md5(email || i) || '-005', born, touched, uuid, NULL, 1, 'login', NULL, NULL, '{}', i = 1 FROM pv_members, generate_series(1, 3) i
INSERT INTO pv_files SELECT md5(uuid) || '-006', uuid, 'scan', 100 FROM pv_secrets WHERE starred
INSERT INTO pv_secrets_shelves SELECT c.uuid, s.uuid FROM pv_secrets c, pv_shelves s WHERE starred
INSERT INTO pv_migrations (version) VALUES ('1')
COMMIT

BEGIN
CREATE TABLE pv_team_rules (uuid CHAR(36) NOT NULL PRIMARY KEY, team CHAR(36) NOT NULL REFERENCES pv_teams (uuid), type INTEGER NOT NULL, enabled BOOLEAN NOT NULL, data TEXT NOT NULL, UNIQUE (team, type))
INSERT INTO pv_migrations (version) VALUES ('2')
COMMIT

BEGIN
ALTER TABLE pv_devices ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_devices ALTER COLUMN member TYPE VARCHAR(40)
ALTER TABLE pv_drawers ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_drawers ALTER COLUMN member TYPE VARCHAR(40)
ALTER TABLE pv_drawers_secrets ALTER COLUMN secret TYPE VARCHAR(40)
ALTER TABLE pv_drawers_secrets ALTER COLUMN drawer TYPE VARCHAR(40)
ALTER TABLE pv_factors ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_factors ALTER COLUMN member TYPE VARCHAR(40)
ALTER TABLE pv_files ALTER COLUMN id TYPE TEXT
ALTER TABLE pv_files ALTER COLUMN secret TYPE VARCHAR(40)
ALTER TABLE pv_files ALTER COLUMN file_name TYPE TEXT
ALTER TABLE pv_invitations ALTER COLUMN email TYPE TEXT
ALTER TABLE pv_members ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_members ALTER COLUMN email TYPE TEXT
ALTER TABLE pv_members_shelves ALTER COLUMN member TYPE VARCHAR(40)
ALTER TABLE pv_members_shelves ALTER COLUMN shelf TYPE VARCHAR(40)
ALTER TABLE pv_members_teams ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_members_teams ALTER COLUMN member TYPE VARCHAR(40)
ALTER TABLE pv_members_teams ALTER COLUMN team TYPE VARCHAR(40)
ALTER TABLE pv_secrets ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_secrets ALTER COLUMN member TYPE VARCHAR(40)
ALTER TABLE pv_secrets ALTER COLUMN team TYPE VARCHAR(40)
ALTER TABLE pv_secrets_shelves ALTER COLUMN secret TYPE VARCHAR(40)
ALTER TABLE pv_secrets_shelves ALTER COLUMN shelf TYPE VARCHAR(40)
ALTER TABLE pv_shelves ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_shelves ALTER COLUMN team TYPE VARCHAR(40)
ALTER TABLE pv_team_rules ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_team_rules ALTER COLUMN team TYPE VARCHAR(40)
ALTER TABLE pv_teams ALTER COLUMN uuid TYPE VARCHAR(40)
ALTER TABLE pv_teams ALTER COLUMN name TYPE TEXT
INSERT INTO pv_migrations (version) VALUES ('3')
COMMIT

BEGIN
ALTER TABLE pv_factors ADD COLUMN used_at INTEGER NOT NULL DEFAULT 0
ALTER TABLE pv_members ADD COLUMN confirmed_at TIMESTAMP DEFAULT NULL
ALTER TABLE pv_members ADD COLUMN confirmations INTEGER NOT NULL DEFAULT 0
ALTER TABLE pv_members ADD COLUMN next_email VARCHAR(255) DEFAULT NULL
ALTER TABLE pv_members ADD COLUMN next_email_code VARCHAR(16) DEFAULT NULL
ALTER TABLE pv_secrets ADD COLUMN binned_at TIMESTAMP
ALTER TABLE pv_members_shelves ADD COLUMN hidden BOOLEAN NOT NULL DEFAULT FALSE
INSERT INTO pv_migrations (version) VALUES ('4')
COMMIT

BEGIN
CREATE TABLE pv_stars (member VARCHAR(40) NOT NULL REFERENCES pv_members (uuid), secret VARCHAR(40) NOT NULL REFERENCES pv_secrets (uuid), PRIMARY KEY (member, secret))
INSERT INTO pv_stars (member, secret) SELECT member, uuid FROM pv_secrets WHERE starred = TRUE AND member IS NOT NULL
ALTER TABLE pv_secrets DROP COLUMN starred
INSERT INTO pv_migrations (version) VALUES ('5')
COMMIT

BEGIN
ALTER TABLE pv_members ADD COLUMN enabled BOOLEAN NOT NULL DEFAULT true
CREATE TABLE pv_parcels (uuid CHAR(36) NOT NULL PRIMARY KEY, member CHAR(36) REFERENCES pv_members (uuid), team CHAR(36) REFERENCES pv_teams (uuid), name TEXT NOT NULL, notes TEXT, type INTEGER NOT NULL, data TEXT NOT NULL, key TEXT NOT NULL, digest BYTEA, salt BYTEA, rounds INTEGER, fetches_max INTEGER, fetches INTEGER NOT NULL, born TIMESTAMP NOT NULL, touched TIMESTAMP NOT NULL, expires TIMESTAMP, goes TIMESTAMP NOT NULL, disabled BOOLEAN NOT NULL)
INSERT INTO pv_migrations (version) VALUES ('6')
COMMIT

BEGIN
ALTER TABLE pv_parcels RENAME COLUMN key TO wrapped_key
ALTER TABLE pv_parcels ADD COLUMN anonymous BOOLEAN
ALTER TABLE pv_teams ADD COLUMN private_key TEXT
ALTER TABLE pv_teams ADD COLUMN public_key TEXT
INSERT INTO pv_migrations (version) VALUES ('7')
COMMIT

BEGIN
CREATE TABLE pv_trustees (uuid CHAR(36) NOT NULL PRIMARY KEY, giver CHAR(36) REFERENCES pv_members (uuid), taker CHAR(36) REFERENCES pv_members (uuid), email VARCHAR(255), wrapped_key TEXT, type INTEGER NOT NULL, status INTEGER NOT NULL, waiting_days INTEGER NOT NULL, asked_at TIMESTAMP, reminded_at TIMESTAMP, born TIMESTAMP NOT NULL, touched TIMESTAMP NOT NULL)
CREATE TABLE pv_half_logins (member VARCHAR(40) NOT NULL REFERENCES pv_members (uuid), device VARCHAR(40) NOT NULL, device_name TEXT NOT NULL, began TIMESTAMP NOT NULL, address TEXT NOT NULL, PRIMARY KEY (member, device))
INSERT INTO pv_migrations (version) VALUES ('8')
COMMIT

BEGIN
ALTER TABLE pv_devices DROP CONSTRAINT pv_devices_pkey
ALTER TABLE pv_devices ADD PRIMARY KEY (uuid, member)
INSERT INTO pv_migrations (version) VALUES ('9')
COMMIT

BEGIN
CREATE TABLE pv_circles (uuid CHAR(36) NOT NULL PRIMARY KEY, team VARCHAR(40) NOT NULL REFERENCES pv_teams (uuid), name VARCHAR(100) NOT NULL, sees_all BOOLEAN NOT NULL, foreign_id VARCHAR(300) NULL, born TIMESTAMP NOT NULL, touched TIMESTAMP NOT NULL)
CREATE TABLE pv_circles_members (circle CHAR(36) NOT NULL REFERENCES pv_circles (uuid), membership VARCHAR(36) NOT NULL REFERENCES pv_members_teams (uuid), PRIMARY KEY (circle, membership))
CREATE TABLE pv_shelves_circles (shelf VARCHAR(40) NOT NULL REFERENCES pv_shelves (uuid), circle CHAR(36) NOT NULL REFERENCES pv_circles (uuid), read_only BOOLEAN NOT NULL, hidden BOOLEAN NOT NULL, PRIMARY KEY (shelf, circle))
CREATE TABLE pv_events (uuid CHAR(36) NOT NULL PRIMARY KEY, type INTEGER NOT NULL, member CHAR(36), team CHAR(36), secret CHAR(36), shelf CHAR(36), circle CHAR(36), membership CHAR(36), actor CHAR(36), device_type INTEGER, address TEXT, happened TIMESTAMP NOT NULL, rule CHAR(36), UNIQUE (uuid))
INSERT INTO pv_migrations (version) VALUES ('10')
COMMIT

BEGIN
CREATE TABLE pv_team_tokens (uuid CHAR(36) NOT NULL, team CHAR(36) NOT NULL, type INTEGER NOT NULL, token VARCHAR(255), touched TIMESTAMP NOT NULL, PRIMARY KEY (uuid, team), FOREIGN KEY (team) REFERENCES pv_teams (uuid))
CREATE TABLE pv_approvals (uuid CHAR(36) NOT NULL PRIMARY KEY, member CHAR(36) NOT NULL, team CHAR(36), asking_device CHAR(36) NOT NULL, device_type INTEGER NOT NULL, address TEXT NOT NULL, answering_device CHAR(36), code TEXT NOT NULL, public_key TEXT NOT NULL, wrapped_key TEXT NOT NULL, digest TEXT NOT NULL, approved BOOLEAN, born TIMESTAMP NOT NULL, answered TIMESTAMP, FOREIGN KEY (member) REFERENCES pv_members (uuid), FOREIGN KEY (team) REFERENCES pv_teams (uuid))
INSERT INTO pv_migrations (version) VALUES ('11')
COMMIT

BEGIN
ALTER TABLE pv_approvals ALTER COLUMN digest DROP NOT NULL
ALTER TABLE pv_files ALTER COLUMN bytes TYPE BIGINT, ALTER COLUMN bytes SET NOT NULL
ALTER TABLE pv_factors ALTER COLUMN used_at TYPE BIGINT, ALTER COLUMN used_at SET NOT NULL
ALTER TABLE pv_half_logins ADD COLUMN device_type INTEGER NOT NULL DEFAULT 14
INSERT INTO pv_migrations (version) VALUES ('12')
COMMIT

BEGIN
CREATE TABLE pv_challenges (state VARCHAR(64) NOT NULL, email VARCHAR(255) NOT NULL, nonce VARCHAR(64) NOT NULL, expires BIGINT NOT NULL, PRIMARY KEY (state))
CREATE TABLE pv_nonces (state TEXT NOT NULL PRIMARY KEY, nonce TEXT NOT NULL, returns_to TEXT NOT NULL, born TIMESTAMP NOT NULL DEFAULT now())
CREATE TABLE pv_identities (member CHAR(36) NOT NULL PRIMARY KEY, identity TEXT NOT NULL UNIQUE, born TIMESTAMP NOT NULL DEFAULT now(), FOREIGN KEY (member) REFERENCES pv_members (uuid))
INSERT INTO pv_identities (member, identity) SELECT uuid, email FROM pv_members
INSERT INTO pv_migrations (version) VALUES ('13')
COMMIT

BEGIN
ALTER TABLE pv_identities DROP CONSTRAINT "pv_identities_member_fkey", ADD CONSTRAINT "pv_identities_member_fkey" FOREIGN KEY (member) REFERENCES pv_members (uuid) ON UPDATE CASCADE ON DELETE CASCADE
INSERT INTO pv_migrations (version) VALUES ('14')
COMMIT

SELECT count(*) FROM pv_migrations
SELECT concat_ws(' ', table_name, rank() OVER (PARTITION BY table_name ORDER BY ordinal_position), column_name, data_type, character_maximum_length, numeric_precision, is_nullable) FROM information_schema.columns WHERE table_name LIKE 'pv\_%'
SELECT indexdef FROM pg_indexes WHERE tablename LIKE 'pv\_%'
SELECT c.relname, conname, pg_get_constraintdef(k.oid) FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid WHERE c.relname LIKE 'pv\_%'
INSERT INTO pv_devices SELECT uuid, born, touched, member, 'tablet', 2, NULL, 'r2' FROM pv_devices ON CONFLICT (uuid, member) DO UPDATE SET name = excluded.name, type = excluded.type RETURNING *
SELECT DISTINCT c.uuid, f.bytes FROM pv_secrets c LEFT JOIN pv_files f ON f.secret = c.uuid LEFT JOIN pv_secrets_shelves cs ON cs.secret = c.uuid LEFT JOIN pv_members_shelves ms ON ms.shelf = cs.shelf AND ms.member = md5('m1') || '-000' WHERE c.member = md5('m1') || '-000' OR ms.member IS NOT NULL
INSERT INTO pv_members (uuid, born, touched, email, name, digest, salt, rounds, wrapped_key, stamp, same_domains, other_domains) VALUES (md5('m6') || '-000', '2021-01-01', '2021-01-01', '6@example.org', 'n', '', '', 5, 'k', 's', '[]', '[]')
INSERT INTO pv_identities (member, identity) VALUES (md5('m6') || '-000', 'six')
DELETE FROM pv_members WHERE email = '6@example.org'
SELECT identity FROM pv_identities
-- Both are refused.
UPDATE pv_members SET email = '2@example.org' WHERE email = '1@example.org'
INSERT INTO pv_stars VALUES (md5('m1') || '-000', 'none')
DROP TABLE pv_migrations, pv_members, pv_devices, pv_teams, pv_secrets, pv_files, pv_drawers, pv_shelves, pv_members_shelves, pv_members_teams, pv_drawers_secrets, pv_secrets_shelves, pv_factors, pv_invitations, pv_team_rules, pv_stars, pv_parcels, pv_trustees, pv_half_logins, pv_circles, pv_circles_members, pv_shelves_circles, pv_events, pv_team_tokens, pv_approvals, pv_challenges, pv_nonces, pv_identities
