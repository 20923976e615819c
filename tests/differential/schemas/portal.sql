-- A login portal in the manner of Authelia: 24 tables with serial keys, by migrations that are a transaction each. Foreign keys are added afterwards and refer
-- to unique indexes; tables are set aside and made anew, constraints become indexes, and names are changed.

BEGIN
CREATE TABLE IF NOT EXISTS lp_attempts (id SERIAL CONSTRAINT lp_attempts_pkey PRIMARY KEY, time TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, successful BOOLEAN NOT NULL, banned BOOLEAN NOT NULL DEFAULT FALSE, login VARCHAR(100) NOT NULL, method VARCHAR(8) NOT NULL DEFAULT 'first', address VARCHAR(39) NULL DEFAULT NULL, target TEXT, verb VARCHAR(8) NOT NULL DEFAULT '')
CREATE INDEX lp_attempts_time_idx ON lp_attempts (time, login, method)
CREATE INDEX lp_attempts_address_idx ON lp_attempts (address, time, method)
CREATE TABLE IF NOT EXISTS lp_confirmations (id SERIAL CONSTRAINT lp_confirmations_pkey PRIMARY KEY, token CHAR(36), issued TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, issued_to VARCHAR(39) NOT NULL, expires TIMESTAMP WITH TIME ZONE NOT NULL, login VARCHAR(100) NOT NULL, action VARCHAR(50) NOT NULL, used TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, used_by VARCHAR(39) NULL DEFAULT NULL, UNIQUE (token))
CREATE TABLE IF NOT EXISTS lp_generators (id SERIAL CONSTRAINT lp_generators_pkey PRIMARY KEY, login VARCHAR(100) NOT NULL, issuer VARCHAR(100), algorithm VARCHAR(6) NOT NULL DEFAULT 'SHA1', digits INTEGER NOT NULL DEFAULT 6, period INTEGER NOT NULL DEFAULT 30, seed BYTEA NOT NULL, UNIQUE (login))
CREATE TABLE IF NOT EXISTS lp_old_keys (id SERIAL CONSTRAINT lp_old_keys_pkey PRIMARY KEY, login VARCHAR(100) NOT NULL, label VARCHAR(30) NOT NULL DEFAULT 'first', handle BYTEA NOT NULL, public_key BYTEA NOT NULL, UNIQUE (login, label))
CREATE TABLE IF NOT EXISTS lp_phones (id SERIAL CONSTRAINT lp_phones_pkey PRIMARY KEY, login VARCHAR(100) NOT NULL, device VARCHAR(32) NOT NULL, method VARCHAR(16) NOT NULL, UNIQUE (login))
CREATE TABLE IF NOT EXISTS lp_preferences (id SERIAL CONSTRAINT lp_preferences_pkey PRIMARY KEY, login VARCHAR(100) NOT NULL UNIQUE, second_factor VARCHAR(11) NOT NULL)
CREATE TABLE IF NOT EXISTS lp_migrations (id SERIAL CONSTRAINT lp_migrations_pkey PRIMARY KEY, applied TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, before INTEGER NULL DEFAULT NULL, after INTEGER NOT NULL, program VARCHAR(128) NOT NULL)
CREATE TABLE IF NOT EXISTS lp_ciphers (id SERIAL CONSTRAINT lp_ciphers_pkey PRIMARY KEY, name VARCHAR(100), value BYTEA NOT NULL, UNIQUE (name))
INSERT INTO lp_generators (login, seed) VALUES ('ann', '\x01'), ('bob', '\x02')
INSERT INTO lp_old_keys (login, handle, public_key) VALUES ('ann', '\x0a0b', '\x0c')
INSERT INTO lp_preferences (login, second_factor) VALUES ('ann', 'old key'), ('bob', 'generator')
INSERT INTO lp_migrations (after, program) VALUES (1, 'v1')
COMMIT

