import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;

/**
 * Runs Kafka's tools repeatedly in one JVM, so that they stay compiled. Each input line is a class
 * of org.apache.kafka.tools and its arguments, separated by tabs. "done" follows the tool's output.
 */
public class ToolLoop {
    public static void main(String[] unused) throws Exception {
        // Exit with the benchmark, even in the middle of a tool.
        ProcessHandle.current().parent()
            .ifPresent(parent -> parent.onExit().thenRun(() -> Runtime.getRuntime().halt(1)));
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split("\t");
            Object arguments = Arrays.copyOfRange(words, 1, words.length);
            Class.forName("org.apache.kafka.tools." + words[0])
                .getMethod("main", String[].class)
                .invoke(null, arguments);
            System.out.println("done");
        }
    }
}
