import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.regex.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.*;
import org.apache.kafka.common.message.ListOffsetsRequestData.*;
import org.apache.kafka.common.message.OffsetFetchRequestData.*;
import org.apache.kafka.common.message.ProduceRequestData.*;
import org.apache.kafka.common.message.TxnOffsetCommitRequestData.*;
import org.apache.kafka.common.message.WriteTxnMarkersRequestData.*;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.record.internal.*;
import org.apache.kafka.common.requests.*;

/**
 * Sends generated sequences of transactional requests to one broker and prints the outcomes.
 *
 * <p>A step is a verb, an API version and an optional identity: {@code -} for the previous epoch,
 * {@code +} for the next one, {@code ?} for another producer id. An outcome has the error codes,
 * {@code @} and the returned epoch, the coordinator's state and epoch, the number of records and
 * markers appended, and the group's offset. Retriable errors are retried, as a client would.
 *
 * <p>Arguments: the broker's address and its {@code transaction.version}.
 */
public class TransactionSequences {
    static final String TOPIC = "sequences";
    static final List<String> SETUPS = List.of("", "new5 new5", "new5 init5",
        "new5 new5 add3 group3 produce11", "new5 new5 add3 produce11 commit4",
        "new5 new5 add3 produce11 abort4", "new5 new5 produce12 offset5",
        "new5 produce12 offset5 commit5", "new5 produce12 offset5 abort5",
        "new5 produce12 commit5 produce12", "new5 produce12 new5", "brief5 add3 timeout0");
    static final List<String> REQUESTS = List.of("init3", "init5", "add1", "add3", "add5",
        "verify4", "verify5", "group1", "group4", "produce10", "produce11", "produce12", "offset3",
        "offset4", "offset5", "commit1", "commit4", "commit5", "abort4", "abort5");
    static final List<String> IDENTITIES = List.of("", "-", "+", "?");
    static final Pattern STEP = Pattern.compile("([a-z]+)(\\d+)(.?)");
    static final Pattern CODE = Pattern.compile("[eE]rrorCode=(-?\\d+)");
    static final Set<String> RETRIABLE = Set.of("14", "15", "16", "19", "51");

    static Socket socket;
    static Uuid topicId;
    static int runs;

    String id = "run-" + runs++;
    String topic = TOPIC;
    int timeoutMs = 900_000;
    final long firstOffset = endOffset();
    final Map<Short, Integer> sequences = new HashMap<>();
    long producerId = 1_000_000 + runs;
    short epoch = 1;
    String state = "Unknown";

    public static void main(String[] arguments) throws Exception {
        connect(arguments[0]);
        // The cluster's version affects only how the coordinator fences, so one full run suffices.
        boolean isFull = arguments[1].equals("2");
        printMatrix(isFull ? REQUESTS : List.of("init5", "produce11", "abort4"));
        printVersions();
        printInvalidFields();
        printRandomWalks(isFull ? 60 : 10);
        System.exit(0);
    }

