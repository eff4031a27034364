import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.lang.reflect.InvocationTargetException;
import java.net.*;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Kafka's tools and test programs one after another, which saves a JVM start for each.
 *
 * <p>A request on standard input has the number of strings, then the program's input, class path,
 * main class and arguments. A response has the exit code, 1 if this JVM takes another request, and
 * the program's standard output and standard error. Numbers have four bytes, and strings follow
 * their length. A program ends by returning or through Kafka's {@link Exit}.
 */
public class SharedJvm {
    static final long THREAD_EXIT_WAIT_MS = 200;
    static final ByteArrayOutputStream STDOUT = new ByteArrayOutputStream();
    static final ByteArrayOutputStream STDERR = new ByteArrayOutputStream();

    record Result(int exitCode, byte[] stdout, byte[] stderr) {}

    /** Unwinds a program that called {@code Exit.exit}. */
    static class Exited extends Error {}

    /** Loads a program's own classes again for each run, because some keep state in statics. */
    static class ProgramLoader extends URLClassLoader {
        ProgramLoader(String classPath) throws IOException {
            super(new URL[0]);
            for (String entry : classPath.split(File.pathSeparator)) {
                // Kafka's jars are on this JVM's class path.
                if (!entry.endsWith("*")) addURL(new File(entry).toURI().toURL());
            }
        }

        @Override
        protected synchronized Class<?> loadClass(String name, boolean resolve)
                throws ClassNotFoundException {
            boolean isProgram = name.startsWith("org.apache.kafka.tools.") || !name.contains(".");
            if (!isProgram) return super.loadClass(name, resolve);
            Class<?> loaded = findLoadedClass(name);
            if (loaded != null) return loaded;
            try (InputStream file = getResourceAsStream(name.replace('.', '/').concat(".class"))) {
                if (file == null) throw new ClassNotFoundException(name);
                byte[] bytes = file.readAllBytes();
                return defineClass(name, bytes, 0, bytes.length);
            } catch (IOException error) {
                throw new ClassNotFoundException(name, error);
            }
        }
    }

    final CompletableFuture<Result> result = new CompletableFuture<>();
    final List<Thread> shutdownHooks = new ArrayList<>();

    public static void main(String[] arguments) throws Exception {
        var requests = new DataInputStream(System.in);
        var responses = new DataOutputStream(System.out);
        // A test that is killed must not leave a waiting program behind.
        ProcessHandle.current().parent().ifPresent(test -> test.onExit().thenRun(SharedJvm::halt));
        try {
            while (true) {
                List<String> request = new ArrayList<>();
                for (int count = requests.readInt(); count > 0; count--) {
                    request.add(new String(requests.readNBytes(requests.readInt()), UTF_8));
                }
                ThreadGroup threads = new ThreadGroup("program");
                Result result = new SharedJvm().run(threads, request);
                responses.writeInt(result.exitCode);
                responses.writeInt(haveEnded(threads) ? 1 : 0);
                for (byte[] output : List.of(result.stdout, result.stderr)) {
                    responses.writeInt(output.length);
                    responses.write(output);
                }
                responses.flush();
            }
        } catch (EOFException testEnded) {
            halt();
        }
    }

    static void halt() {
        Runtime.getRuntime().halt(0);
    }

    static PrintStream capture(OutputStream buffer) {
        return new PrintStream(buffer, true, UTF_8) {
            @Override
            public void close() {
                flush();
            }
        };
    }

    /** A client that a tool left open would disturb later runs, and the broker. */
    static boolean haveEnded(ThreadGroup group) throws InterruptedException {
        Thread[] threads = new Thread[group.activeCount()];
        for (int index = group.enumerate(threads) - 1; index >= 0; index--) {
            threads[index].join(THREAD_EXIT_WAIT_MS);
        }
        return group.activeCount() == 0;
    }

    Result run(ThreadGroup threads, List<String> request) throws Exception {
        STDOUT.reset();
        STDERR.reset();
        System.setOut(capture(STDOUT));
        System.setErr(capture(STDERR));
        System.setIn(new ByteArrayInputStream(request.get(0).getBytes(UTF_8)));
        Exit.setShutdownHookAdder((name, hook) -> shutdownHooks.add(new Thread(hook, name)));
        Exit.setExitProcedure((exitCode, message) -> {
            exit(exitCode);
            throw new Exited();
        });
        String[] arguments = request.subList(3, request.size()).toArray(String[]::new);
        ClassLoader loader = new ProgramLoader(request.get(1));
        var main = loader.loadClass(request.get(2)).getMethod("main", String[].class);
        Thread thread = new Thread(threads, () -> {
            try {
                main.invoke(null, (Object) arguments);
                exit(0);
            } catch (InvocationTargetException | IllegalAccessException error) {
                System.err.print("Exception in thread \"main\" ");
                Objects.requireNonNullElse(error.getCause(), error).printStackTrace();
                exit(1);
            }
        }, "main");
        thread.setContextClassLoader(loader);
        thread.start();
        return result.get();
    }

    /** As in a process of its own, the first exit counts, and output ends with the hooks. */
    synchronized void exit(int exitCode) {
        if (result.isDone()) return;
        try {
            shutdownHooks.forEach(Thread::start);
            for (Thread hook : shutdownHooks) hook.join();
            result.complete(new Result(exitCode, STDOUT.toByteArray(), STDERR.toByteArray()));
        } catch (InterruptedException error) {
            result.completeExceptionally(error);
        }
    }
}
