-- Runs last, before the instance is killed: the next start has to replay these changes from the log.
UPDATE account SET balance = balance + 1 WHERE id % 2 = 0;
DELETE FROM account WHERE id % 5 = 0;
INSERT INTO heap VALUES (99, 'from the log');
BEGIN;
DELETE FROM typed;
ROLLBACK;
