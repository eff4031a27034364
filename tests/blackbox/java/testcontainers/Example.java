import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Surrounds the example of docs/containers.md, which the campaign inserts. */
public class Example {
    static final String TOPIC = "orders";

    public static void main(String[] arguments) throws Exception {
        // The page's code block.
    }

    static void runTests(String servers) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", servers))) {
            admin.createTopics(List.of(new NewTopic(TOPIC, 1, (short) 1))).all().get();
            produce(servers);
            for (String protocol : List.of("classic", "consumer")) {
                List<String> values = consume(servers, protocol);
                var offsets = admin.listConsumerGroupOffsets(protocol);
                var offset = offsets.partitionsToOffsetAndMetadata().get()
                    .get(new TopicPartition(TOPIC, 0)).offset();
                System.out.println(protocol + " read " + values + " and committed " + offset);
            }
        }
    }

    static void produce(String servers) throws Exception {
        var text = new StringSerializer();
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", servers));
        try (var plain = new KafkaProducer<>(settings, text, text)) {
            plain.send(new ProducerRecord<>(TOPIC, "plain")).get();
        }
        settings.put("transactional.id", "writer");
        try (var transactional = new KafkaProducer<>(settings, text, text)) {
            transactional.initTransactions();
            transactional.beginTransaction();
            transactional.send(new ProducerRecord<>(TOPIC, "aborted")).get();
            transactional.abortTransaction();
            transactional.beginTransaction();
            transactional.send(new ProducerRecord<>(TOPIC, "committed")).get();
            transactional.commitTransaction();
        }
    }

    /** Reads up to the last marker, in a group that is named after its protocol. */
    static List<String> consume(String servers, String protocol) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers,
            "group.id", protocol, "group.protocol", protocol, "enable.auto.commit", false,
            "auto.offset.reset", "earliest", "isolation.level", "read_committed");
        var text = new StringDeserializer();
        var values = new ArrayList<String>();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of(TOPIC));
            while (consumer.assignment().stream().noneMatch(it -> consumer.position(it) >= 5)) {
                consumer.poll(Duration.ofMillis(100)).forEach(it -> values.add(it.value()));
            }
            consumer.commitSync();
        }
        return values;
    }
}
