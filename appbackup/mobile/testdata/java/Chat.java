import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;

/** Chat fills the database of a phone, and then adds messages on its own thread. */
final class Chat {
    private static final int OLD_MESSAGES = 50_000;
    private static final String TEXT = "'meet me at noon ' || hex(randomblob(100))";

    /** The number of committed messages. Their IDs count from 1. */
    final AtomicInteger messages = new AtomicInteger(OLD_MESSAGES);

    private final Connection connection;
    private final FutureTask<Void> writer = new FutureTask<>(this::write);
    private volatile boolean stopped;

    Chat(Phone phone) throws SQLException {
        connection = phone.connect();
        execute("pragma journal_mode = wal");
        execute("pragma wal_autocheckpoint = 100");
        execute("pragma busy_timeout = 60000");
        execute("create table message(id integer primary key, text)");
        execute("create index by_text on message(text)");
        execute("with recursive n(i) as (select 1 union all select i + 1 from n where i < " + OLD_MESSAGES + ")"
                + " insert into message select i, " + TEXT + " from n");
        new Thread(writer).start();
    }

    private Void write() throws Exception {
        while (!stopped) {
            execute("insert into message(text) values(" + TEXT + ")");
            messages.incrementAndGet();
            Thread.sleep(10);
        }
        return null;
    }

    /** Throws the exception of a failed write. The database stays open, so that it still has its log. */
    void stop() throws Exception {
        stopped = true;
        writer.get();
    }

    private void execute(String sql) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute(sql);
        }
    }
}
