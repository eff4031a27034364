import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.stream.Collectors;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.resource.*;

/** What an operator does during a migration, for {@link MixedLoad}. */
class MixedAdmin {
    static final String PROBE = "app-probe-";

    final Admin admin;
    final Map<String, Object> app;
    final boolean isSecured;
    int probes;

    MixedAdmin(Map<String, Object> config, Map<String, Object> app) {
        admin = connect(config);
        this.app = app;
        isSecured = config.containsKey("security.protocol");
    }

    static Admin connect(Map<String, Object> config) {
        return Admin.create(
            MixedLoad.with(config, "request.timeout.ms", 5000, "default.api.timeout.ms", 15_000));
    }

    /** Creates the topics, and what the application needs to use them. */
    void prepare(List<String> kinds) throws Exception {
        MixedLoad.await(() -> admin.describeCluster().nodes().get().size() == 3 ? null : "brokers");
        create(admin, MixedClients.SOURCE, MixedClients.PARTITIONS);
        create(admin, MixedClients.COPY, MixedClients.PARTITIONS);
        if (kinds.contains("share")) {
            set(ConfigResource.Type.GROUP, "app-share", "share.auto.offset.reset", "earliest");
        }
        if (!isSecured) return;
        var entry =
            new AccessControlEntry("User:app", "*", AclOperation.ALL, AclPermissionType.ALLOW);
        for (var type : List.of(ResourceType.TOPIC, ResourceType.GROUP,
                ResourceType.TRANSACTIONAL_ID)) {
            var pattern = new ResourcePattern(type, "app-", PatternType.PREFIXED);
            var acls = List.of(new AclBinding(pattern, entry));
            complete(() -> admin.createAcls(acls).all().get(), null);
        }
        // A broker that knows a later topic has the ACLs too.
        create(admin, "app-ready", 1);
        MixedLoad.await(() -> {
            for (Node node : admin.describeCluster().nodes().get()) {
                var logs = admin.describeLogDirs(List.of(node.id())).allDescriptions().get();
                if (!logs.toString().contains("app-ready-0")) return "the ACLs on " + node;
            }
            return null;
        });
    }

    /** Waits until exactly these brokers serve, all replicas are in sync and all nodes fetch. */
    void awaitInSync(List<Integer> brokers, List<Integer> nodes) throws Exception {
        long since = System.currentTimeMillis();
        MixedLoad.await(() -> {
            var serving = admin.describeCluster().nodes().get();
            var found = serving.stream().map(Node::id).sorted().toList();
            if (!found.equals(brokers)) return "brokers " + found;
            for (var partition : partitions().entrySet()) {
                var info = partition.getValue();
                if (info.isr().size() < info.replicas().size()) return "in sync: " + partition;
            }
            QuorumInfo quorum = quorum();
            Set<Integer> behind = new TreeSet<>(nodes);
            for (var replicas : List.of(quorum.voters(), quorum.observers())) {
                for (var replica : replicas) {
                    if (replica.lastCaughtUpTimestamp().orElse(0) >= since) {
                        behind.remove(replica.replicaId());
                    }
                }
            }
            return behind.isEmpty() ? null : behind + " behind in " + quorum;
        });
    }

    void electPreferredLeaders() throws Exception {
        MixedLoad.await(() -> {
            Set<TopicPartition> others = new HashSet<>();
            partitions().forEach((partition, info) -> {
                if (!info.replicas().get(0).equals(info.leader())) others.add(partition);
            });
            if (others.isEmpty()) return null;
            admin.electLeaders(ElectionType.PREFERRED, others).partitions().get();
            return "preferred leaders of " + others;
        });
    }

    /** Forwarded requests with the application's principal, and a new producer id. */
    void probe() throws Exception {
        String topic = PROBE + probes++;
        try (Admin user = connect(app)) {
            create(user, topic, 1);
            set(ConfigResource.Type.TOPIC, topic, "retention.ms", "3600000");
            try (var producer = MixedClients.producer(app)) {
                long offset = producer.send(new ProducerRecord<>(topic, 0L)).get().offset();
                MixedLoad.check(offset == 0, "%s starts at %d", topic, offset);
            }
            complete(() -> user.deleteTopics(List.of(topic)).all().get(),
                UnknownTopicOrPartitionException.class);
            if (!isSecured) return;
            complete(() -> {
                user.createTopics(List.of(new NewTopic("payroll", 1, (short) 3))).all().get();
                MixedLoad.check(false, "a topic was created without permission");
            }, TopicAuthorizationException.class);
        }
    }

