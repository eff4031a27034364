import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * Numbered records between aborted ones, for topics with tiered storage.
 *
 * <p>{@code ADDRESS TOPIC write FROM TO} commits these numbers to every partition, in records of
 * 1,000 bytes. Another producer aborts transactions that span more than two segments of 1 MiB.
 *
 * <p>{@code ADDRESS TOPIC read} reads all committed records from offset 0. The numbers must ascend
 * in each partition. It prints how often they occur, and how many other records there are.
 */
public class Interleaved {
    static final int COMMITTED_RECORDS = 250;
    static final int ABORTED_SPAN = 2_500;

    public static void main(String[] arguments) {
        String address = arguments[0];
        String topic = arguments[1];
        if (arguments[2].equals("read")) read(address, topic);
        else write(address, topic, Integer.parseInt(arguments[3]), Integer.parseInt(arguments[4]));
    }

    static void write(String address, String topic, int from, int to) {
        try (var commits = producer(address, "commits"); var aborts = producer(address, "aborts")) {
            for (int next = from; next < to; ) {
                aborts.beginTransaction();
                for (int abortAt = Math.min(to, next + ABORTED_SPAN); next < abortAt; ) {
                    send(aborts, topic, "aborted");
                    aborts.flush();
                    commits.beginTransaction();
                    for (int end = Math.min(to, next + COMMITTED_RECORDS); next < end; next++) {
                        send(commits, topic, (next + " ".repeat(1_000)).substring(0, 1_000));
                    }
                    commits.commitTransaction();
                }
                aborts.abortTransaction();
            }
        }
    }

    static Producer<String, String> producer(String address, String id) {
        var settings = Settings.of(address, "transactional.id", id, "retry.backoff.ms", 10,
            "max.block.ms", 240_000, "transaction.timeout.ms", 240_000);
        var strings = new StringSerializer();
        var producer = new KafkaProducer<>(settings, strings, strings);
        producer.initTransactions();
        return producer;
    }

    static void send(Producer<String, String> producer, String topic, String value) {
        for (var partition : producer.partitionsFor(topic)) {
            producer.send(new ProducerRecord<>(topic, partition.partition(), null, value));
        }
    }

    static void read(String address, String topic) {
        Map<Integer, Integer> last = new HashMap<>();
        int[] occurrences = new int[0];
        long others = 0;
        try (var consumer = consumer(address, "read_committed");
                var all = consumer(address, "read_uncommitted")) {
            var partitions = all.partitionsFor(topic).stream()
                .map(it -> new TopicPartition(topic, it.partition())).toList();
            var ends = all.endOffsets(partitions);
            consumer.assign(partitions);
            partitions.forEach(it -> consumer.seek(it, 0));
            while (partitions.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    if (!Character.isDigit(record.value().charAt(0))) {
                        others++;
                        continue;
                    }
                    int number = Integer.parseInt(record.value().trim());
                    Integer previous = last.put(record.partition(), number);
                    if (previous != null && previous >= number) {
                        throw new AssertionError(record + " follows " + previous);
                    }
                    if (number >= occurrences.length) {
                        occurrences = Arrays.copyOf(occurrences, 2 * number + 1);
                    }
                    occurrences[number]++;
                }
            }
        }
        int end = Collections.max(last.values()) + 1;
        var counts = Arrays.stream(occurrences, 0, end).distinct().boxed().toList();
        System.out.println("0.." + end + " " + counts + " times, " + others + " others");
    }

    static Consumer<String, String> consumer(String address, String isolation) {
        var settings = Settings.of(address, "isolation.level", isolation,
            "auto.offset.reset", "none", "fetch.max.wait.ms", 100);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }
}
