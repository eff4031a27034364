import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/**
 * An application that checks every record, for {@link MixedLoad}.
 *
 * <p>An idempotent producer writes 0, 1, 2, ... to each partition of SOURCE. A transactional
 * processor copies them to COPY with its offsets, and aborts every fifth transaction. Two members
 * of each group read SOURCE and commit what they have read.
 */
class MixedClients {
    static final String SOURCE = "app-source";
    static final String COPY = "app-copy";
    static final int PARTITIONS = 6;
    static final Duration POLL = Duration.ofMillis(200);

    /** How far one client has got in each partition, and its longest pause in any of them. */
    static class Progress {
        final long[] next = new long[PARTITIONS];
        final long[] advancedAt = new long[PARTITIONS];
        long pauseNanos;

        synchronized void advance(int partition, long to) {
            if (to <= next[partition]) return;
            long now = System.nanoTime();
            if (next[partition] > 0) pauseNanos = Math.max(pauseNanos, now - advancedAt[partition]);
            next[partition] = to;
            advancedAt[partition] = now;
        }

        synchronized long get(int partition) {
            return next[partition];
        }

        synchronized long takePauseMillis() {
            long millis = pauseNanos / 1_000_000;
            pauseNanos = 0;
            return millis;
        }
    }

    final Map<String, Object> config;
    final List<String> kinds;
    final Map<String, Progress> progress = new LinkedHashMap<>();
    final List<Thread> readers = new ArrayList<>();
    final AtomicInteger transactions = new AtomicInteger();
    final AtomicInteger processorRestarts = new AtomicInteger();
    final AtomicLong sent = new AtomicLong();
    Thread writer;
    volatile boolean isWriting = true;
    volatile boolean isReading = true;

    MixedClients(Map<String, Object> config, List<String> kinds) {
        this.config = MixedLoad.with(config, "request.timeout.ms", 10_000);
        this.kinds = kinds;
    }

    void start() {
        Progress acknowledged = track("producer");
        writer = MixedLoad.spawn("producer", () -> produce(acknowledged));
        Progress copied = track("transactions");
        readers.add(MixedLoad.spawn("processor", () -> process(copied)));
        for (String kind : kinds) {
            Progress committed = track(kind);
            Progress read = new Progress();
            BitSet[] delivered = new BitSet[PARTITIONS];
            Arrays.setAll(delivered, partition -> new BitSet());
            for (int member = 0; member < 2; member++) {
                readers.add(MixedLoad.spawn(kind, kind.equals("share")
                    ? () -> share(delivered, committed) : () -> consume(kind, read, committed)));
            }
        }
    }

    Progress track(String name) {
        return progress.computeIfAbsent(name, key -> new Progress());
    }

    /** Waits until every client has handled a newer record in every partition. */
    void awaitProgress() throws Exception {
        awaitAll(sent.get() + 2);
    }

