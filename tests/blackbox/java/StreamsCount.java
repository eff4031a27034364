import java.io.File;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.state.Stores;

/**
 * A Kafka Streams word count with {@code exactly_once_v2}, and a checker of its output.
 *
 * <p>Arguments: the brokers' addresses, then {@code check SIGNAL_DIRECTORY} for the checker, or
 * the group protocol and {@code STATE_DIRECTORY} for the application.
 */
public class StreamsCount {
    static final int PARTITIONS = 3;
    static final int WORDS = 17;
    /** How far the input may run ahead of the committed output. */
    static final int BACKLOG_MAX = 200;

    public static void main(String[] arguments) throws Exception {
        if (arguments[1].equals("check")) check(arguments[0], new File(arguments[2]));
        else count(arguments[0], arguments[1], arguments[2]);
    }

    static void count(String addresses, String protocol, String stateDirectory) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("words", Consumed.with(Serdes.String(), Serdes.String()))
            .groupBy((key, word) -> word, Grouped.with(Serdes.String(), Serdes.String()))
            .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("store"))
                .withCachingDisabled())
            .toStream().to("counts", Produced.with(Serdes.String(), Serdes.Long()));
        Map<String, String> settings = new HashMap<>(Map.of(
            "bootstrap.servers", addresses, "application.id", "count", "state.dir", stateDirectory,
            "processing.guarantee", "exactly_once_v2", "group.protocol", protocol));
        // In a classic group, a static member replaces a killed one without a session timeout.
        if (protocol.equals("classic")) settings.put("group.instance.id", "only");
        else settings.put("num.stream.threads", "2");
        KafkaStreams streams = new KafkaStreams(builder.build(), new StreamsConfig(settings));
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            System.out.println("fatal: " + error);
            return StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.start();
    }

    /**
     * Writes words until the file {@code stop} exists. Each word's committed counts must be 1, 2, 3
     * and so on, up to the number of times it was written. The file {@code report} requests a line
     * of output once words written after it have been counted.
     */
    static void check(String addresses, File signals) throws Exception {
        File stop = new File(signals, "stop");
        Map<String, Object> settings = Map.of("bootstrap.servers", addresses,
            "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        Admin.create(settings).createTopics(List.of(new NewTopic("words", PARTITIONS, (short) 3),
            new NewTopic("counts", PARTITIONS, (short) 3))).all().get();
        System.out.println("created");
        var producer =
            new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var consumer =
            new KafkaConsumer<>(settings, new StringDeserializer(), new LongDeserializer());
        List<TopicPartition> partitions = new ArrayList<>();
        for (int index = 0; index < PARTITIONS; index++) {
            partitions.add(new TopicPartition("counts", index));
        }
        consumer.assign(partitions);
        Map<String, Long> written = new TreeMap<>();
        Map<String, Long> counted = new TreeMap<>();
        long sent = 0;
        long received = 0;
        long reportAt = -1;
        while (!stop.exists() || received < sent) {
            if (new File(signals, "report").delete()) reportAt = sent + 2 * BACKLOG_MAX;
            for (int burst = 0; burst < 10 && sent - received < BACKLOG_MAX; burst++) {
                if (stop.exists()) break;
                String word = "word-" + sent % WORDS;
                producer.send(new ProducerRecord<>("words", "key-" + sent++, word));
                written.merge(word, 1L, Long::sum);
            }
            for (ConsumerRecord<String, Long> record : consumer.poll(Duration.ofMillis(20))) {
                long expected = counted.merge(record.key(), 1L, Long::sum);
                if (record.value() != expected || expected > written.get(record.key())) {
                    throw new AssertionError("expected " + expected + ": " + record);
                }
                if (++received == reportAt) System.out.println("counted " + received + " words");
            }
        }
        System.out.println(counted.equals(written) ? "exact" : counted + " != " + written);
        System.exit(0);
    }
}
