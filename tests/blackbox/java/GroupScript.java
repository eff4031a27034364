import static java.util.stream.Collectors.joining;

import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.regex.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Assignment;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Subscription;
import org.apache.kafka.clients.consumer.internals.ConsumerProtocol;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.utils.Utils;

/**
 * Runs a script of raw group requests from standard input against the broker in the argument.
 *
 * <p>A line is {@code VERB GROUP MEMBER EPOCH KEY=VALUE... => RESPONSE}, where {@code _} is the
 * empty string. It is printed with the actual response. A line that starts with {@code await} is
 * repeated until the response is the expected one. Partitions belong to the topic {@code t}.
 */
public class GroupScript {
    static final String TOPIC = "t";
    static final int TIMEOUT_MS = 300_000;
    /** Below the test's own timeout, so that a wrong response is printed. */
    static final int AWAIT_MS = 60_000;
    static Admin admin;
    static Socket socket;
    static Uuid topicId;
    static java.util.function.Function<String, GroupScript> parser = GroupScript::new;
    /** The member ids that the coordinator has generated. */
    static final Map<String, String> IDS = new HashMap<>();

    final Map<String, String> options = new HashMap<>();
    final String verb, group, name, member;
    final int epoch;

    GroupScript(String line) {
        List<String> words = new ArrayList<>();
        for (String word : line.split(" +")) {
            String[] pair = word.split("=", 2);
            if (pair.length == 2) options.put(pair[0], pair[1]);
            else if (!word.equals("await")) words.add(word.equals("_") ? "" : word);
        }
        verb = words.get(0);
        group = words.size() > 1 ? words.get(1) : "";
        name = words.size() > 2 ? words.get(2) : "";
        member = IDS.getOrDefault(name, name);
        epoch = words.size() > 3 ? Integer.parseInt(words.get(3)) : 0;
    }

    public static void main(String[] arguments) throws Exception {
        admin = Admin.create(Map.of("bootstrap.servers", arguments[0]));
        String[] address = arguments[0].split(":");
        socket = new Socket(address[0], Integer.parseInt(address[1]));
        socket.setSoTimeout(TIMEOUT_MS);
        socket.setTcpNoDelay(true);
        topicId = admin.listTopics().names().get().contains(TOPIC)
            ? admin.describeTopics(List.of(TOPIC)).allTopicNames().get().get(TOPIC).topicId()
            : admin.createTopics(List.of(new NewTopic(TOPIC, 4, (short) 1))).topicId(TOPIC).get();
        // The client retries until the only coordinator has loaded.
        admin.listConsumerGroupOffsets("any").all().get();
        for (String line : new String(System.in.readAllBytes()).split("\n")) {
            String[] parts = line.split(" => ");
            System.out.println(parts.length == 1 ? line : parts[0] + " => " + run(parts));
        }
        socket.close();
        admin.close();
    }

    static String run(String[] line) throws Exception {
        boolean awaits = line[0].trim().startsWith("await");
        long deadline = System.currentTimeMillis() + (awaits ? AWAIT_MS : 0);
        while (true) {
            String response = parser.apply(line[0].trim()).send();
            if (response.equals(line[1]) || System.currentTimeMillis() >= deadline) return response;
            Thread.sleep(20);
        }
    }

