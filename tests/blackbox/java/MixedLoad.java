import java.io.Reader;
import java.nio.file.*;
import java.util.*;

/**
 * Serves the requests of a test that changes a cluster's nodes while {@link MixedClients} run.
 *
 * <p>Arguments: a directory with admin.properties and app.properties, and the kinds of groups to
 * run. Each file {@code request} there is answered by a file {@code response}. A violation is
 * printed and ends the process.
 */
public class MixedLoad {
    static final long WAIT_SECONDS_MAX = 240;

    interface Task {
        void run() throws Exception;
    }

    interface Condition {
        /** Null if it holds, otherwise what is missing. */
        String missing() throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        Path directory = Path.of(arguments[0]);
        Map<String, Object> app = load(directory.resolve("app.properties"));
        MixedAdmin admin = new MixedAdmin(load(directory.resolve("admin.properties")), app);
        MixedClients clients = new MixedClients(app, List.of(arguments[1].split(",")));
        Path request = directory.resolve("request");
        Path partial = directory.resolve("response.partial");
        spawn("requests", () -> {
            while (true) {
                while (!Files.exists(request)) Thread.sleep(10);
                String[] words = Files.readString(request).trim().split(" ");
                Files.delete(request);
                Files.writeString(partial, serve(words, admin, clients));
                Files.move(partial, directory.resolve("response"));
            }
        });
    }

    static String serve(String[] words, MixedAdmin admin, MixedClients clients) throws Exception {
        switch (words[0]) {
            case "start" -> {
                admin.prepare(clients.kinds);
                clients.start();
                clients.awaitProgress();
            }
            case "progress" -> clients.awaitProgress();
            case "in-sync" -> admin.awaitInSync(ids(words[1]), ids(words[2]));
            case "elect" -> admin.electPreferredLeaders();
            case "probe" -> admin.probe();
            case "reassign" -> admin.reassign(List.of(words).subList(1, words.length));
            case "unregister" -> admin.unregister(Integer.parseInt(words[1]));
            case "remove-voter" -> admin.removeVoter(Integer.parseInt(words[1]));
            case "add-voter" ->
                admin.addVoter(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
            case "assignments" -> {
                return admin.assignments();
            }
            case "quorum-leader" -> {
                return admin.quorumLeader();
            }
            case "pauses" -> {
                return clients.takePauses();
            }
            case "finish" -> {
                // The brokers that the clients started with may all have left.
                var brokers = admin.admin.describeCluster().nodes().get().stream();
                clients.config.put("bootstrap.servers",
                    brokers.map(it -> it.host() + ":" + it.port()).toList());
                return clients.finish(admin.admin);
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "";
    }

    static Thread spawn(String name, Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Throwable error) {
                fail(error);
            }
        }, name);
        thread.start();
        return thread;
    }

    static void check(boolean holds, String format, Object... arguments) {
        if (!holds) fail(new AssertionError(format.formatted(arguments)));
    }

    static void fail(Throwable error) {
        System.out.println("in " + Thread.currentThread().getName() + ":");
        error.printStackTrace(System.out);
        System.out.flush();
        Runtime.getRuntime().halt(1);
    }

    /** Polls. A failed admin request only means that the condition does not hold yet. */
    static void await(Condition condition) throws Exception {
        long deadline = System.nanoTime() + WAIT_SECONDS_MAX * 1_000_000_000;
        while (true) {
            String missing;
            try {
                missing = condition.missing();
            } catch (java.util.concurrent.ExecutionException error) {
                missing = error.toString();
            }
            if (missing == null) return;
            check(System.nanoTime() < deadline, "timed out: %s", missing);
            Thread.sleep(100);
        }
    }

    static List<Integer> ids(String list) {
        return Arrays.stream(list.split(",")).map(Integer::valueOf).toList();
    }

    static Map<String, Object> load(Path file) throws Exception {
        Properties properties = new Properties();
        try (Reader reader = Files.newBufferedReader(file)) {
            properties.load(reader);
        }
        Map<String, Object> config = new HashMap<>();
        properties.forEach((key, value) -> config.put((String) key, value));
        // Short, so that a pause shows the cluster's delay and not the client's.
        config.put("reconnect.backoff.max.ms", 200);
        config.put("retry.backoff.max.ms", 200);
        config.put("enable.metrics.push", false);
        return config;
    }

    static Map<String, Object> with(Map<String, Object> config, Object... pairs) {
        Map<String, Object> all = new HashMap<>(config);
        for (int i = 0; i < pairs.length; i += 2) all.put((String) pairs[i], pairs[i + 1]);
        return all;
    }
}
