import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

/**
 * Transactional applications. Uses only what the Java clients 3.9 and 4.4 have in common.
 *
 * <p>Arguments: a broker's address, a scenario, a name for its topic, group and transactional id,
 * and the scenario's own argument.
 */
public class Transactions {
    static String address;
    static String name;
    static Admin admin;

    public static void main(String[] arguments) throws Exception {
        address = arguments[0];
        name = arguments[2];
        admin = Admin.create(Map.of("bootstrap.servers", address));
        admin.createTopics(List.of(new NewTopic(name, Optional.empty(), Optional.empty())))
            .all().get();
        switch (arguments[1]) {
            case "commit-abort-commit" -> commitAbortCommit();
            case "fence" -> fence();
            case "leave-open" -> leaveOpen();
            case "span-restarts" -> spanRestarts(Path.of(arguments[3]));
            case "upgrade" -> upgrade();
            case "delete-topic" -> deleteTopic();
            default -> throw new IllegalArgumentException(arguments[1]);
        }
        // Closing the producers would abort their open transactions.
        System.exit(0);
    }

    static void commitAbortCommit() throws Exception {
        Producer<String, String> producer = producer(name);
        begin(producer, "c1", "c2", "c3").commitTransaction();
        begin(producer, "a1", "a2", "a3");
        printEndOffsets();
        producer.abortTransaction();
        begin(producer, "c4", "c5").commitTransaction();
        printRecords(name);
        printEndOffsets();
    }

    static void fence() throws Exception {
        Producer<String, String> zombie = begin(producer(name), "z1");
        Producer<String, String> successor = producer(name);
        try {
            Future<RecordMetadata> sent = zombie.send(new ProducerRecord<>(name, "z2"));
            zombie.flush();
            sent.get();
        } catch (ExecutionException error) {
            System.out.println("zombie: " + error.getCause().getClass().getSimpleName());
        }
        begin(successor, "y1").commitTransaction();
        printRecords(name);
    }

    static void leaveOpen() {
        begin(producer(name + "-0"), "open");
        begin(producer(name + "-1"), "open");
        begin(producer(name + "-2"), "committed").commitTransaction();
    }

    /** Twice: opens three transactions, commits a fourth, and awaits a file in {@code signals}. */
    static void spanRestarts(Path signals) throws Exception {
        Producer<String, String> committer = producer("commits");
        Producer<String, String> aborter = producer("aborts");
        Producer<String, String> zombie = producer("fenced");
        for (int round = 0; round < 2; round++) {
            sendOffset(begin(committer, "c" + round), 10 + round);
            sendOffset(begin(aborter, "a" + round), 20 + round);
            begin(zombie, "z" + round);
            begin(producer("prepared"), "p" + round).commitTransaction();
            awaitCompletion("prepared");
            System.out.println("open " + round);
            while (!Files.exists(signals.resolve("restarted-" + round))) Thread.sleep(10);
            awaitCompletion("prepared");
            printEndOffsets();
            committer.send(new ProducerRecord<>(name, "d" + round));
            committer.commitTransaction();
            aborter.abortTransaction();
            zombie = producer("fenced");
            printRecords("commits", "aborts");
            var stable = new ListConsumerGroupOffsetsOptions().requireStable(true);
            System.out.println("offset " + admin.listConsumerGroupOffsets(name, stable)
                .partitionsToOffsetAndMetadata().get().get(new TopicPartition(name, 0)).offset());
        }
    }

