import java.io.FileReader;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.Metric;

/**
 * Logs in with each client properties file, and prints the principal or the error. The broker
 * reveals the principal as the owner of a new delegation token.
 */
public class Login {
    public static void main(String[] files) throws Exception {
        for (String file : files) {
            Properties properties = new Properties();
            try (FileReader reader = new FileReader(file)) {
                properties.load(reader);
            }
            // Java clients use only the URLs that this property lists.
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls",
                properties.getProperty("sasl.oauthbearer.token.endpoint.url", ""));
            try (Admin admin = Admin.create(properties)) {
                while (properties.containsKey("await.reauthentication") && !hasRenewed(admin)) {
                    admin.listTopics().names().get();
                    Thread.sleep(50);
                }
                var token = admin.createDelegationToken().delegationToken().get();
                System.out.println(token.tokenInfo().owner());
            } catch (ExecutionException error) {
                System.out.println(error.getCause().getClass().getSimpleName());
            }
        }
    }

    private static boolean hasRenewed(Admin admin) {
        for (Metric metric : admin.metrics().values()) {
            if (metric.metricName().name().equals("successful-reauthentication-total")) {
                return (double) metric.metricValue() > 0;
            }
        }
        throw new IllegalStateException("the client has no re-authentication metric");
    }
}