BEGIN
ALTER TABLE lp_generators RENAME TO _kept_generators
ALTER TABLE lp_old_keys RENAME TO _kept_old_keys
ALTER TABLE _kept_generators DROP CONSTRAINT IF EXISTS lp_generators_pkey, DROP CONSTRAINT IF EXISTS lp_generators_login_key
DROP INDEX IF EXISTS lp_generators_pkey
CREATE TABLE IF NOT EXISTS lp_generators (id SERIAL CONSTRAINT lp_generators_pkey PRIMARY KEY, made TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, used TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, login VARCHAR(100) NOT NULL, issuer VARCHAR(100), algorithm VARCHAR(6) NOT NULL DEFAULT 'SHA1', digits INTEGER NOT NULL DEFAULT 6, period INTEGER NOT NULL DEFAULT 30, seed BYTEA NOT NULL)
CREATE UNIQUE INDEX lp_generators_login_key ON lp_generators (login)
INSERT INTO lp_generators (login, issuer, algorithm, digits, period, seed) SELECT login, issuer, algorithm, digits, period, seed FROM _kept_generators ORDER BY id
CREATE TABLE IF NOT EXISTS lp_keys (id SERIAL CONSTRAINT lp_keys_pkey PRIMARY KEY, made TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, used TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, site TEXT, login VARCHAR(100) NOT NULL, label VARCHAR(30) NOT NULL DEFAULT 'first', handle VARCHAR(512) NOT NULL, public_key BYTEA NOT NULL, attestation VARCHAR(32), transport VARCHAR(20) DEFAULT '', model CHAR(36) NOT NULL, signed INTEGER DEFAULT 0, cloned BOOLEAN NOT NULL DEFAULT FALSE)
CREATE UNIQUE INDEX lp_keys_handle_key ON lp_keys (handle)
CREATE UNIQUE INDEX lp_keys_login_key ON lp_keys (login, label)
INSERT INTO lp_keys (site, login, label, handle, public_key, attestation, model) SELECT '', login, label, ENCODE(handle::BYTEA, 'base64'), public_key, 'old', '00000000-0000-0000-0000-000000000000' FROM _kept_old_keys
UPDATE lp_preferences SET second_factor = 'key' WHERE second_factor = 'old key'
INSERT INTO lp_migrations (after, program) VALUES (2, 'v1')
COMMIT

