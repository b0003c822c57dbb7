// Runs SQL statements in a Flink inside this process, and prints the rows of the last one: FlinkJob STATEMENTS
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.api.TableResult;

public class FlinkJob {
    public static void main(String[] arguments) {
        Configuration settings = new Configuration();
        for (String address : new String[] {"rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"}) {
            settings.setString(address, "127.0.0.1");
        }
        settings.setString("parallelism.default", "1");
        TableEnvironment tables = TableEnvironment.create(settings);
        TableResult result = null;
        for (String statement : arguments[0].split(";")) {
            if (!statement.isBlank()) {
                result = tables.executeSql(statement);
            }
        }
        result.collect().forEachRemaining(row -> System.out.println("row " + row.getField("symbol") + " " + row.getField("width")));
    }
}