    String send() throws Exception {
        String instance = options.get("instance");
        return switch (verb) {
            case "join", "beat" -> heartbeat();
            case "describe" -> describe();
            case "commit" -> commit();
            case "classic-join" -> classicJoin();
            case "classic-sync" -> classicSync();
            case "classic-beat" -> errors(call(new HeartbeatRequestData().setGroupId(group)
                .setMemberId(member).setGenerationId(epoch).setGroupInstanceId(instance)));
            case "classic-leave" -> errors(call(new LeaveGroupRequestData().setGroupId(group)
                .setMembers(List.of(new LeaveGroupRequestData.MemberIdentity()
                    .setMemberId(member).setGroupInstanceId(instance)))));
            case "classic-describe" ->
                errors(call(new DescribeGroupsRequestData().setGroups(List.of(group))));
            case "fetch" -> errors(call(new OffsetFetchRequestData().setGroups(List.of(
                new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId(group)
                    .setMemberId(member.isEmpty() ? null : member).setMemberEpoch(epoch)))));
            case "delete" ->
                errors(call(new DeleteGroupsRequestData().setGroupsNames(List.of(group))));
            case "delete-offsets" -> {
                var request = new OffsetDeleteRequestData().setGroupId(group);
                var partition = new OffsetDeleteRequestData.OffsetDeleteRequestPartition();
                request.topics().add(new OffsetDeleteRequestData.OffsetDeleteRequestTopic()
                    .setName(TOPIC).setPartitions(List.of(partition)));
                yield errors(call(request));
            }
            case "list" -> {
                ListGroupsResponseData listed = call(new ListGroupsRequestData()
                    .setTypesFilter(list("types")).setStatesFilter(list("states")));
                yield listed.groups().stream().filter(it -> it.groupId().equals(group))
                    .map(it -> it.groupType() + " " + it.groupState()).findAny().orElse("absent");
            }
            case "allow-only" -> {
                var type = ResourceType.fromString(options.get("type"));
                var entry = new AccessControlEntry("User:*", "*",
                    AclOperation.fromString(options.get("operation")), AclPermissionType.ALLOW);
                var resource = new ResourcePattern(type, group, PatternType.LITERAL);
                admin.createAcls(List.of(new AclBinding(resource, entry))).all().get();
                yield "NONE";
            }
            case "feature" -> {
                var update = new FeatureUpdate(Short.parseShort(options.get("level")),
                    FeatureUpdate.UpgradeType.valueOf(options.get("type")));
                admin.updateFeatures(Map.of("group.version", update)).all().get();
                yield "NONE";
            }
            default -> throw new IllegalArgumentException(verb);
        };
    }

    String heartbeat() throws IOException {
        if (verb.equals("join")) {
            Map.of("topics", TOPIC, "owns", "", "timeout", "" + TIMEOUT_MS)
                .forEach(options::putIfAbsent);
        }
        var request = new ConsumerGroupHeartbeatRequestData().setGroupId(group).setMemberId(member)
            .setMemberEpoch(epoch).setInstanceId(options.get("instance"))
            .setRackId(options.get("rack")).setServerAssignor(options.get("assignor"))
            .setRebalanceTimeoutMs(Integer.parseInt(options.getOrDefault("timeout", "-1")))
            .setSubscribedTopicRegex(options.get("regex"));
        if (options.containsKey("topics")) request.setSubscribedTopicNames(list("topics"));
        if (options.containsKey("owns")) {
            var owned = new ConsumerGroupHeartbeatRequestData.TopicPartitions()
                .setTopicId(topicId).setPartitions(owns());
            request.setTopicPartitions(owns().isEmpty() ? List.of() : List.of(owned));
        }
        ConsumerGroupHeartbeatResponseData response = call(request);
        if (response.errorCode() != 0) return errors(response);
        Object assignment = response.assignment();
        return response.memberEpoch() + (assignment == null ? "" : " " + partitions(assignment));
    }

    String describe() throws IOException {
        ConsumerGroupDescribeResponseData response =
            call(new ConsumerGroupDescribeRequestData().setGroupIds(List.of(group)));
        var it = response.groups().get(0);
        if (it.errorCode() != 0) return errors(response);
        String members = it.members().stream().map(one -> "; %s%d %s to %s".formatted(
            one.memberType() == 0 ? "classic " : "", one.memberEpoch(),
            partitions(one.assignment()), partitions(one.targetAssignment())))
            .sorted().collect(joining());
        return "%s %d/%d %s%s".formatted(
            it.groupState(), it.groupEpoch(), it.assignmentEpoch(), it.assignorName(), members);
    }

