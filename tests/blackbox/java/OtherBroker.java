import java.util.List;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.ApiKeys;

/**
 * Asks a broker to alter and to describe another one, which no client of Kafka does, and a topic
 * with it. Prints what becomes of each.
 *
 * <p>Arguments: the address of the broker, the number of the other one, the name of a topic.
 */
public class OtherBroker {
    static final byte TOPIC = 2;
    static final byte BROKER = 4;

    public static void main(String[] arguments) throws Exception {
        EveryVersion broker = new EveryVersion(arguments[0]);
        IncrementalAlterConfigsRequestData change = new IncrementalAlterConfigsRequestData();
        change.resources().add(altered(BROKER, arguments[1], "log.cleaner.threads", "2"));
        change.resources().add(altered(TOPIC, arguments[2], "retention.ms", "3600000"));
        IncrementalAlterConfigsResponseData changed = (IncrementalAlterConfigsResponseData)
            broker.ask(ApiKeys.INCREMENTAL_ALTER_CONFIGS, (short) 1, change);
        changed.responses().forEach(response ->
            print(response.resourceName(), response.errorCode(), response.errorMessage()));

        AlterConfigsRequestData replacement = new AlterConfigsRequestData();
        replacement.resources().add(new AlterConfigsRequestData.AlterConfigsResource()
            .setResourceType(BROKER).setResourceName(arguments[1]));
        AlterConfigsResponseData replaced = (AlterConfigsResponseData)
            broker.ask(ApiKeys.ALTER_CONFIGS, (short) 2, replacement);
        replaced.responses().forEach(response ->
            print(response.resourceName(), response.errorCode(), response.errorMessage()));

        DescribeConfigsRequestData question = new DescribeConfigsRequestData().setResources(
            List.of(new DescribeConfigsRequestData.DescribeConfigsResource()
                .setResourceType(BROKER).setResourceName(arguments[1])));
        DescribeConfigsResponseData described = (DescribeConfigsResponseData)
            broker.ask(ApiKeys.DESCRIBE_CONFIGS, (short) 4, question);
        described.results().forEach(response ->
            print(response.resourceName(), response.errorCode(), response.errorMessage()));
    }

    static IncrementalAlterConfigsRequestData.AlterConfigsResource altered(
            byte type, String name, String key, String value) {
        IncrementalAlterConfigsRequestData.AlterConfigsResource resource =
            new IncrementalAlterConfigsRequestData.AlterConfigsResource()
                .setResourceType(type).setResourceName(name);
        resource.configs().add(new IncrementalAlterConfigsRequestData.AlterableConfig()
            .setName(key).setValue(value));
        return resource;
    }

    /** Prints the node ids in the message instead of its wording. */
    static void print(String name, short code, String message) {
        List<String> ids = java.util.Arrays.stream(String.valueOf(message).split("\\D+"))
            .filter(id -> !id.isEmpty()).sorted().toList();
        System.out.println(name + " " + code + " " + ids);
    }
}