    static void connect(String address) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
            topicId = admin.createTopics(List.of(new NewTopic(TOPIC, 1, (short) 1)))
                .topicId(TOPIC).get();
            // These create the internal topics.
            admin.listConsumerGroupOffsets(TOPIC).all().get();
            admin.fenceProducers(List.of(TOPIC)).all().get();
        }
        String[] parts = address.split(":");
        socket = new Socket(parts[0], Integer.parseInt(parts[1]));
        socket.setSoTimeout(120_000);
        socket.setTcpNoDelay(true);
    }

    /** Every request in every state, sent twice, with one column per identity. */
    static void printMatrix(List<String> requests) {
        for (String setup : SETUPS) {
            for (String request : requests) {
                StringJoiner row = new StringJoiner(" | ", "[" + setup + "] " + request + ": ", "");
                for (String identity : IDENTITIES) {
                    // A transaction opened now would race with its own timeout.
                    boolean opens = request.matches("add.|group.|produce12|offset5");
                    if (setup.startsWith("brief") && opens && identity.isEmpty()) {
                        row.add("not sent");
                        continue;
                    }
                    TransactionSequences run = after(setup);
                    row.add(run.step(request + identity, 2) + " " + run.outcome());
                }
                System.out.println(row);
            }
        }
    }

    static void printVersions() {
        for (int version = 0; version <= 6; version++) {
            printWalk("new%d add%1$d group%d produce%d offset%d commit%1$d"
                .formatted(Math.min(version, 5), Math.min(version, 4), version + 7, version));
        }
        for (String marker : List.of("marker1", "marker2")) {
            for (String identity : IDENTITIES) {
                printWalk("new5 new5 produce12 " + marker + identity + " " + marker + identity);
            }
        }
    }

    static void printInvalidFields() {
        for (String request : List.of("init5", "add3", "add5", "verify5", "group4", "produce12",
                "offset5", "commit5", "marker2")) {
            TransactionSequences noId = after("new5");
            noId.id = "";
            TransactionSequences noTopic = after("new5");
            noTopic.topic = "missing";
            System.out.println(request + ": empty id " + noId.step(request, 1)
                + ", unknown topic " + noTopic.step(request, 1));
        }
        for (int timeoutMs : new int[] {-1, 0, 900_001}) {
            TransactionSequences run = after("");
            run.timeoutMs = timeoutMs;
            System.out.println("timeout " + timeoutMs + ": " + run.step("new5", 1));
        }
    }

    static void printRandomWalks(int count) {
        Random random = new Random(1);
        for (int walk = 0; walk < count; walk++) {
            StringJoiner steps = new StringJoiner(" ").add("new5 new5");
            for (int step = 0; step < 10; step++) {
                String identity = random.nextInt(3) == 0 ? IDENTITIES.get(random.nextInt(4)) : "";
                steps.add(REQUESTS.get(random.nextInt(REQUESTS.size())) + identity);
            }
            printWalk(steps.toString());
        }
    }

    static void printWalk(String steps) {
        TransactionSequences run = after("");
        for (String step : steps.split(" ")) System.out.print(step + "=" + run.step(step, 1) + " ");
        System.out.println(run.outcome());
    }

    static TransactionSequences after(String setup) {
        TransactionSequences run = new TransactionSequences();
        for (String step : setup.split(" ")) {
            if (!step.isEmpty()) run.step(step, 1);
        }
        return run;
    }

    /** Sends the same request several times, and lets markers finish after each. */
    String step(String text, int times) {
        Matcher step = STEP.matcher(text);
        if (!step.matches()) throw new IllegalArgumentException(text);
        String verb = step.group(1);
        if (verb.equals("timeout")) {
            while (!state.equals("CompleteAbort")) refresh();
            return "";
        }
        int version = Integer.parseInt(step.group(2));
        long claimedId = producerId + (step.group(3).equals("?") ? 2_000_000 : 0);
        short claimed = (short) (epoch + Map.of("-", -1, "+", 1).getOrDefault(step.group(3), 0));
        ApiMessage request = request(verb, version, claimedId, claimed);
        StringJoiner results = new StringJoiner(",");
        for (int attempt = 0; attempt < times; attempt++) {
            ApiMessage response = call(request, version);
            String code = code(response);
            if (verb.equals("produce") && code.equals("0") && attempt == 0) {
                sequences.merge(claimed, 1, Integer::sum);
            }
            int returned = response instanceof InitProducerIdResponseData init
                ? init.producerEpoch()
                : response instanceof EndTxnResponseData end ? end.producerEpoch() : -1;
            results.add(returned < 0 ? code : code + "@" + returned);
            refresh();
        }
        return results.toString();
    }

    ApiMessage request(String verb, int version, long producer, short claimed) {
        InitProducerIdRequestData init = new InitProducerIdRequestData().setTransactionalId(id)
            .setTransactionTimeoutMs(timeoutMs);
        return switch (verb) {
            case "new" -> init;
            case "brief" -> init.setTransactionTimeoutMs(1);
            case "init" -> init.setProducerId(producer).setProducerEpoch(claimed);
            case "add", "verify" -> add(version, producer, claimed, verb.equals("verify"));
            case "group" -> new AddOffsetsToTxnRequestData().setTransactionalId(id)
                .setProducerId(producer).setProducerEpoch(claimed).setGroupId(group());
            case "produce" -> produce(producer, claimed);
            case "offset" -> new TxnOffsetCommitRequestData().setTransactionalId(id)
                .setProducerId(producer).setProducerEpoch(claimed).setGroupId(group())
                .setTopics(List.of(new TxnOffsetCommitRequestTopic().setName(topic)
                    .setTopicId(topicId).setPartitions(List.of(
                        new TxnOffsetCommitRequestPartition().setCommittedOffset(claimed)))));
            case "commit", "abort" -> new EndTxnRequestData().setTransactionalId(id)
                .setProducerId(producer).setProducerEpoch(claimed)
                .setCommitted(verb.equals("commit"));
            case "marker" -> new WriteTxnMarkersRequestData().setMarkers(List.of(
                new WritableTxnMarker().setProducerId(producer).setProducerEpoch(claimed)
                    .setTransactionVersion((byte) 2).setTopics(List.of(new WritableTxnMarkerTopic()
                        .setName(topic).setPartitionIndexes(List.of(0))))));
            default -> throw new IllegalArgumentException(verb);
        };
    }

    ApiMessage add(int version, long producer, short claimed, boolean verifyOnly) {
        AddPartitionsToTxnTopicCollection topics = new AddPartitionsToTxnTopicCollection();
        topics.add(new AddPartitionsToTxnTopic().setName(topic).setPartitions(List.of(0)));
        AddPartitionsToTxnRequestData request = new AddPartitionsToTxnRequestData();
        if (version < 4) {
            return request.setV3AndBelowTransactionalId(id).setV3AndBelowProducerId(producer)
                .setV3AndBelowProducerEpoch(claimed).setV3AndBelowTopics(topics);
        }
        request.transactions().add(new AddPartitionsToTxnTransaction().setTransactionalId(id)
            .setProducerId(producer).setProducerEpoch(claimed).setVerifyOnly(verifyOnly)
            .setTopics(topics));
        return request;
    }

    ApiMessage produce(long producer, short claimed) {
        MemoryRecords records = MemoryRecords.withTransactionalRecords(Compression.NONE, producer,
            claimed, sequences.getOrDefault(claimed, 0),
            new SimpleRecord(System.currentTimeMillis(), new byte[1]));
        ProduceRequestData request = new ProduceRequestData().setTransactionalId(id)
            .setAcks((short) -1).setTimeoutMs(120_000);
        request.topicData().add(new TopicProduceData().setName(topic).setTopicId(topicId)
            .setPartitionData(List.of(new PartitionProduceData().setRecords(records))));
        return request;
    }

    String group() {
        return "group-" + id;
    }

    /** Waits until no markers are outstanding, and adopts the coordinator's view. */
    void refresh() {
        do {
            var request = new DescribeTransactionsRequestData().setTransactionalIds(List.of(id));
            var found = ((DescribeTransactionsResponseData) call(request, 0))
                .transactionStates().get(0);
            if (found.errorCode() != 0) return;
            state = found.transactionState();
            producerId = found.producerId();
            epoch = found.producerEpoch();
        } while (state.startsWith("Prepare"));
    }

    String outcome() {
        var request = new OffsetFetchRequestData().setGroupId(group()).setRequireStable(true)
            .setTopics(List.of(
                new OffsetFetchRequestTopic().setName(TOPIC).setPartitionIndexes(List.of(0))));
        var offset =
            ((OffsetFetchResponseData) call(request, 7)).topics().get(0).partitions().get(0);
        return state + "/" + epoch + " +" + (endOffset() - firstOffset)
            + (offset.errorCode() != 0 ? " offset!" + offset.errorCode() : "")
            + (offset.committedOffset() >= 0 ? " offset=" + offset.committedOffset() : "");
    }

    static long endOffset() {
        var request = new ListOffsetsRequestData().setReplicaId(-1).setTopics(List.of(
            new ListOffsetsTopic().setName(TOPIC)
                .setPartitions(List.of(new ListOffsetsPartition().setTimestamp(-1)))));
        return ((ListOffsetsResponseData) call(request, 7)).topics().get(0).partitions().get(0)
            .offset();
    }

    /** The first error in a response, or 0. */
    static String code(ApiMessage response) {
        return CODE.matcher(response.toString()).results().map(found -> found.group(1))
            .filter(code -> !code.equals("0")).findFirst().orElse("0");
    }

    static ApiMessage call(ApiMessage request, int version) {
        long deadline = System.nanoTime() + 60_000_000_000L;
        try {
            while (true) {
                ApiMessage response = exchange(request, (short) version);
                if (!RETRIABLE.contains(code(response))) return response;
                if (System.nanoTime() > deadline) throw new IOException("still " + response);
                Thread.sleep(1);
            }
        } catch (IOException | InterruptedException error) {
            throw new IllegalStateException(request.toString(), error);
        }
    }

    static ApiMessage exchange(ApiMessage request, short version) throws IOException {
        ApiKeys key = ApiKeys.forId(request.apiKey());
        RequestHeader header = new RequestHeader(key, version, TOPIC, 1);
        ByteBuffer body =
            RequestUtils.serialize(header.data(), header.headerVersion(), request, version);
        socket.getOutputStream().write(
            ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
        DataInputStream in = new DataInputStream(socket.getInputStream());
        ByteBuffer frame = ByteBuffer.wrap(in.readNBytes(in.readInt()));
        ResponseHeader.parse(frame, key.responseHeaderVersion(version));
        ApiMessage response = key.messageType.newResponse();
        response.read(new ByteBufferAccessor(frame), version);
        return response;
    }
}
