import java.util.*;
import java.util.stream.IntStream;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.sink.*;
import org.apache.kafka.connect.source.*;

/** Connectors for Kafka Connect: a source that counts, and a sink that prints. */
public class Numbers {
    static List<Map<String, String>> numbered(int tasks) {
        return IntStream.range(0, tasks).mapToObj(index -> Map.of("index", "" + index)).toList();
    }

    public static class Source extends SourceConnector {
        public String version() { return "1"; }
        public ConfigDef config() { return new ConfigDef(); }
        public void start(Map<String, String> settings) {}
        public void stop() {}
        public Class<? extends Task> taskClass() { return Counter.class; }
        public List<Map<String, String>> taskConfigs(int tasks) { return numbered(tasks); }
    }

    /** Writes 1, 2, 3 and so on to its own partition of {@code numbers}. */
    public static class Counter extends SourceTask {
        Map<String, String> source;
        long last;

        public String version() { return "1"; }
        public void stop() {}

        public void start(Map<String, String> settings) {
            source = Map.of("index", settings.get("index"));
            Map<String, Object> offset = context.offsetStorageReader().offset(source);
            last = offset == null ? 0 : (Long) offset.get("last");
        }

        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(100);
            last++;
            return List.of(new SourceRecord(source, Map.of("last", last), "numbers",
                Integer.valueOf(source.get("index")), Schema.STRING_SCHEMA, "" + last));
        }
    }

    public static class Sink extends SinkConnector {
        public String version() { return "1"; }
        public ConfigDef config() { return new ConfigDef(); }
        public void start(Map<String, String> settings) {}
        public void stop() {}
        public Class<? extends Task> taskClass() { return Printer.class; }
        public List<Map<String, String>> taskConfigs(int tasks) { return numbered(tasks); }
    }

    public static class Printer extends SinkTask {
        public String version() { return "1"; }
        public void start(Map<String, String> settings) {}
        public void stop() {}

        public void put(Collection<SinkRecord> records) {
            for (SinkRecord record : records) {
                System.out.println("sink " + record.kafkaPartition() + ":" + record.value());
            }
        }
    }
}
