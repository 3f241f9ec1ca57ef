import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;

/**
 * Logins of Apache's Java client. Arguments: the broker's address, then mechanism, user and password of each login.
 *
 * <p>With the property {@code trust}, connections are secured, and the broker's certificate is checked.
 *
 * <p>For GSSAPI, the file with the user's keys stands in the place of the password.
 *
 * <p>TOKEN is a delegation token: its id and its HMAC. For OAUTHBEARER, the address of the server that gives tokens stands in the place of the password.
 */
public final class KafkaLogins {
    private KafkaLogins() {}

    private static String login(String mechanism, String user, String password) {
        String options = "org.apache.kafka.common.security.%s required username=\"%s\" password=\"%s\";";
        switch (mechanism) {
            case "PLAIN":
                return String.format(options, "plain.PlainLoginModule", user, password);
            case "OAUTHBEARER":
                return String.format("org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
                        + " clientId=\"%s\" clientSecret=\"secret\";", user);
            case "GSSAPI":
                return String.format("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true"
                        + " principal=\"%s\" keyTab=\"%s\";", user, password);
            case "TOKEN":
                return String.format(options, "scram.ScramLoginModule", user, password).replace(";", " tokenauth=true;");
            default:
                return String.format(options, "scram.ScramLoginModule", user, password);
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        for (int i = 1; i < arguments.length; i += 3) {
            Map<String, Object> settings = new HashMap<>(Map.of(
                    "bootstrap.servers", arguments[0],
                    "security.protocol", "SASL_PLAINTEXT",
                    "sasl.mechanism", arguments[i].equals("TOKEN") ? "SCRAM-SHA-256" : arguments[i],
                    "sasl.jaas.config", login(arguments[i], arguments[i + 1], arguments[i + 2])));
            if (System.getProperty("trust") != null) {
                settings.put("security.protocol", "SASL_SSL");
                settings.put("ssl.truststore.type", "PEM");
                settings.put("ssl.truststore.location", System.getProperty("trust"));
            }
            if (arguments[i].equals("GSSAPI")) {
                settings.put("sasl.kerberos.service.name", "kafka");
            }
            if (arguments[i].equals("OAUTHBEARER")) {
                settings.put("sasl.oauthbearer.token.endpoint.url", arguments[i + 2]);
                settings.put("sasl.login.callback.handler.class",
                        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler");
            }
            try (Admin admin = Admin.create(settings)) {
                admin.listTopics().names().get();
                System.out.println("logged in");
            } catch (ExecutionException error) {
                System.out.println(error.getCause().getClass().getSimpleName());
            }
        }
    }
}