    /** One line per partition: its name and its replicas. */
    String assignments() throws Exception {
        Set<String> lines = new TreeSet<>();
        complete(() -> partitions().forEach((partition, info) -> lines.add(partition + " "
            + info.replicas().stream().map(it -> it.idString()).collect(Collectors.joining(",")))),
            null);
        return String.join("\n", lines);
    }

    /** Takes the words of {@link #assignments}, and waits for the reassignment to complete. */
    void reassign(List<String> words) throws Exception {
        Map<TopicPartition, Optional<NewPartitionReassignment>> targets = new HashMap<>();
        for (int i = 0; i < words.size(); i += 2) {
            String name = words.get(i);
            int dash = name.lastIndexOf('-');
            int index = Integer.parseInt(name.substring(dash + 1));
            targets.put(new TopicPartition(name.substring(0, dash), index),
                Optional.of(new NewPartitionReassignment(MixedLoad.ids(words.get(i + 1)))));
        }
        complete(() -> admin.alterPartitionReassignments(targets).all().get(), null);
        MixedLoad.await(() -> {
            var partitions = partitions();
            for (var target : targets.entrySet()) {
                var replicas = partitions.get(target.getKey()).replicas().stream().map(Node::id);
                if (!replicas.toList().equals(target.getValue().get().targetReplicas())) {
                    return "the reassignment of " + target.getKey();
                }
            }
            return null;
        });
    }

    void unregister(int broker) throws Exception {
        complete(() -> admin.unregisterBroker(broker).all().get(),
            BrokerIdNotRegisteredException.class);
    }

    String quorumLeader() throws Exception {
        int[] leader = {-1};
        complete(() -> leader[0] = quorum().leaderId(), null);
        return String.valueOf(leader[0]);
    }

    void removeVoter(int id) throws Exception {
        MixedLoad.await(() -> {
            var voter = quorum().voters().stream().filter(it -> it.replicaId() == id).findAny();
            if (voter.isEmpty()) return null;
            admin.removeRaftVoter(id, voter.get().replicaDirectoryId()).all().get();
            return "the removal of voter " + id;
        });
    }

    /** Adds the observer with this id that fetched last. */
    void addVoter(int id, int port) throws Exception {
        MixedLoad.await(() -> {
            QuorumInfo quorum = quorum();
            if (quorum.voters().stream().anyMatch(it -> it.replicaId() == id)) return null;
            var observer = quorum.observers().stream().filter(it -> it.replicaId() == id)
                .max(Comparator.comparing(it -> it.lastFetchTimestamp().orElse(0)));
            if (observer.isEmpty()) return "observer " + id + " in " + quorum;
            var endpoints = Set.of(new RaftVoterEndpoint("CONTROLLER", "127.0.0.1", port));
            admin.addRaftVoter(id, observer.get().replicaDirectoryId(), endpoints).all().get();
            return "the addition of voter " + id;
        });
    }

    QuorumInfo quorum() throws Exception {
        return admin.describeMetadataQuorum().quorumInfo().get();
    }

    Map<TopicPartition, TopicPartitionInfo> partitions() throws Exception {
        var names = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        var lasting = names.stream().filter(name -> !name.startsWith(PROBE)).toList();
        Map<TopicPartition, TopicPartitionInfo> all = new HashMap<>();
        admin.describeTopics(lasting).allTopicNames().get().forEach((name, topic) ->
            topic.partitions().forEach(
                it -> all.put(new TopicPartition(name, it.partition()), it)));
        return all;
    }

    void set(ConfigResource.Type type, String name, String key, String value) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
        Map<ConfigResource, Collection<AlterConfigOp>> changes =
            Map.of(new ConfigResource(type, name), List.of(change));
        complete(() -> admin.incrementalAlterConfigs(changes).all().get(), null);
    }

    static void create(Admin admin, String topic, int partitions) throws Exception {
        var topics = List.of(new NewTopic(topic, partitions, (short) 3));
        complete(() -> admin.createTopics(topics).all().get(), TopicExistsException.class);
    }

    /** Repeats a request until it succeeds or fails with {@code done}. */
    static void complete(MixedLoad.Task request, Class<?> done) throws Exception {
        MixedLoad.await(() -> {
            try {
                request.run();
            } catch (ExecutionException error) {
                if (error.getCause().getClass() != done) throw error;
            }
            return null;
        });
    }
}