BEGIN
CREATE TABLE IF NOT EXISTS lp_subjects (id SERIAL CONSTRAINT lp_subjects_pkey PRIMARY KEY, service VARCHAR(20) NOT NULL, sector VARCHAR(255) NOT NULL, login VARCHAR(100) NOT NULL, identifier CHAR(36) NOT NULL)
CREATE UNIQUE INDEX lp_subjects_service_key ON lp_subjects (service, sector, login)
CREATE UNIQUE INDEX lp_subjects_identifier_key ON lp_subjects (identifier)
CREATE TABLE IF NOT EXISTS lp_spent_tokens (id SERIAL CONSTRAINT lp_spent_tokens_pkey PRIMARY KEY, signature VARCHAR(64) NOT NULL, expires TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP)
CREATE UNIQUE INDEX lp_spent_tokens_signature_key ON lp_spent_tokens (signature)
CREATE TABLE IF NOT EXISTS lp_consents (id SERIAL CONSTRAINT lp_consents_pkey PRIMARY KEY, challenge CHAR(36) NOT NULL, client VARCHAR(255) NOT NULL, subject CHAR(36) NOT NULL, allowed BOOLEAN NOT NULL DEFAULT FALSE, granted BOOLEAN NOT NULL DEFAULT FALSE, asked TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, answered TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, expires TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, form TEXT NOT NULL, scopes_asked TEXT NOT NULL, scopes_granted TEXT NOT NULL, audience_asked TEXT NULL DEFAULT '', audience_granted TEXT NULL DEFAULT '')
CREATE UNIQUE INDEX lp_consents_challenge_key ON lp_consents (challenge)
ALTER TABLE lp_consents ADD CONSTRAINT lp_consents_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE RESTRICT ON DELETE RESTRICT
CREATE TABLE IF NOT EXISTS lp_codes (id SERIAL CONSTRAINT lp_codes_pkey PRIMARY KEY, challenge CHAR(36) NOT NULL, request VARCHAR(40) NOT NULL, client VARCHAR(255) NOT NULL, signature VARCHAR(255) NOT NULL, subject CHAR(36) NOT NULL, asked TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, scopes_asked TEXT NOT NULL, scopes_granted TEXT NOT NULL, audience_asked TEXT NULL DEFAULT '', audience_granted TEXT NULL DEFAULT '', active BOOLEAN NOT NULL DEFAULT FALSE, revoked BOOLEAN NOT NULL DEFAULT FALSE, form TEXT NOT NULL, session BYTEA NOT NULL)
CREATE INDEX lp_codes_request_idx ON lp_codes (request)
CREATE INDEX lp_codes_client_idx ON lp_codes (client)
CREATE INDEX lp_codes_subject_idx ON lp_codes (subject, client)
ALTER TABLE lp_codes ADD CONSTRAINT lp_codes_challenge_fkey FOREIGN KEY (challenge) REFERENCES lp_consents (challenge) ON UPDATE CASCADE ON DELETE CASCADE
ALTER TABLE lp_codes ADD CONSTRAINT lp_codes_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE RESTRICT ON DELETE RESTRICT
CREATE TABLE IF NOT EXISTS lp_access_tokens (id SERIAL CONSTRAINT lp_access_tokens_pkey PRIMARY KEY, challenge CHAR(36) NOT NULL, request VARCHAR(40) NOT NULL, client VARCHAR(255) NOT NULL, signature VARCHAR(255) NOT NULL, subject CHAR(36) NOT NULL, asked TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, scopes_asked TEXT NOT NULL, scopes_granted TEXT NOT NULL, audience_asked TEXT NULL DEFAULT '', audience_granted TEXT NULL DEFAULT '', active BOOLEAN NOT NULL DEFAULT FALSE, revoked BOOLEAN NOT NULL DEFAULT FALSE, form TEXT NOT NULL, session BYTEA NOT NULL)
CREATE INDEX lp_access_tokens_request_idx ON lp_access_tokens (request)
CREATE INDEX lp_access_tokens_client_idx ON lp_access_tokens (client)
CREATE INDEX lp_access_tokens_subject_idx ON lp_access_tokens (subject, client)
ALTER TABLE lp_access_tokens ADD CONSTRAINT lp_access_tokens_challenge_fkey FOREIGN KEY (challenge) REFERENCES lp_consents (challenge) ON UPDATE CASCADE ON DELETE CASCADE
ALTER TABLE lp_access_tokens ADD CONSTRAINT lp_access_tokens_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE RESTRICT ON DELETE RESTRICT
CREATE TABLE IF NOT EXISTS lp_refresh_tokens (id SERIAL CONSTRAINT lp_refresh_tokens_pkey PRIMARY KEY, challenge CHAR(36) NOT NULL, request VARCHAR(40) NOT NULL, client VARCHAR(255) NOT NULL, signature VARCHAR(255) NOT NULL, subject CHAR(36) NOT NULL, asked TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, scopes_asked TEXT NOT NULL, scopes_granted TEXT NOT NULL, audience_asked TEXT NULL DEFAULT '', audience_granted TEXT NULL DEFAULT '', active BOOLEAN NOT NULL DEFAULT FALSE, revoked BOOLEAN NOT NULL DEFAULT FALSE, form TEXT NOT NULL, session BYTEA NOT NULL)
CREATE INDEX lp_refresh_tokens_request_idx ON lp_refresh_tokens (request)
CREATE INDEX lp_refresh_tokens_client_idx ON lp_refresh_tokens (client)
CREATE INDEX lp_refresh_tokens_subject_idx ON lp_refresh_tokens (subject, client)
ALTER TABLE lp_refresh_tokens ADD CONSTRAINT lp_refresh_tokens_challenge_fkey FOREIGN KEY (challenge) REFERENCES lp_consents (challenge) ON UPDATE CASCADE ON DELETE CASCADE
ALTER TABLE lp_refresh_tokens ADD CONSTRAINT lp_refresh_tokens_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE RESTRICT ON DELETE RESTRICT
CREATE TABLE IF NOT EXISTS lp_proof_keys (id SERIAL CONSTRAINT lp_proof_keys_pkey PRIMARY KEY, challenge CHAR(36) NOT NULL, request VARCHAR(40) NOT NULL, client VARCHAR(255) NOT NULL, signature VARCHAR(255) NOT NULL, subject CHAR(36) NOT NULL, asked TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, scopes_asked TEXT NOT NULL, scopes_granted TEXT NOT NULL, audience_asked TEXT NULL DEFAULT '', audience_granted TEXT NULL DEFAULT '', active BOOLEAN NOT NULL DEFAULT FALSE, revoked BOOLEAN NOT NULL DEFAULT FALSE, form TEXT NOT NULL, session BYTEA NOT NULL)
CREATE INDEX lp_proof_keys_request_idx ON lp_proof_keys (request)
CREATE INDEX lp_proof_keys_client_idx ON lp_proof_keys (client)
CREATE INDEX lp_proof_keys_subject_idx ON lp_proof_keys (subject, client)
ALTER TABLE lp_proof_keys ADD CONSTRAINT lp_proof_keys_challenge_fkey FOREIGN KEY (challenge) REFERENCES lp_consents (challenge) ON UPDATE CASCADE ON DELETE CASCADE
ALTER TABLE lp_proof_keys ADD CONSTRAINT lp_proof_keys_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE RESTRICT ON DELETE RESTRICT
CREATE TABLE IF NOT EXISTS lp_id_tokens (id SERIAL CONSTRAINT lp_id_tokens_pkey PRIMARY KEY, challenge CHAR(36) NOT NULL, request VARCHAR(40) NOT NULL, client VARCHAR(255) NOT NULL, signature VARCHAR(255) NOT NULL, subject CHAR(36) NOT NULL, asked TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, scopes_asked TEXT NOT NULL, scopes_granted TEXT NOT NULL, audience_asked TEXT NULL DEFAULT '', audience_granted TEXT NULL DEFAULT '', active BOOLEAN NOT NULL DEFAULT FALSE, revoked BOOLEAN NOT NULL DEFAULT FALSE, form TEXT NOT NULL, session BYTEA NOT NULL)
CREATE INDEX lp_id_tokens_request_idx ON lp_id_tokens (request)
CREATE INDEX lp_id_tokens_client_idx ON lp_id_tokens (client)
CREATE INDEX lp_id_tokens_subject_idx ON lp_id_tokens (subject, client)
ALTER TABLE lp_id_tokens ADD CONSTRAINT lp_id_tokens_challenge_fkey FOREIGN KEY (challenge) REFERENCES lp_consents (challenge) ON UPDATE CASCADE ON DELETE CASCADE
ALTER TABLE lp_id_tokens ADD CONSTRAINT lp_id_tokens_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE RESTRICT ON DELETE RESTRICT
INSERT INTO lp_subjects (service, sector, login, identifier) SELECT 'connect', '', login, md5(login) || '-000' FROM lp_preferences ORDER BY login
INSERT INTO lp_consents (challenge, client, subject, form, scopes_asked, scopes_granted) SELECT md5(identifier) || '-001', 'wiki', identifier, '', 'profile', 'profile' FROM lp_subjects
INSERT INTO lp_access_tokens (challenge, request, client, signature, subject, scopes_asked, scopes_granted, form, session) SELECT challenge, 'r', client, md5(challenge), subject, scopes_asked, scopes_granted, form, '' FROM lp_consents
INSERT INTO lp_migrations (after, program) VALUES (3, 'v1')
COMMIT

