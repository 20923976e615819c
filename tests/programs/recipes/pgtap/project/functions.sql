CREATE SCHEMA checks;
CREATE TABLE checks.scratch (n int);

CREATE FUNCTION checks.setup() RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO checks.scratch VALUES (1);
END $$;

CREATE FUNCTION checks.test_raises() RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
    RAISE 'broken';
END $$;

-- The rows of the first test have been rolled back.
CREATE FUNCTION checks.test_writes() RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO checks.scratch VALUES (2);
    RETURN NEXT is(sum(n), 3::bigint) FROM checks.scratch;
END $$;

SELECT * FROM runtests('checks'::name);
