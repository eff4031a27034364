import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/**
 * Copies a topic at least once with Structured Streaming, and resumes from its checkpoint.
 * Arguments: BROKERS INPUT OUTPUT CHECKPOINT_DIRECTORY. It commits no offsets to a group.
 */
public class Copy {
    public static void main(String[] args) throws Exception {
        SparkSession spark = SparkSession.builder()
            .master("local[2]")
            .config("spark.driver.host", "127.0.0.1")
            .config("spark.ui.enabled", false)
            .config("spark.log.level", "WARN")
            .getOrCreate();
        spark.readStream()
            .format("kafka")
            .option("kafka.bootstrap.servers", args[0])
            .option("subscribe", args[1])
            .option("startingOffsets", "earliest")
            .load()
            .select("key", "value")
            .writeStream()
            .format("kafka")
            .option("kafka.bootstrap.servers", args[0])
            .option("topic", args[2])
            .option("checkpointLocation", args[3])
            .trigger(Trigger.ProcessingTime("2 seconds"))
            .start()
            .awaitTermination();
    }
}