BEGIN
DELETE FROM lp_consents WHERE subject IN (SELECT identifier FROM lp_subjects WHERE login = '' AND service IN ('connect', 'other'))
ALTER TABLE lp_consents ALTER COLUMN subject DROP NOT NULL
ALTER TABLE lp_consents ALTER COLUMN subject SET DEFAULT NULL
ALTER TABLE lp_consents DROP CONSTRAINT lp_consents_subject_fkey
ALTER TABLE lp_consents ADD CONSTRAINT lp_consents_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE CASCADE ON DELETE RESTRICT
CREATE TABLE IF NOT EXISTS lp_standing_consents (id SERIAL CONSTRAINT lp_standing_consents_pkey PRIMARY KEY, client VARCHAR(255) NOT NULL, subject CHAR(36) NOT NULL, made TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, expires TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, revoked BOOLEAN NOT NULL DEFAULT FALSE, scopes TEXT NOT NULL, audience TEXT NULL)
ALTER TABLE lp_standing_consents ADD CONSTRAINT lp_standing_consents_subject_fkey FOREIGN KEY (subject) REFERENCES lp_subjects (identifier) ON UPDATE CASCADE ON DELETE RESTRICT
ALTER TABLE lp_consents DROP COLUMN expires, ADD COLUMN standing INTEGER NULL DEFAULT NULL
ALTER TABLE lp_consents ADD CONSTRAINT lp_consents_standing_fkey FOREIGN KEY (standing) REFERENCES lp_standing_consents (id) ON UPDATE CASCADE ON DELETE CASCADE
INSERT INTO lp_migrations (after, program) VALUES (4, 'v1')
COMMIT