    void awaitAll(long goal) throws Exception {
        MixedLoad.await(() -> {
            for (var client : progress.entrySet()) {
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    long at = client.getValue().get(partition);
                    if (at >= goal) continue;
                    return "%s at %d of %d in %d".formatted(client.getKey(), at, goal, partition);
                }
            }
            return null;
        });
    }

    /** Each client's longest pause since the last call. */
    String takePauses() {
        StringJoiner pauses = new StringJoiner(", ");
        progress.forEach((name, it) -> pauses.add(name + " " + it.takePauseMillis() + " ms"));
        return pauses.toString();
    }

    String finish(Admin admin) throws Exception {
        isWriting = false;
        writer.join();
        long count = sent.get();
        awaitAll(count);
        isReading = false;
        for (Thread reader : readers) reader.join();
        for (String name : progress.keySet()) {
            if (name.equals("producer") || name.equals("share")) continue;
            MixedLoad.await(() -> {
                var offsets = admin.listConsumerGroupOffsets("app-" + name)
                    .partitionsToOffsetAndMetadata().get();
                var complete = offsets.values().stream().filter(it -> it.offset() == count);
                return complete.count() == PARTITIONS ? null : name + " committed " + offsets;
            });
        }
        verify(SOURCE, count);
        verify(COPY, count);
        return "%d records, each copied once in %d transactions with %d processor restarts"
            .formatted(count * PARTITIONS, transactions.get(), processorRestarts.get());
    }

    void produce(Progress acknowledged) throws Exception {
        try (var producer = producer(config, "compression.type", "lz4")) {
            while (isWriting) {
                long value = sent.get();
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    var record = new ProducerRecord<>(SOURCE, partition, value, value);
                    producer.send(record, (at, error) -> {
                        if (error != null) MixedLoad.fail(error);
                        MixedLoad.check(at.offset() == value, "%d was stored at %s", value, at);
                        acknowledged.advance(at.partition(), value + 1);
                    });
                }
                sent.incrementAndGet();
                Thread.sleep(50);
            }
        }
    }

    /** Restarts from the committed offsets after an error, as an exactly-once application does. */
    void process(Progress copied) throws Exception {
        while (isReading) {
            var producer = producer(config, "transactional.id", "app-processor");
            var consumer = member("transactions", "classic");
            try {
                producer.initTransactions();
                consumer.subscribe(List.of(SOURCE));
                while (isReading) copy(consumer, producer, copied);
            } catch (KafkaException error) {
                error.printStackTrace();
                MixedLoad.check(isCausedByOutage(error), "the processor failed: %s, %s",
                    error, error.getCause());
                processorRestarts.incrementAndGet();
            } finally {
                producer.close(Duration.ZERO);
                consumer.close();
            }
        }
    }

    /** A timeout, or the loss of the group membership or transaction that one causes. */
    static boolean isCausedByOutage(Throwable error) {
        return error != null && (error instanceof RetriableException
            || error instanceof CommitFailedException
            || error instanceof ProducerFencedException
            || error instanceof InvalidProducerEpochException
            || error instanceof TransactionAbortableException
            || isCausedByOutage(error.getCause()));
    }

    void copy(Consumer<Long, Long> consumer, Producer<Long, Long> producer, Progress copied)
            throws Exception {
        ConsumerRecords<Long, Long> records = consumer.poll(POLL);
        if (records.isEmpty()) return;
        if (transactions.incrementAndGet() % 5 == 0) {
            producer.beginTransaction();
            records.forEach(it -> send(producer, it.partition(), -1));
            producer.flush();
            producer.abortTransaction();
        }
        producer.beginTransaction();
        records.forEach(it -> send(producer, it.partition(), it.value()));
        producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
        producer.commitTransaction();
        records.nextOffsets().forEach((at, next) -> copied.advance(at.partition(), next.offset()));
        Thread.sleep(50);
    }

    static void send(Producer<Long, Long> producer, int partition, long value) {
        producer.send(new ProducerRecord<>(COPY, partition, value, value));
    }

    /** A member resumes neither before an acknowledged commit nor after an unread record. */
    void consume(String protocol, Progress read, Progress committed) throws Exception {
        long[] lowest = new long[PARTITIONS];
        boolean[] isNew = new boolean[PARTITIONS];
        try (var consumer = member(protocol, protocol)) {
            consumer.subscribe(List.of(SOURCE), new ConsumerRebalanceListener() {
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    for (TopicPartition assigned : partitions) {
                        lowest[assigned.partition()] = committed.get(assigned.partition());
                        isNew[assigned.partition()] = true;
                    }
                }
            });
            Map<TopicPartition, OffsetAndMetadata> pending = new HashMap<>();
            while (isReading) {
                ConsumerRecords<Long, Long> records = consumer.poll(POLL);
                for (var record : records) {
                    int partition = record.partition();
                    long value = record.value();
                    long highest = isNew[partition] ? read.get(partition) : lowest[partition];
                    MixedLoad.check(lowest[partition] <= value && value <= highest,
                        "read %s instead of %d to %d", record, lowest[partition], highest);
                    lowest[partition] = value + 1;
                    isNew[partition] = false;
                    read.advance(partition, value + 1);
                }
                pending.putAll(records.nextOffsets());
                pending.keySet().removeIf(
                    it -> isNew[it.partition()] || !consumer.assignment().contains(it));
                if (pending.isEmpty()) continue;
                try {
                    consumer.commitSync(pending);
                    pending.forEach((at, next) -> committed.advance(at.partition(), next.offset()));
                    pending.clear();
                } catch (CommitFailedException | RebalanceInProgressException
                        | RetriableException error) {
                    System.err.println(protocol + " commit: " + error);
                }
                Thread.sleep(100);
            }
        }
    }

    /** Every record is delivered at least once. */
    void share(BitSet[] delivered, Progress complete) throws Exception {
        var settings = MixedLoad.with(config, "group.id", "app-share");
        var longs = new LongDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, longs, longs)) {
            consumer.subscribe(List.of(SOURCE));
            while (isReading) {
                for (var record : consumer.poll(POLL)) {
                    MixedLoad.check(record.value() == record.offset(), "read %s", record);
                    BitSet offsets = delivered[record.partition()];
                    synchronized (offsets) {
                        offsets.set((int) record.offset());
                        complete.advance(record.partition(), offsets.nextClearBit(0));
                    }
                }
                Thread.sleep(50);
            }
        }
    }

    /** The committed records of each partition are exactly 0 to {@code count} - 1. */
    void verify(String topic, long count) throws Exception {
        List<TopicPartition> partitions = new ArrayList<>();
        for (int i = 0; i < PARTITIONS; i++) partitions.add(new TopicPartition(topic, i));
        long[] next = new long[PARTITIONS];
        try (var consumer = consumer("max.poll.records", 1_000_000); var all =
                consumer("isolation.level", "read_uncommitted")) {
            // Reaching the high watermark also shows that no transaction is left open.
            var ends = all.endOffsets(partitions);
            consumer.assign(partitions);
            MixedLoad.await(() -> {
                for (var record : consumer.poll(POLL)) {
                    long expected = next[record.partition()]++;
                    MixedLoad.check(record.value() == expected, "%s, not %d", record, expected);
                }
                return partitions.stream().allMatch(it -> consumer.position(it) >= ends.get(it))
                    ? null : "reading up to " + ends;
            });
        }
        MixedLoad.check(Arrays.stream(next).allMatch(it -> it == count),
            "%s has %s records instead of %d", topic, Arrays.toString(next), count);
    }

    static Producer<Long, Long> producer(Map<String, Object> config, Object... more) {
        var settings = MixedLoad.with(config, "acks", "all", "enable.idempotence", true,
            "delivery.timeout.ms", 240_000, "max.block.ms", 240_000);
        return new KafkaProducer<>(
            MixedLoad.with(settings, more), new LongSerializer(), new LongSerializer());
    }

    Consumer<Long, Long> member(String group, String protocol) {
        return protocol.equals("classic")
            ? consumer("group.id", "app-" + group, "heartbeat.interval.ms", 500)
            : consumer("group.id", "app-" + group, "group.protocol", protocol);
    }

    Consumer<Long, Long> consumer(Object... more) {
        var settings = MixedLoad.with(config, "isolation.level", "read_committed",
            "enable.auto.commit", false, "auto.offset.reset", "earliest");
        return new KafkaConsumer<>(
            MixedLoad.with(settings, more), new LongDeserializer(), new LongDeserializer());
    }
}
