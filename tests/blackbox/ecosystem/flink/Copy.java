import java.io.IOException;
import java.nio.file.*;
import java.util.*;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.*;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.*;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies a topic exactly once, and resumes from its latest checkpoint.
 * Arguments: BROKERS INPUT OUTPUT CHECKPOINT_DIRECTORY. Its group has the name of the input.
 */
public class Copy {
    private static final int KEYS = 100;

    public static void main(String[] args) throws Exception {
        Path checkpoints = Files.createDirectories(Path.of(args[3]));
        Configuration settings = Configuration.fromMap(Map.of(
            "execution.checkpointing.interval", "2s",
            "execution.checkpointing.dir", checkpoints.toUri().toString(),
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
            "jobmanager.bind-host", "127.0.0.1",
            "taskmanager.bind-host", "127.0.0.1",
            "rest.bind-address", "127.0.0.1"));
        latestCheckpoint(checkpoints).ifPresent(
            path -> settings.setString("execution.state-recovery.path", path.toUri().toString()));

        KafkaSource<String> source = KafkaSource.<String>builder()
            .setBootstrapServers(args[0])
            .setTopics(args[1])
            .setGroupId(args[1])
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        SerializationSchema<String> key = value -> ("" + Long.parseLong(value) % KEYS).getBytes();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(args[0])
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic(args[2])
                .setKeySerializationSchema(key)
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(args[2])
            // The sink's default of one hour exceeds the default `transaction.max.timeout.ms`.
            .setProperty("transaction.timeout.ms", "900000")
            .build();

        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input").sinkTo(sink);
        environment.execute();
    }

    private static Optional<Path> latestCheckpoint(Path directory) throws IOException {
        try (var files = Files.walk(directory)) {
            return files.filter(file -> file.endsWith("_metadata"))
                .max(Comparator.comparingLong(file -> file.toFile().lastModified()));
        }
    }
}