BEGIN
DROP TABLE IF EXISTS _kept_generators
DROP TABLE IF EXISTS _kept_old_keys
ALTER TABLE lp_keys ALTER COLUMN model DROP NOT NULL
UPDATE lp_keys SET model = NULL WHERE model = '' OR model = '00000000-0000-0000-0000-000000000000'
ALTER TABLE lp_confirmations DROP CONSTRAINT IF EXISTS lp_confirmations_token_key
DROP INDEX IF EXISTS lp_confirmations_token_key
CREATE UNIQUE INDEX lp_confirmations_token_key ON lp_confirmations (token)
ALTER TABLE lp_phones DROP CONSTRAINT IF EXISTS lp_phones_login_key
DROP INDEX IF EXISTS lp_phones_login_key
CREATE UNIQUE INDEX lp_phones_login_key ON lp_phones (login)
ALTER TABLE lp_preferences DROP CONSTRAINT IF EXISTS lp_preferences_login_key
DROP INDEX IF EXISTS lp_preferences_login_key
CREATE UNIQUE INDEX lp_preferences_login_key ON lp_preferences (login)
ALTER TABLE lp_ciphers DROP CONSTRAINT IF EXISTS lp_ciphers_name_key
DROP INDEX IF EXISTS lp_ciphers_name_key
CREATE UNIQUE INDEX lp_ciphers_name_key ON lp_ciphers (name)
ALTER TABLE lp_keys RENAME CONSTRAINT lp_keys_pkey TO lp_credentials_pkey
ALTER TABLE lp_keys RENAME TO lp_credentials
ALTER INDEX lp_keys_handle_key RENAME TO lp_credentials_handle_key
ALTER SEQUENCE lp_keys_id_seq RENAME TO lp_credentials_id_seq
INSERT INTO lp_migrations (after, program) VALUES (5, 'v1')
COMMIT

BEGIN
CREATE TABLE IF NOT EXISTS lp_pushed_requests (id SERIAL CONSTRAINT lp_pushed_requests_pkey PRIMARY KEY, request VARCHAR(40) NOT NULL, signature VARCHAR(255) NOT NULL, client VARCHAR(255) NOT NULL, asked TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, scopes TEXT NOT NULL, audience TEXT NULL DEFAULT '', mode TEXT NOT NULL DEFAULT '', revoked BOOLEAN NOT NULL DEFAULT FALSE, form TEXT NOT NULL, session BYTEA NOT NULL)
CREATE UNIQUE INDEX lp_pushed_requests_signature_key ON lp_pushed_requests (signature)
ALTER TABLE lp_codes ALTER COLUMN signature TYPE VARCHAR(768)
ALTER TABLE lp_access_tokens ALTER COLUMN signature TYPE VARCHAR(768)
ALTER TABLE lp_refresh_tokens ALTER COLUMN signature TYPE VARCHAR(768)
ALTER TABLE lp_proof_keys ALTER COLUMN signature TYPE VARCHAR(768)
ALTER TABLE lp_id_tokens ALTER COLUMN signature TYPE VARCHAR(768)
ALTER TABLE lp_access_tokens ALTER COLUMN challenge DROP NOT NULL, ALTER COLUMN subject DROP NOT NULL
INSERT INTO lp_migrations (after, program) VALUES (6, 'v1')
COMMIT

BEGIN
CREATE TABLE IF NOT EXISTS lp_handles (id SERIAL CONSTRAINT lp_handles_pkey PRIMARY KEY, site VARCHAR(512) NOT NULL, login VARCHAR(100) NOT NULL, handle CHAR(64) NOT NULL)
CREATE UNIQUE INDEX lp_handles_site_key ON lp_handles (site, login)
CREATE TABLE IF NOT EXISTS lp_used_steps (id SERIAL CONSTRAINT lp_used_steps_pkey PRIMARY KEY, made TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, login VARCHAR(100) NOT NULL, step CHAR(128) NOT NULL)
CREATE UNIQUE INDEX lp_used_steps_login_key ON lp_used_steps (login, step)
CREATE TABLE IF NOT EXISTS lp_one_time_codes (id SERIAL CONSTRAINT lp_one_time_codes_pkey PRIMARY KEY, public_id CHAR(36) NOT NULL, signature VARCHAR(128) NOT NULL, issued TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, issued_to VARCHAR(39) NOT NULL, expires TIMESTAMP WITH TIME ZONE NOT NULL, login VARCHAR(100) NOT NULL, intent VARCHAR(100) NOT NULL, used TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, revoked TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, code BYTEA NOT NULL)
CREATE UNIQUE INDEX lp_one_time_codes_signature_key ON lp_one_time_codes (signature, login)
ALTER TABLE lp_confirmations ADD COLUMN revoked TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, ADD COLUMN revoked_by VARCHAR(39) NULL DEFAULT NULL
INSERT INTO lp_migrations (after, program) VALUES (7, 'v1')
COMMIT

