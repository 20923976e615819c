// Schedules 40 jobs, and runs two schedulers of one cluster until the jobs have fired and are deleted.

import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.List;
import java.util.Properties;
import org.quartz.*;
import org.quartz.impl.StdSchedulerFactory;
import org.quartz.impl.matchers.GroupMatcher;

public class Cluster {
    static String url;

    public static class Record implements Job {
        public void execute(JobExecutionContext context) throws JobExecutionException {
            try (var connection = DriverManager.getConnection(url)) {
                var insert = connection.prepareStatement("INSERT INTO fired VALUES (?)");
                insert.setString(1, context.getMergedJobDataMap().getString("name"));
                insert.execute();
            } catch (SQLException error) {
                throw new JobExecutionException(error);
            }
        }
    }

    static Scheduler scheduler(String id) throws SchedulerException {
        var properties = new Properties();
        properties.put("org.quartz.scheduler.instanceName", "shop");
        properties.put("org.quartz.scheduler.instanceId", id);
        properties.put("org.quartz.scheduler.skipUpdateCheck", "true");
        properties.put("org.quartz.scheduler.idleWaitTime", "1000");
        properties.put("org.quartz.threadPool.threadCount", "2");
        properties.put("org.quartz.jobStore.class", "org.quartz.impl.jdbcjobstore.JobStoreTX");
        properties.put("org.quartz.jobStore.driverDelegateClass", "org.quartz.impl.jdbcjobstore.PostgreSQLDelegate");
        properties.put("org.quartz.jobStore.isClustered", "true");
        properties.put("org.quartz.jobStore.dataSource", id);
        properties.put("org.quartz.dataSource." + id + ".driver", "org.postgresql.Driver");
        properties.put("org.quartz.dataSource." + id + ".URL", url);
        var scheduler = new StdSchedulerFactory(properties).getScheduler();
        // Otherwise the factory would return this scheduler for the same name again.
        org.quartz.impl.SchedulerRepository.getInstance().remove("shop");
        return scheduler;
    }

    public static void main(String[] arguments) throws Exception {
        url = arguments[0];
        Thread.currentThread().setContextClassLoader(Cluster.class.getClassLoader());
        var schedulers = List.of(scheduler("first"), scheduler("second"));
        try {
            for (int n = 0; n < 40; n++) {
                var job = JobBuilder.newJob(Record.class).usingJobData("name", "job " + n).build();
                schedulers.get(n % 2).scheduleJob(job, TriggerBuilder.newTrigger().startNow().build());
            }
            for (var scheduler : schedulers) {
                scheduler.start();
            }
            while (!schedulers.get(0).getJobKeys(GroupMatcher.anyJobGroup()).isEmpty()) {
                Thread.sleep(200);
            }
        } finally {
            for (var scheduler : schedulers) {
                scheduler.shutdown(true);
            }
        }
    }
}
