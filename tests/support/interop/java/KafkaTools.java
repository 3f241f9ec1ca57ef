import java.io.BufferedReader;
import java.lang.reflect.InvocationTargetException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.utils.Exit;

/**
 * Runs many of Kafka's command-line tools in one JVM, which would otherwise spend most of the time on starting.
 *
 * <p>The argument is a file with one command a line: the class of a tool and its arguments, with tabs between them. The
 * output of each follows the command and ends with its exit status. The command "await ADDRESS BROKER KEY=VALUE"
 * waits until a broker has a setting. From /dev/stdin, commands are run as they come.
 */
public final class KafkaTools {
    /** Thrown where a tool wants to end the JVM. Some tools catch it themselves, and then want to end once more. */
    private static final class Ended extends RuntimeException {
        private static final long serialVersionUID = 1;

        Ended(int status) {
            super("exit", null, false, false);
            if (firstStatus == null) {
                firstStatus = status;
            }
        }
    }

    private static Integer firstStatus;

    private KafkaTools() {}

    public static void main(String[] arguments) throws Exception {
        System.setErr(System.out);
        Exit.setExitProcedure((status, message) -> {
            if (message != null) {
                System.out.println(message);
            }
            throw new Ended(status);
        });
        Exit.setHaltProcedure((status, message) -> {
            throw new Ended(status);
        });
        BufferedReader commands = Files.newBufferedReader(Path.of(arguments[0]));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split("\t");
            if (words[0].equals("await")) {
                await(words[1], new ConfigResource(ConfigResource.Type.BROKER, words[2]), words[3]);
                continue;
            }
            System.out.println("$ " + line.replace('\t', ' '));
            System.out.println("status " + run(words));
        }
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    private static void await(String address, ConfigResource broker, String setting) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
            while (admin.describeConfigs(List.of(broker)).all().get().get(broker).entries().stream()
                    .noneMatch(each -> setting.equals(each.name() + "=" + each.value()))) {
                Thread.sleep(20);
            }
        }
    }

    private static int run(String[] words) throws Exception {
        String[] rest = Arrays.copyOfRange(words, 1, words.length);
        firstStatus = null;
        try {
            Class.forName(words[0]).getMethod("main", String[].class).invoke(null, (Object) rest);
        } catch (InvocationTargetException error) {
            if (!(error.getCause() instanceof Ended)) {
                System.out.println("uncaught: " + error.getCause());
                return 1;
            }
        }
        return firstStatus == null ? 0 : firstStatus;
    }
}