BEGIN
CREATE TABLE IF NOT EXISTS lp_banned_logins (id SERIAL CONSTRAINT lp_banned_logins_pkey PRIMARY KEY, time TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, expires TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, revoked BOOLEAN NOT NULL DEFAULT FALSE, login VARCHAR(100) NOT NULL, source VARCHAR(10) NOT NULL, reason VARCHAR(100) NULL DEFAULT NULL)
CREATE INDEX lp_banned_logins_login_idx ON lp_banned_logins (login)
CREATE INDEX lp_banned_logins_revoked_idx ON lp_banned_logins (revoked, expires, login)
CREATE TABLE IF NOT EXISTS lp_banned_addresses (id SERIAL CONSTRAINT lp_banned_addresses_pkey PRIMARY KEY, time TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, expires TIMESTAMP WITH TIME ZONE NULL DEFAULT NULL, revoked BOOLEAN NOT NULL DEFAULT FALSE, address VARCHAR(39) NOT NULL, source VARCHAR(10) NOT NULL, reason VARCHAR(100) NULL DEFAULT NULL)
CREATE INDEX lp_banned_addresses_address_idx ON lp_banned_addresses (address)
CREATE INDEX lp_banned_addresses_revoked_idx ON lp_banned_addresses (revoked, expires, address)
CREATE TABLE IF NOT EXISTS lp_cache (id SERIAL CONSTRAINT lp_cache_pkey PRIMARY KEY, made TIMESTAMP WITH TIME ZONE NOT NULL DEFAULT CURRENT_TIMESTAMP, name VARCHAR(20) NOT NULL, encrypted BOOLEAN NOT NULL DEFAULT FALSE, value BYTEA NOT NULL)
CREATE UNIQUE INDEX lp_cache_name_key ON lp_cache (name)
INSERT INTO lp_migrations (after, program) VALUES (8, 'v1')
COMMIT

SELECT after FROM lp_migrations ORDER BY id
SELECT concat_ws(' ', table_name, rank() OVER (PARTITION BY table_name ORDER BY ordinal_position), column_name, data_type, character_maximum_length, numeric_precision, is_nullable) FROM information_schema.columns WHERE table_name LIKE 'lp\_%'
SELECT indexdef FROM pg_indexes WHERE tablename LIKE 'lp\_%'
SELECT c.relname, conname, pg_get_constraintdef(k.oid) FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid WHERE c.relname LIKE 'lp\_%'
SELECT table_name, column_name, column_default FROM information_schema.columns WHERE table_name LIKE 'lp\_%' AND column_name = 'id'
SELECT login, handle, model, pg_get_serial_sequence('lp_credentials', 'id') FROM lp_credentials
INSERT INTO lp_generators (login, seed) VALUES ('ann', '\x03') ON CONFLICT (login) DO UPDATE SET seed = '\x03', used = NULL RETURNING id, seed
INSERT INTO lp_attempts (time, successful, login) VALUES ('2026-01-01 10:00Z', false, 'ann'), ('2026-01-01 10:01Z', true, 'ann')
SELECT successful FROM lp_attempts WHERE time > '2026-01-01 09:00Z' AND login = 'ann' AND method = 'first' AND banned = FALSE ORDER BY time DESC LIMIT 10 OFFSET 0
DELETE FROM lp_consents WHERE subject = md5('bob') || '-000'
UPDATE lp_consents SET challenge = md5('again') || '-001'
SELECT challenge, subject FROM lp_access_tokens
-- Both are refused.
UPDATE lp_subjects SET identifier = 'another' WHERE login = 'ann'
INSERT INTO lp_preferences (login, second_factor) VALUES ('ann', 'phone')
DROP TABLE lp_attempts, lp_confirmations, lp_generators, lp_phones, lp_preferences, lp_migrations, lp_ciphers, lp_subjects, lp_spent_tokens, lp_consents, lp_codes, lp_access_tokens, lp_refresh_tokens, lp_proof_keys, lp_id_tokens, lp_standing_consents, lp_pushed_requests, lp_handles, lp_used_steps, lp_one_time_codes, lp_banned_logins, lp_banned_addresses, lp_cache, lp_credentials