    /** Raises {@code transaction.version} from 0 to 2 while producers commit and abort. */
    static void upgrade() throws Exception {
        Map<String, Producer<String, String>> producers = new TreeMap<>();
        List<String> expected = new ArrayList<>();
        for (short level = 0; level <= 2; level++) {
            producers.put(name + level, producer(name + level));
            Future<Void> update = CompletableFuture.completedFuture(null);
            for (int round = 0; round < 100; round++) {
                for (String id : producers.keySet()) {
                    String value = id + "-" + level + "-" + round;
                    begin(producers.get(id), value);
                    if (round % 3 != 0) expected.add(value);
                }
                if (round == 4 && level < 2) {
                    var next = new FeatureUpdate((short) (level + 1),
                        FeatureUpdate.UpgradeType.UPGRADE);
                    update = admin.updateFeatures(Map.of("transaction.version", next),
                        new UpdateFeaturesOptions()).all();
                }
                for (Producer<String, String> producer : producers.values()) {
                    if (round % 3 != 0) producer.commitTransaction();
                    else producer.abortTransaction();
                }
            }
            update.get();
        }
        for (String id : producers.keySet()) awaitCompletion(id);
        List<String> found = read("read_committed").stream().map(ConsumerRecord::value).toList();
        System.out.println(found.equals(expected) ? found.size() + " committed" : found);
        System.out.println("newest producer's epoch " + awaitCompletion(name + 2).producerEpoch());
    }

    static void deleteTopic() throws Exception {
        String deleted = name + "-deleted";
        admin.createTopics(List.of(new NewTopic(deleted, 1, (short) 1))).all().get();
        Producer<String, String> producer = begin(producer(name), "c1");
        producer.send(new ProducerRecord<>(deleted, "lost"));
        producer.flush();
        admin.deleteTopics(List.of(deleted)).all().get();
        producer.commitTransaction();
        printRecords(name);
    }

    /** Sends only when flushed, so that batch boundaries are reproducible. */
    static Producer<String, String> producer(String id) {
        Producer<String, String> producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", address, "transactional.id", id, "linger.ms", 60_000,
                "transaction.timeout.ms", 900_000, "max.block.ms", 300_000),
            new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    static Producer<String, String> begin(Producer<String, String> producer, String... values) {
        producer.beginTransaction();
        for (String value : values) producer.send(new ProducerRecord<>(name, value));
        producer.flush();
        return producer;
    }

    static void sendOffset(Producer<String, String> producer, long offset) {
        try (Consumer<String, String> consumer = consumer("read_committed")) {
            producer.sendOffsetsToTransaction(
                Map.of(new TopicPartition(name, 0), new OffsetAndMetadata(offset)),
                consumer.groupMetadata());
        }
    }

    static TransactionDescription awaitCompletion(String id) throws Exception {
        while (true) {
            var found = admin.describeTransactions(List.of(id)).description(id).get();
            if (found.state().toString().startsWith("Complete")) return found;
            Thread.sleep(5);
        }
    }

    static void printEndOffsets() {
        System.out.println("high watermark " + endOffset("read_uncommitted")
            + ", last stable offset " + endOffset("read_committed"));
    }

    /** Prints the topic at both isolation levels, once these ids' markers are written. */
    static void printRecords(String... ids) throws Exception {
        for (String id : ids) awaitCompletion(id);
        for (String isolation : List.of("read_uncommitted", "read_committed")) {
            StringJoiner line = new StringJoiner(" ").add(isolation + ":");
            read(isolation).forEach(record -> line.add(record.value() + "@" + record.offset()));
            System.out.println(line);
        }
    }

    static long endOffset(String isolation) {
        TopicPartition partition = new TopicPartition(name, 0);
        try (Consumer<String, String> consumer = consumer(isolation)) {
            return consumer.endOffsets(List.of(partition)).get(partition);
        }
    }

    static List<ConsumerRecord<String, String>> read(String isolation) {
        TopicPartition partition = new TopicPartition(name, 0);
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        long end = endOffset(isolation);
        try (Consumer<String, String> consumer = consumer(isolation)) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            while (consumer.position(partition) < end) {
                consumer.poll(Duration.ofMillis(100)).forEach(records::add);
            }
        }
        return records;
    }

    static Consumer<String, String> consumer(String isolation) {
        return new KafkaConsumer<>(
            Map.of("bootstrap.servers", address, "isolation.level", isolation, "group.id", name,
                "enable.auto.commit", false, "fetch.max.wait.ms", 10),
            new StringDeserializer(), new StringDeserializer());
    }
}
