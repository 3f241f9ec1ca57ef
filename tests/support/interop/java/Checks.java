import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ExecutionException;

/**
 * Named checks, run one after the other. Each prints one line, "ok NAME" or "failed NAME: REASON".
 * A check may ask the test that runs this program for something ("? cut"); the answer is one line on stdin.
 */
final class Checks {
    interface Body {
        void run() throws Exception;
    }

    private final Map<String, Body> bodies = new LinkedHashMap<>();
    private final BufferedReader answers =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

    void check(String name, Body body) {
        bodies.put(name, body);
    }

    void run() {
        bodies.forEach((name, body) -> {
            try {
                body.run();
                System.out.println("ok " + name);
            } catch (Throwable problem) {
                problem.printStackTrace();
                System.out.println("failed " + name + ": " + problem.toString().replace('\n', ' '));
            }
        });
        System.out.flush();
    }

    /** Asks the test for "close", "open" or "cut" (of the gate) or "restart" (of the server); returns when it is done. */
    void ask(String wish) throws Exception {
        System.out.println("? " + wish);
        System.out.flush();
        equal("done", answers.readLine());
    }

    /** Returns when the server has expired a session, however long its timeout was. The gate must be closed. */
    void expire(long session, byte[] password) throws Exception {
        ask("expire " + session + " " + Base64.getEncoder().encodeToString(password));
    }

    /** Runs a creation whose answer may be late: the client then tries again, and finds what it has made itself. */
    static void create(Body creation) throws Exception {
        try {
            creation.run();
        } catch (ExecutionException refused) {
            if (!refused.getCause().getClass().getSimpleName().equals("TopicExistsException")) {
                throw refused;
            }
        }
    }

    static void equal(Object expected, Object actual) {
        if (!Objects.deepEquals(expected, actual)) {
            throw new AssertionError("expected <" + expected + ">, got <" + actual + ">");
        }
    }

    static void that(boolean condition, String what) {
        if (!condition) {
            throw new AssertionError("not so: " + what);
        }
    }

    /** Calls until the condition holds; fails after 90 s. */
    static void eventually(String what, Condition condition) throws Exception {
        long deadline = System.nanoTime() + 90_000_000_000L;
        while (!condition.holds()) {
            that(System.nanoTime() < deadline, what + " (within 90 s)");
            Thread.sleep(20);
        }
    }

    interface Condition {
        boolean holds() throws Exception;
    }
}
