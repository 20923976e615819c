"""psycopg as an application on another host uses it. Everything is said by the variables of libpq."""

import psycopg

with psycopg.connect(channel_binding="require") as connection:
    assert connection.pgconn.ssl_in_use
    print(*connection.execute("SELECT current_user, count(*) FROM visit").fetchone())
