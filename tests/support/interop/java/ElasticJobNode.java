import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.shardingsphere.elasticjob.api.JobConfiguration;
import org.apache.shardingsphere.elasticjob.api.ShardingContext;
import org.apache.shardingsphere.elasticjob.lite.api.bootstrap.impl.ScheduleJobBootstrap;
import org.apache.shardingsphere.elasticjob.reg.zookeeper.ZookeeperConfiguration;
import org.apache.shardingsphere.elasticjob.reg.zookeeper.ZookeeperRegistryCenter;
import org.apache.shardingsphere.elasticjob.simple.job.SimpleJob;

/** Runs its part of a job's four shards every second. Argument: connect string. */
public final class ElasticJobNode implements SimpleJob {
    private final BlockingQueue<Integer> runs = new LinkedBlockingQueue<>();

    @Override
    public void execute(ShardingContext context) {
        runs.add(context.getShardingItem());
    }

    public static void main(String[] arguments) {
        var commands = new Commands();
        var config = new ZookeeperConfiguration(arguments[0], "jobs");
        config.setDigest("jobs:test");
        config.setSessionTimeoutMilliseconds(30_000);
        config.setConnectionTimeoutMilliseconds(30_000);
        config.setMaxSleepTimeMilliseconds(10_000);
        var registry = new ZookeeperRegistryCenter(config);
        registry.init();
        var job = new ElasticJobNode();
        new ScheduleJobBootstrap(registry, job, JobConfiguration.newBuilder("report", 4).cron("* * * * * ?").build()).schedule();

        commands.query("shards", unused -> {
            job.runs.clear();
            var shards = new TreeSet<Integer>();
            for (int run = 0; run < 8; run++) {
                shards.add(job.runs.take());
            }
            return shards;
        });
        commands.serve();
    }
}
