import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.*;

/** The Java client of the module {@code client_programs}, which describes its use. */
public class Plain {
    static final int KEYS = 100;
    static final int INTERVAL_MS = 10;
    static final int BURST = Integer.parseInt(System.getenv().getOrDefault("BURST", "1"));
    static volatile boolean isStopping;

    public static void main(String[] args) throws Exception {
        int split = args.length - 3;
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", args[split + 1]));
        for (String setting : Arrays.copyOf(args, split)) {
            settings.put(setting.split("=")[0], setting.split("=")[1]);
        }
        Thread main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isStopping = true;
            try {
                main.join();
            } catch (InterruptedException error) {
                throw new IllegalStateException(error);
            }
        }));
        if (args[split].equals("produce")) produce(settings, args[split + 2]);
        else consume(settings, args[split + 2]);
    }

    static void produce(Map<String, Object> settings, String topic) throws InterruptedException {
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(settings, text, text)) {
            for (long number = 0; !isStopping; number++) {
                int periodMs = BURST * INTERVAL_MS;
                if (number % BURST == 0) {
                    Thread.sleep(periodMs - System.currentTimeMillis() % periodMs);
                }
                String value = "" + number;
                print("sent " + value, "");
                var record = new ProducerRecord<>(topic, "" + number % KEYS, value);
                producer.send(record, (at, error) -> {
                    if (error == null) print("acked " + value, "");
                    else print("failed " + value, " " + error);
                });
            }
        }
    }

    static void consume(Map<String, Object> settings, String topic) throws InterruptedException {
        settings.putAll(Map.of("group.id", topic, "auto.offset.reset", "earliest"));
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.subscribe(List.of(topic));
            while (!isStopping) {
                try {
                    for (var it : consumer.poll(Duration.ofSeconds(1))) {
                        print("read " + it.value() + " " + it.partition() + " " + it.offset(), "");
                    }
                } catch (KafkaException error) {
                    print("error", " " + error);
                    Thread.sleep(1_000);
                }
            }
        }
    }

    static void print(String start, String end) {
        System.out.print(start + " " + System.currentTimeMillis() + end + "\n");
    }
}
