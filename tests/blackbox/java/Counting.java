import java.nio.file.*;
import java.util.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends the numbers from 0 on to the partitions of a topic in turn, about 500 per second.
 * Arguments: BROKERS TOPIC IDEMPOTENCE STOP_FILE. Once that file exists, it prints how many records
 * it has sent, how many have failed, and the longest wait in milliseconds.
 */
public class Counting {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", args[0], "enable.idempotence", args[2]);
        AtomicLong failed = new AtomicLong(), longest = new AtomicLong();
        long sent = 0;
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings, text, text)) {
            int partitions = producer.partitionsFor(args[1]).size();
            for (; !Files.exists(Path.of(args[3])); sent++) {
                long start = System.nanoTime();
                int partition = (int) (sent % partitions);
                var record = new ProducerRecord<>(args[1], partition, "", "" + sent);
                producer.send(record, (at, error) -> {
                    if (error != null) failed.incrementAndGet();
                    longest.accumulateAndGet((System.nanoTime() - start) / 1_000_000, Math::max);
                });
                if (sent == 1_000) {
                    producer.flush();
                    longest.set(0);
                    System.out.println("running");
                }
                Thread.sleep(2);
            }
        }
        System.out.println(sent + " " + failed + " " + longest);
    }
}
