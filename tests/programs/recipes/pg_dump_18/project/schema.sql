-- The objects that schemas of PostgreSQL 18 use beyond tables, indexes and views.
CREATE EXTENSION btree_gist;
CREATE EXTENSION ltree;
CREATE EXTENSION unaccent;
CREATE EXTENSION fuzzystrmatch;
CREATE SCHEMA hotel AUTHORIZATION trip_owner;

CREATE TABLE hotel.room (number int CONSTRAINT room_has_number NOT NULL, place ltree NOT NULL);
CREATE UNIQUE INDEX room_number ON hotel.room (number);
ALTER TABLE hotel.room ADD PRIMARY KEY USING INDEX room_number;

CREATE TABLE hotel.booking (
    id bigint GENERATED ALWAYS AS IDENTITY,
    booked date NOT NULL,
    room int REFERENCES hotel.room,
    PRIMARY KEY (id, booked)
) PARTITION BY RANGE (booked);
CREATE TABLE hotel.booking_2026 PARTITION OF hotel.booking FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
CREATE TABLE hotel.booking_other PARTITION OF hotel.booking DEFAULT;

CREATE TABLE hotel.stay (
    booking bigint,
    booked date,
    room int,
    nights daterange,
    FOREIGN KEY (booking, booked) REFERENCES hotel.booking ON DELETE CASCADE,
    EXCLUDE USING gist (room WITH =, nights WITH &&)
);

CREATE TABLE hotel.person (
    id serial PRIMARY KEY,
    name text NOT NULL CHECK (name <> ''),
    CONSTRAINT short_name CHECK (length(name) < 20) NO INHERIT
);
CREATE TABLE hotel.audited (changed timestamptz DEFAULT '2026-01-01 00:00+00');
CREATE TABLE hotel.employee (salary numeric(8, 2)) INHERITS (hotel.person, hotel.audited);

CREATE FUNCTION hotel.add_name(text, text) RETURNS text LANGUAGE sql IMMUTABLE STRICT AS $$ SELECT $1 || ', ' || $2 $$;
CREATE AGGREGATE hotel.names(text) (SFUNC = hotel.add_name, STYPE = text, FINALFUNC = upper);
CREATE AGGREGATE hotel.gather(anycompatible) (SFUNC = array_append, STYPE = anycompatiblearray, INITCOND = '{}');
COMMENT ON AGGREGATE hotel.names(text) IS 'A list of names';

CREATE FUNCTION hotel.sounds_like(text, text) RETURNS boolean LANGUAGE sql IMMUTABLE
AS $$ SELECT public.soundex($1) = public.soundex($2) $$;
CREATE OPERATOR hotel.~~~ (LEFTARG = text, RIGHTARG = text, FUNCTION = hotel.sounds_like);
CREATE VIEW hotel.smiths AS
SELECT hotel.names(name ORDER BY name) AS names FROM hotel.person WHERE name OPERATOR(hotel.~~~) 'Smith';

CREATE PROCEDURE hotel.raise_salaries() LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    FOR one IN SELECT id FROM hotel.employee LOOP
        UPDATE hotel.employee SET salary = salary + 1 WHERE id = one.id;
        COMMIT;
    END LOOP;
END $$;

INSERT INTO hotel.room VALUES (1, 'east.ground'), (2, 'west.first');
INSERT INTO hotel.booking (booked, room) VALUES ('2026-03-01', 1), ('2027-03-01', 2);
INSERT INTO hotel.stay SELECT id, booked, room, daterange(booked, booked + 3) FROM hotel.booking;
INSERT INTO hotel.person (name) VALUES ('Smith'), ('Jones');
INSERT INTO hotel.employee (name, salary) VALUES ('Smyth', 100);

GRANT USAGE ON SCHEMA hotel TO trip_clerk WITH GRANT OPTION;
GRANT ALL ON hotel.room TO trip_clerk;
REVOKE TRUNCATE ON hotel.room FROM trip_clerk;
GRANT ALL ON hotel.stay TO trip_clerk WITH GRANT OPTION;
SET ROLE trip_clerk;
GRANT SELECT ON hotel.stay TO trip_guest;
RESET ROLE;
