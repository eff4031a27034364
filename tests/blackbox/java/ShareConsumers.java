import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Share consumers that accept, release and reject records, and once let their locks expire. Others
 * take over when one of three brokers has stopped. Fails if a record is delivered after its
 * acknowledgement was confirmed. Argument: the bootstrap servers.
 */
public final class ShareConsumers {
    private static final int HALF = 1500;
    private static final int PARTITIONS = 3;

    /** The highest delivery count that a consumer has seen for each record. */
    private static final Map<Integer, Integer> DELIVERIES = new ConcurrentHashMap<>();
    /** After a confirmed accept or reject: the highest count that may still appear. */
    private static final Map<Integer, Integer> CONFIRMED = new ConcurrentHashMap<>();
    /** Records whose accept or reject failed. The broker may have stored it all the same. */
    private static final Set<Integer> UNCERTAIN = ConcurrentHashMap.newKeySet();
    private static final AtomicBoolean HAS_STALLED = new AtomicBoolean();

    private ShareConsumers() {}

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Map<String, Object> common = Map.of("bootstrap.servers", arguments[0]);
        try (Admin admin = Admin.create(common)) {
            var earliest = new ConfigEntry("share.auto.offset.reset", "earliest");
            var change = new AlterConfigOp(earliest, AlterConfigOp.OpType.SET);
            var group = new ConfigResource(ConfigResource.Type.GROUP, "g");
            admin.incrementalAlterConfigs(Map.of(group, List.of(change))).all().get();
            admin.createTopics(List.of(new NewTopic("t", PARTITIONS, (short) 3))).all().get();
            run(common, 0);
            CONFIRMED.replaceAll((number, count) -> 0);
            System.out.println("half is done");
            await("a broker stops", () -> admin.describeCluster().nodes().get().size() == 2);
            run(common, HALF);
        }
        System.out.println("every record is done");
    }

    /** Produces records from number `first` on, and has two consumers per partition finish them. */
    private static void run(Map<String, Object> common, int first) throws InterruptedException {
        AtomicBoolean isDone = new AtomicBoolean();
        List<Thread> threads = new ArrayList<>();
        for (int index = 0; index < 2 * PARTITIONS; index++) {
            String mode = index % 2 == 0 ? "batch_optimized" : "record_limit";
            threads.add(new Thread(() -> consume(common, mode, isDone)));
        }
        threads.forEach(Thread::start);
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(common, text, text)) {
            for (int number = first; number < first + HALF; number++) {
                int partition = number % PARTITIONS;
                producer.send(new ProducerRecord<>("t", partition, "" + number, "v".repeat(200)));
            }
        }
        await("every record is finished", () -> IntStream.range(first, first + HALF)
            .allMatch(number -> CONFIRMED.containsKey(number) || UNCERTAIN.contains(number)));
        require(CONFIRMED.size() > first + HALF / 2, "too few confirmations");
        isDone.set(true);
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private static void consume(Map<String, Object> common, String mode, AtomicBoolean isDone) {
        Map<String, Object> settings = new HashMap<>(common);
        settings.putAll(Map.of("group.id", "g", "max.poll.records", 50, "fetch.max.wait.ms", 100,
            "share.acknowledgement.mode", "explicit", "share.acquire.mode", mode));
        var text = new StringDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of("t"));
            while (!isDone.get()) {
                List<ConsumerRecord<String, String>> finished = new ArrayList<>();
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    AcknowledgeType type = process(record);
                    consumer.acknowledge(record, type);
                    if (type != AcknowledgeType.RELEASE) {
                        finished.add(record);
                    }
                }
                commit(consumer, finished);
            }
        }
    }

    private static AcknowledgeType process(ConsumerRecord<String, String> record) {
        int number = Integer.parseInt(record.key());
        int count = record.deliveryCount().orElseThrow();
        require(count <= CONFIRMED.getOrDefault(number, count), number + " was delivered again");
        DELIVERIES.merge(number, count, Math::max);
        if (!HAS_STALLED.getAndSet(true)) {
            await("the lock expires", () -> DELIVERIES.get(number) > count);
        }
        if (number % 7 == 0 && count == 1) {
            return AcknowledgeType.RELEASE;
        }
        return number % 11 == 0 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }

    private static void commit(
            KafkaShareConsumer<String, String> consumer,
            List<ConsumerRecord<String, String>> finished) {
        Set<Integer> succeeded = new HashSet<>();
        consumer.commitSync().forEach((partition, error) -> {
            if (error.isEmpty()) {
                succeeded.add(partition.partition());
            }
        });
        for (var record : finished) {
            int number = Integer.parseInt(record.key());
            if (succeeded.contains(record.partition())) {
                // A consumer that is slower than its lock may still hold an earlier delivery.
                CONFIRMED.putIfAbsent(number, DELIVERIES.get(number));
            } else {
                UNCERTAIN.add(number);
            }
        }
    }

    private static void await(String what, Callable<Boolean> condition) {
        long deadline = System.nanoTime() + Duration.ofSeconds(90).toNanos();
        try {
            while (!condition.call()) {
                require(System.nanoTime() < deadline, "timed out until " + what);
                Thread.sleep(10);
            }
        } catch (Exception error) {
            throw new IllegalStateException(what, error);
        }
    }

    private static void require(boolean condition, String message) {
        if (!condition) {
            throw new AssertionError(message);
        }
    }
}
