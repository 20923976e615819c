// JDBC as an application on another host uses it. Everything is said by the variables of libpq.

import java.sql.DriverManager;

public class VerifyFull {
    public static void main(String[] arguments) throws Exception {
        var url = "jdbc:postgresql://%s:%s/%s?sslmode=verify-full&sslrootcert=%s"
                .formatted(System.getenv("PGHOST"), System.getenv("PGPORT"), System.getenv("PGDATABASE"), System.getenv("PGSSLROOTCERT"));
        try (var connection = DriverManager.getConnection(url, System.getenv("PGUSER"), System.getenv("PGPASSWORD"))) {
            var row = connection.createStatement().executeQuery("SELECT current_user, count(*) FROM visit");
            row.next();
            System.out.println(row.getString(1) + " " + row.getLong(2));
        }
    }
}
