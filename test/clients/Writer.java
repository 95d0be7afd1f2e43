import java.sql.DriverManager;
import java.sql.SQLException;

/** Writer URL SQL: runs SQL every 10 ms through JDBC and prints each result. It reconnects after any error. */
class Writer {
  public static void main(String[] args) throws InterruptedException {
    for (; ; Thread.sleep(50)) {
      try (var connection = DriverManager.getConnection(args[0], null, System.getenv("PGPASSWORD"));
          var statement = connection.createStatement()) {
        for (; ; Thread.sleep(10)) {
          var rows = statement.executeQuery(args[1]);
          rows.next();
          System.out.println(rows.getString(1));
        }
      } catch (SQLException error) {
        System.err.println(error.getMessage());
      }
    }
  }
}
