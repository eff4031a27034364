import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

/**
 * Back-to-back transactions of one record, read by a read_committed consumer.
 *
 * <p>Arguments: ADDRESS TOPIC PRODUCERS SECONDS. Runs a round of SECONDS and prints "round", and
 * again for each line of input. Then prints a line per transaction of the last round: the
 * nanoseconds from the call of flush and commitTransaction until the consumer had the record.
 */
public class TransactionLoad {
    private static final Map<Long, Long> COMMIT_TIMES = new ConcurrentHashMap<>();
    private static final AtomicLong NEXT_KEY = new AtomicLong();

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        String address = arguments[0], topic = arguments[1];
        var partitions = IntStream.range(0, Integer.parseInt(arguments[2]))
            .mapToObj(index -> new TopicPartition(topic, index)).toList();
        long nanos = TimeUnit.SECONDS.toNanos(Long.parseLong(arguments[3]));

        var ready = new CountDownLatch(partitions.size());
        partitions.forEach(it -> new Thread(() -> produce(address, it, ready)).start());
        Map<String, Object> config = Map.of("bootstrap.servers", address,
            "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        var consumer =
            new KafkaConsumer<>(config, new LongDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions);
        ready.await();

        List<Long> latencies;
        do {
            latencies = consume(consumer, nanos);
            System.out.println("round");
        } while (System.in.read() >= 0);
        System.out.println(String.join("\n", latencies.stream().map(String::valueOf).toList()));
        Runtime.getRuntime().halt(0);
    }

    private static void produce(String address, TopicPartition to, CountDownLatch ready) {
        Map<String, Object> config =
            Map.of("bootstrap.servers", address, "transactional.id", to.toString());
        var producer = new KafkaProducer<>(config, new LongSerializer(), new ByteArraySerializer());
        producer.initTransactions();
        ready.countDown();
        while (true) {
            long key = NEXT_KEY.getAndIncrement();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(to.topic(), to.partition(), key, new byte[100]));
            COMMIT_TIMES.put(key, System.nanoTime());
            // Otherwise the client's EndTxn can overtake the record (docs/transactions.md).
            producer.flush();
            producer.commitTransaction();
        }
    }

    private static List<Long> consume(KafkaConsumer<Long, byte[]> consumer, long nanos) {
        List<Long> latencies = new ArrayList<>();
        for (long start = System.nanoTime(); System.nanoTime() - start < nanos; ) {
            for (var record : consumer.poll(Duration.ofMillis(10))) {
                Long committed = COMMIT_TIMES.remove(record.key());
                if (committed == null) {
                    throw new IllegalStateException("uncommitted or duplicate: " + record);
                }
                latencies.add(System.nanoTime() - committed);
            }
        }
        return latencies;
    }
}
