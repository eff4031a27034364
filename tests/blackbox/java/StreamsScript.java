import static java.util.stream.Collectors.joining;

import java.io.IOException;
import java.util.*;
import java.util.regex.*;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.*;
import org.apache.kafka.common.requests.StreamsGroupHeartbeatResponse.Status;

/**
 * {@link GroupScript} for streams groups.
 *
 * <p>In {@code topology}, {@code /} separates subtopologies, which are numbered from 0. Each lists
 * source topics, {@code ~PATTERN}, {@code >SINK}, {@code <REPARTITION_SOURCE}, {@code +CHANGELOG},
 * and {@code &} to copartition its inputs. An internal topic may be followed by {@code :PARTITIONS}
 * and {@code :REPLICAS}. A task is {@code SUBTOPOLOGY_PARTITION}; {@code s} precedes a standby.
 */
public class StreamsScript extends GroupScript {
    StreamsScript(String line) {
        super(line);
    }

    public static void main(String[] arguments) throws Exception {
        parser = StreamsScript::new;
        GroupScript.main(arguments);
    }

    @Override
    String send() throws Exception {
        return switch (verb) {
            case "consumer-join" -> new GroupScript("join " + group + " " + name).send();
            case "create" -> {
                int partitions = Integer.parseInt(options.get("partitions"));
                admin.createTopics(List.of(new NewTopic(group, partitions, (short) 1))).all().get();
                yield "NONE";
            }
            case "topic" -> {
                var topic = admin.describeTopics(List.of(group)).allTopicNames().get().get(group);
                var resource = new ConfigResource(ConfigResource.Type.TOPIC, group);
                Config config = describe(resource);
                yield topic.partitions().size() + " " + config.get("cleanup.policy").value();
            }
            case "config" -> {
                var changes = options.entrySet().stream().map(it -> new AlterConfigOp(
                    new ConfigEntry(it.getKey(), it.getValue()), AlterConfigOp.OpType.SET));
                var resource = new ConfigResource(ConfigResource.Type.GROUP, group);
                admin.incrementalAlterConfigs(Map.of(resource, changes.toList())).all().get();
                while (true) {
                    Config config = describe(resource);
                    if (options.entrySet().stream().allMatch(
                        it -> it.getValue().equals(config.get(it.getKey()).value()))) break;
                }
                // Another shard may have described it. The group's shard takes the new metadata
                // at the latest in the turn that handles this request.
                describe();
                yield "NONE";
            }
            case "feature" -> {
                var update = new FeatureUpdate(Short.parseShort(options.get("level")),
                    FeatureUpdate.UpgradeType.valueOf(options.get("type")));
                admin.updateFeatures(Map.of("streams.version", update)).all().get();
                yield "NONE";
            }
            default -> super.send();
        };
    }

    @Override
    String heartbeat() throws IOException {
        if (verb.equals("join")) {
            Map.of("topology", TOPIC, "owns", "", "timeout", "" + TIMEOUT_MS, "process", name)
                .forEach(options::putIfAbsent);
        }
        var request = new StreamsGroupHeartbeatRequestData().setGroupId(group).setMemberId(member)
            .setMemberEpoch(epoch).setInstanceId(options.get("instance"))
            .setRackId(options.get("rack")).setProcessId(options.get("process"))
            .setRebalanceTimeoutMs(number("timeout", -1)).setEndpointInformationEpoch(-1)
            .setShutdownApplication(options.containsKey("shutdown"));
        if (options.containsKey("topology")) request.setTopology(topology());
        if (options.containsKey("owns")) {
            request.setActiveTasks(owned("")).setStandbyTasks(owned("s"));
            if (!options.containsKey("partial")) request.setWarmupTasks(List.of());
        }
        if (options.containsKey("port")) {
            request.setUserEndpoint(new Endpoint().setHost("host").setPort(number("port", 0)));
        }
        if (options.containsKey("tag")) {
            request.setClientTags(List.of(new KeyValue().setKey(options.get("tag")).setValue("v")));
        }
        if (options.containsKey("offsets")) {
            request.setTaskOffsets(list("offsets").stream().map(it -> new TaskOffset()
                .setSubtopologyId("0").setPartition(Integer.parseInt(it)).setOffset(7)).toList());
        }
        StreamsGroupHeartbeatResponseData it = call(request);
        if (it.errorCode() != 0) return errors(it);
        if (options.containsKey("settings")) {
            return it.heartbeatIntervalMs() + " " + it.taskOffsetIntervalMs() + " "
                + it.acceptableRecoveryLag() + " " + it.topologyDescriptionRequired();
        }
        if (options.containsKey("endpoints")) {
            return it.partitionsByUserEndpoint().stream().map(one -> one.userEndpoint().port() + " "
                + tasks(one.activePartitions(), one.standbyPartitions())).sorted().toList() + "";
        }
        String tasks =
            it.activeTasks() == null ? "" : " " + tasks(it.activeTasks(), it.standbyTasks());
        String statuses = it.status().stream()
            .filter(one -> one.statusDetail().contains(options.getOrDefault("detail", "")))
            .map(one -> " " + Status.values()[one.statusCode()]).collect(joining());
        return it.memberEpoch() + tasks + statuses;
    }

