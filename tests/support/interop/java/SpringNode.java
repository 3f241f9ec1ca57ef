import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.client.discovery.DiscoveryClient;

/** A web service that registers itself, and follows its configuration. Argument: connect string. */
@EnableAutoConfiguration
public class SpringNode {
    public static void main(String[] arguments) {
        var commands = new Commands();
        var context = SpringApplication.run(
            SpringNode.class,
            "--spring.application.name=shop",
            "--spring.config.import=zookeeper:",
            "--spring.cloud.zookeeper.connect-string=" + arguments[0],
            "--spring.cloud.zookeeper.session-timeout=30s",
            "--spring.cloud.zookeeper.connection-timeout=30s",
            "--spring.cloud.zookeeper.block-until-connected-wait=60",
            "--server.address=127.0.0.1",
            "--server.port=0");
        commands.query("greeting", unused -> context.getEnvironment().getProperty("greeting"));
        commands.query("instances", unused -> context.getBean(DiscoveryClient.class).getInstances("shop").size());
        commands.serve();
    }
}
