import static java.util.stream.Collectors.joining;

import java.io.IOException;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.AlterShareGroupOffsetsRequestData.*;
import org.apache.kafka.common.message.DeleteShareGroupOffsetsRequestData.*;
import org.apache.kafka.common.message.DescribeShareGroupOffsetsRequestData.*;

/**
 * {@link GroupScript} for the membership and the offsets of share groups.
 *
 * <p>An assignment is printed as its size, because assignors may choose different partitions. An
 * offset is {@code TOPIC-PARTITION:START_OFFSET:LAG}.
 */
public class ShareScript extends GroupScript {
    ShareScript(String line) {
        super(line);
    }

    public static void main(String[] arguments) throws Exception {
        parser = ShareScript::new;
        GroupScript.main(arguments);
    }

    @Override
    String send() throws Exception {
        return switch (verb) {
            case "consumer-join" -> new GroupScript("join " + group + " " + name).send();
            case "consumer-describe" -> new GroupScript("describe " + group).send();
            case "topic" -> {
                int count = Integer.parseInt(options.get("partitions"));
                if (count == 0) admin.deleteTopics(List.of(group)).all().get();
                else if (options.containsKey("grow")) {
                    admin.createPartitions(Map.of(group, NewPartitions.increaseTo(count)))
                        .all().get();
                } else {
                    admin.createTopics(List.of(new NewTopic(group, count, (short) 1))).all().get();
                }
                yield "NONE";
            }
            case "offsets" -> offsets();
            case "alter" -> alter();
            case "drop" -> errors(call(new DeleteShareGroupOffsetsRequestData().setGroupId(group)
                .setTopics(list("topics").stream()
                    .map(it -> new DeleteShareGroupOffsetsRequestTopic().setTopicName(it))
                    .toList())));
            default -> super.send();
        };
    }

    @Override
    String heartbeat() throws IOException {
        if (verb.equals("join")) options.putIfAbsent("topics", TOPIC);
        var request = new ShareGroupHeartbeatRequestData().setGroupId(group).setMemberId(member)
            .setMemberEpoch(epoch).setRackId(options.get("rack"));
        if (options.containsKey("topics")) request.setSubscribedTopicNames(list("topics"));
        ShareGroupHeartbeatResponseData response = call(request);
        if (response.errorCode() != 0) return errors(response);
        Object assignment = response.assignment();
        return response.memberEpoch() + (assignment == null ? "" : " " + size(assignment));
    }

    @Override
    String describe() throws IOException {
        ShareGroupDescribeResponseData response =
            call(new ShareGroupDescribeRequestData().setGroupIds(List.of(group)));
        var it = response.groups().get(0);
        if (it.errorCode() != 0) return errors(response);
        String members = it.members().stream().map(one -> "; %s %d %s %s".formatted(
            one.memberId(), one.memberEpoch(), one.rackId(), size(one.assignment())))
            .sorted().collect(joining());
        return "%s %d/%d %s%s".formatted(
            it.groupState(), it.groupEpoch(), it.assignmentEpoch(), it.assignorName(), members);
    }

    String offsets() throws IOException {
        var requested = new DescribeShareGroupOffsetsRequestGroup().setGroupId(group)
            .setTopics(!options.containsKey("topics") ? null : list("topics").stream().map(it ->
                new DescribeShareGroupOffsetsRequestTopic().setTopicName(it).setPartitions(owns()))
                .toList());
        DescribeShareGroupOffsetsResponseData response =
            call(new DescribeShareGroupOffsetsRequestData().setGroups(List.of(requested)));
        if (!errors(response).matches("(NONE ?)*")) return errors(response);
        return response.groups().get(0).topics().stream()
            .flatMap(topic -> topic.partitions().stream().map(it -> "%s-%d:%d:%d".formatted(
                topic.topicName(), it.partitionIndex(), it.startOffset(), it.lag())))
            .sorted().collect(joining(" ", "[", "]"));
    }

    String alter() throws IOException {
        var request = new AlterShareGroupOffsetsRequestData().setGroupId(group);
        var partitions = owns().stream().map(it -> new AlterShareGroupOffsetsRequestPartition()
            .setPartitionIndex(it).setStartOffset(Long.parseLong(options.get("to"))));
        request.topics().add(new AlterShareGroupOffsetsRequestTopic()
            .setTopicName(options.getOrDefault("topics", TOPIC))
            .setPartitions(partitions.toList()));
        return errors(call(request));
    }

    static String size(Object assignment) {
        String partitions = partitions(assignment);
        return "#" + (partitions.equals("[]") ? 0 : partitions.split(",").length);
    }
}