    String commit() throws IOException {
        var partitions = owns().stream().map(index ->
            new OffsetCommitRequestData.OffsetCommitRequestPartition().setPartitionIndex(index));
        var topic = new OffsetCommitRequestData.OffsetCommitRequestTopic().setName(TOPIC)
            .setTopicId(topicId).setPartitions(partitions.toList());
        return errors(call(new OffsetCommitRequestData().setGroupId(group).setMemberId(member)
            .setGenerationIdOrMemberEpoch(epoch).setTopics(List.of(topic))));
    }

    String classicJoin() throws IOException {
        var request = new JoinGroupRequestData().setGroupId(group)
            .setMemberId(IDS.getOrDefault(name, "")).setGroupInstanceId(options.get("instance"))
            .setSessionTimeoutMs(TIMEOUT_MS).setRebalanceTimeoutMs(TIMEOUT_MS)
            .setProtocolType(options.getOrDefault("type", "consumer"));
        var subscription = new Subscription(List.of(TOPIC), null, topicPartitions());
        byte[] metadata = Utils.toArray(ConsumerProtocol.serializeSubscription(subscription));
        request.protocols().add(new JoinGroupRequestData.JoinGroupRequestProtocol()
            .setName(options.getOrDefault("protocol", "range"))
            .setMetadata(options.containsKey("raw") ? options.get("raw").getBytes() : metadata));
        JoinGroupResponseData response = call(request);
        if (!response.memberId().isEmpty()) IDS.put(name, response.memberId());
        if (response.errorCode() != 0) return errors(response);
        return response.generationId() + (response.leader().isEmpty() ? "" : " with leader");
    }

    String classicSync() throws IOException {
        var data = ByteBuffer.wrap(options.getOrDefault("data", "").getBytes());
        var bytes = ConsumerProtocol.serializeAssignment(new Assignment(topicPartitions(), data));
        SyncGroupResponseData response = call(new SyncGroupRequestData().setGroupId(group)
            .setMemberId(member).setGenerationId(epoch).setProtocolType("consumer")
            .setProtocolName(options.getOrDefault("protocol", "range"))
            .setAssignments(List.of(new SyncGroupRequestData.SyncGroupRequestAssignment()
                .setMemberId(member).setAssignment(Utils.toArray(bytes)))));
        if (response.errorCode() != 0) return errors(response);
        ByteBuffer assignment = ByteBuffer.wrap(response.assignment());
        return partitions(ConsumerProtocol.deserializeConsumerProtocolAssignment(assignment));
    }

    List<String> list(String key) {
        String value = options.getOrDefault(key, "");
        return value.isEmpty() ? List.of() : List.of(value.split(","));
    }

    List<Integer> owns() {
        return list("owns").stream().map(Integer::valueOf).toList();
    }

    List<TopicPartition> topicPartitions() {
        return owns().stream().map(index -> new TopicPartition(TOPIC, index)).toList();
    }

    static String partitions(Object message) {
        return Pattern.compile("partitions=\\[([\\d, ]+)]").matcher(message.toString()).results()
            .flatMap(it -> Arrays.stream(it.group(1).split(", "))).sorted()
            .collect(joining(",", "[", "]"));
    }

    static String errors(ApiMessage message) {
        return Pattern.compile("errorCode=(-?\\d+)").matcher(message.toString()).results()
            .map(it -> Errors.forCode(Short.parseShort(it.group(1))).name()).collect(joining(" "));
    }

    @SuppressWarnings("unchecked")
    <T extends ApiMessage> T call(ApiMessage request) throws IOException {
        ApiKeys key = ApiKeys.forId(request.apiKey());
        short version = Short.parseShort(options.getOrDefault("v", "" + key.latestVersion()));
        RequestHeader header = new RequestHeader(key, version, "client", 1);
        byte[] bytes = Utils.toArray(
            RequestUtils.serialize(header.data(), header.headerVersion(), request, version));
        socket.getOutputStream().write(
            ByteBuffer.allocate(4 + bytes.length).putInt(bytes.length).put(bytes).array());
        DataInputStream in = new DataInputStream(socket.getInputStream());
        ByteBuffer buffer = ByteBuffer.wrap(in.readNBytes(in.readInt()));
        return (T) AbstractResponse.parseResponse(buffer, header).data();
    }
}