    @Override
    String describe() throws IOException {
        StreamsGroupDescribeResponseData response = call(new StreamsGroupDescribeRequestData()
            .setGroupIds(List.of(group))
            .setIncludeTopologyDescription(options.containsKey("full")));
        var it = response.groups().get(0);
        if (it.errorCode() != 0) return errors(response);
        if (options.containsKey("full")) {
            var topics = it.topology().subtopologies().stream().flatMap(one -> Stream.concat(
                one.repartitionSourceTopics().stream(), one.stateChangelogTopics().stream()));
            var members = it.members().stream()
                .map(one -> one.processId() + ":" + one.taskOffsets().size());
            return it.assignorName() + " " + it.topologyDescriptionStatus() + " "
                + topics.map(one -> one.name() + ":" + one.partitions()).toList() + " "
                + members.sorted().toList();
        }
        String members = it.members().stream().map(one -> "; %d %s to %s".formatted(
            one.memberEpoch(),
            tasks(one.assignment().activeTasks(), one.assignment().standbyTasks()),
            tasks(one.targetAssignment().activeTasks(), one.targetAssignment().standbyTasks())))
            .sorted().collect(joining());
        return "%s %d/%d%s".formatted(
            it.groupState(), it.groupEpoch(), it.assignmentEpoch(), members);
    }

    static Config describe(ConfigResource resource) throws Exception {
        return admin.describeConfigs(List.of(resource)).all().get().get(resource);
    }

    Topology topology() {
        var topology = new Topology().setEpoch(number("topology-epoch", 0));
        for (String entries : options.get("topology").split("/")) {
            var it = new Subtopology().setSubtopologyId("" + topology.subtopologies().size());
            topology.subtopologies().add(it);
            for (String entry : entries.split(",")) {
                String rest = entry.substring(1);
                switch (entry.charAt(0)) {
                    case '~' -> it.sourceTopicRegex().add(rest);
                    case '>' -> it.repartitionSinkTopics().add(rest);
                    case '<' -> it.repartitionSourceTopics().add(internal(rest, "delete"));
                    case '+' -> it.stateChangelogTopics().add(internal(rest, "compact"));
                    case '&' -> it.copartitionGroups().add(new CopartitionGroup()
                        .setSourceTopics(indexes(it.sourceTopics()))
                        .setRepartitionSourceTopics(indexes(it.repartitionSourceTopics())));
                    default -> it.sourceTopics().add(entry);
                }
            }
        }
        return topology;
    }

    static TopicInfo internal(String entry, String policy) {
        String[] parts = (entry + ":0:0").split(":");
        return new TopicInfo().setName(parts[0]).setPartitions(Integer.parseInt(parts[1]))
            .setReplicationFactor(Short.parseShort(parts[2]))
            .setTopicConfigs(List.of(new KeyValue().setKey("cleanup.policy").setValue(policy)));
    }

    static List<Short> indexes(List<?> items) {
        return Stream.iterate((short) 0, it -> (short) (it + 1)).limit(items.size()).toList();
    }

    int number(String key, int otherwise) {
        return Integer.parseInt(options.getOrDefault(key, "" + otherwise));
    }

    List<TaskIds> owned(String prefix) {
        Map<String, List<Integer>> partitions = new TreeMap<>();
        for (String task : list("owns")) {
            Matcher parts = Pattern.compile(prefix + "(\\d+)_(\\d+)").matcher(task);
            if (!parts.matches()) continue;
            partitions.computeIfAbsent(parts.group(1), id -> new ArrayList<>())
                .add(Integer.valueOf(parts.group(2)));
        }
        return partitions.entrySet().stream()
            .map(it -> new TaskIds().setSubtopologyId(it.getKey()).setPartitions(it.getValue()))
            .toList();
    }

    /** Formats lists of tasks or of topic partitions. */
    static String tasks(Object active, Object standby) {
        return Stream.concat(names("", active), names("s", standby))
            .collect(joining(",", "[", "]"));
    }

    static Stream<String> names(String prefix, Object list) {
        return Pattern.compile("='(.*?)', partitions=\\[(.*?)]").matcher(list.toString()).results()
            .flatMap(it -> Arrays.stream(it.group(2).split(", ")).filter(one -> !one.isEmpty())
                .map(partition -> prefix + it.group(1) + "_" + partition)).sorted();
    }
}
