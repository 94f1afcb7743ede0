import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.SecureRandom;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import mobile.Account;
import mobile.AppData;
import mobile.Backup;
import mobile.Drive;
import mobile.Mobile;
import mobile.Options;
import org.sqlite.SQLiteConnection;
import org.sqlite.core.Codes;
import org.sqlite.core.DB;

/** Phone is the chat app on one phone. It has a SQLite database and a folder of photos. */
final class Phone implements AppData {
    private static final String DATABASE = "chats.db";
    private static final int BUSY_PAUSE_MILLIS = 100;
    private static final int BUSY_TRIES = 600;

    /** In smaller steps, SQLite's backup API would begin again after each new message. */
    private static final int ALL_PAGES = -1;

    final Path database;
    final Path media;
    final Backup backup;

    Phone(Path home, Drive drive, Account account, String vaults) throws Exception {
        database = home.resolve(DATABASE);
        media = Files.createDirectories(home.resolve("media"));

        byte[] deviceKey = new byte[32];
        new SecureRandom().nextBytes(deviceKey);
        String stateDir = home.resolve("backup").toString();
        Options options = new Options();
        options.setUser("anna");
        options.setRetentionHours(48);
        backup = Mobile.open(stateDir, deviceKey, drive, this, media.toString(), account, vaults, options);
    }

    Connection connect() throws SQLException {
        return DriverManager.getConnection("jdbc:sqlite:" + database);
    }

    @Override
    public void exportTo(String dir) throws SQLException {
        try (Connection connection = connect()) {
            DB sqlite = connection.unwrap(SQLiteConnection.class).getDatabase();
            String copy = Path.of(dir, DATABASE).toString();
            int result = sqlite.backup("main", copy, null, BUSY_PAUSE_MILLIS, BUSY_TRIES, ALL_PAGES);
            if (result != Codes.SQLITE_OK) {
                throw new SQLException("copying the database: SQLite's error " + result);
            }
        }
    }

    @Override
    public void importFrom(String dir) throws IOException {
        for (String suffix : new String[] {"", "-wal", "-shm", "-journal"}) {
            Files.deleteIfExists(database.resolveSibling(DATABASE + suffix));
        }
        Files.move(Path.of(dir, DATABASE), database, StandardCopyOption.ATOMIC_MOVE);
    }

    /** Runs SQL in another process, like an extension of the app. It deletes the log if the app has lost its locks. */
    String query(String sql) throws Exception {
        Process sqlite = new ProcessBuilder("sqlite3", "-cmd", ".timeout 60000", database.toString(), sql)
                .redirectErrorStream(true)
                .start();
        String output = new String(sqlite.getInputStream().readAllBytes()).trim();
        if (sqlite.waitFor() != 0) {
            throw new SQLException(output);
        }
        return output;
    }
}
