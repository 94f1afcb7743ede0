import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;
import mobile.Backup;
import mobile.Drive;
import mobile.Info;
import mobile.Mobile;
import mobile.Task;

/** ChatApp DIR URL tells the story of appbackup/example, with the classes that gobind generates. */
public final class ChatApp {
    private static final String FIRST_PASSWORD = "lemon harbour quiet 🌵";
    private static final String SECOND_PASSWORD = "velvet moss under tractors";
    private static final String THIRD_PASSWORD = "paper otter sings slowly";

    private final Path dir;
    private final Cloud cloud;
    private final Server server;
    private final byte[] photo = new byte[9 << 20];

    private ChatApp(Path dir, String url) throws Exception {
        this.dir = dir;
        cloud = Cloud.create(dir.resolve("cloud"));
        server = new Server(url, dir.resolve("manifests"));
        new Random(1).nextBytes(photo);
    }

    public static void main(String[] args) throws Exception {
        new ChatApp(Path.of(args[0]), args[1]).tell();
    }

    private void tell() throws Exception {
        Mobile.checkDrive(null, Cloud.create(dir.resolve("check")));
        Drive google = Mobile.googleDrive(rejected -> {
            throw new Exception("denied: signed out of Google");
        });
        expect("denied:", () -> new Phone(dir.resolve("google"), google, null, "").backup.find(null));

        Phone lost = newPhone("lost");
        turnOn(lost.backup);
        int saved = backUpWhileChatting(lost);

        Phone next = newPhone("next");
        restore(next.backup);
        compare(lost, next, saved);
        next.backup.run(null);
        check(next.backup.status().getMissingCount() == 0, "the backup lacks no file");
        expect("not-owner:", () -> lost.backup.run(null));

        next.backup.setPassword(null, SECOND_PASSWORD);
        guess(newPhone("attacker").backup);
        next.backup.setPassword(null, THIRD_PASSWORD);
        newPhone("tablet").backup.unlockWithPassword(null, THIRD_PASSWORD);
        changeUnlockMethods(next.backup);

        next.backup.delete(null, next.backup.find(null).getID());
        check(next.backup.status().getState().equals(Mobile.StateOff), "the backup is off");
        expect("no-backup:", () -> next.backup.find(null));
        System.out.println("The end.");
    }

    private Phone newPhone(String name) throws Exception {
        // A real app has the vaults as a constant.
        return new Phone(dir.resolve(name), cloud, server, Files.readString(dir.resolve("vaults")));
    }

    private void turnOn(Backup backup) throws Exception {
        expect("state:", () -> backup.run(null));
        expect("weak-password:", () -> backup.turnOnWithPassword(null, "password123"));
        backup.turnOnWithPassword(null, FIRST_PASSWORD);

        Task canceled = new Task();
        canceled.cancel();
        expect("canceled:", () -> backup.run(canceled));
    }

    /** Returns the number of messages that were committed before the last backup began. */
    private int backUpWhileChatting(Phone phone) throws Exception {
        Files.write(phone.media.resolve("beach.jpg"), photo);
        Chat chat = new Chat(phone);

        int saved = 0;
        int writtenDuringBackups = 0;
        for (int backups = 0; backups < 5 || writtenDuringBackups == 0; backups++) {
            saved = chat.messages.get();
            phone.backup.run(new Task());
            writtenDuringBackups += chat.messages.get() - saved;
            phone.query("select count(*) from message");

            // The garbage collector must not free objects that Go still uses.
            System.gc();
        }
        chat.stop();

        String rows = phone.query("select count(*) from message");
        check(rows.equals(chat.messages.toString()), "the app has written " + chat.messages + " messages, "
                + writtenDuringBackups + " of them during backups, and its database has " + rows);
        return saved;
    }

    private void restore(Backup backup) throws Exception {
        Info info = backup.find(null);
        check(info.getHasPassword(), "the new phone finds a backup with a password");
        expect("exists:", () -> backup.turnOnWithKey(null, backup.keyToShow(null)));

        expect("wrong-password: 9 tries left", () -> backup.unlockWithPassword(null, "lemon harbour quiet 🌴"));
        backup.unlockWithPassword(null, FIRST_PASSWORD);
        expect("state:", () -> backup.run(null));
        backup.restore(null, 0, false, true);
        check(backup.status().getFilesPending(), "the chats arrive before the photo");
        backup.restoreFiles(null, false);
    }

    private void changeUnlockMethods(Backup backup) throws Exception {
        check(backup.checkPassword(null, THIRD_PASSWORD), "the reminder accepts the password");
        check(!backup.checkPassword(null, FIRST_PASSWORD), "and refuses an old one");

        byte[] prfOutput = new byte[32];
        new Random(2).nextBytes(prfOutput);
        backup.addPasskey(null, "credential", prfOutput);
        backup.removePassword(null);
        check(backup.status().getPasskeyOnly(), "the app can warn of a passkey as the only unlock method");
        newPhone("passkey").backup.unlockWithPasskey(null, prfOutput);

        backup.confirmKey(null, backup.showKey(null));
        backup.removePasskey(null, "credential");
    }

    private void compare(Phone lost, Phone next, int saved) throws Exception {
        check(next.query("pragma integrity_check").equals("ok"), "the restored database is intact");

        int restored = Integer.parseInt(next.query("select count(*) from message"));
        check(restored >= saved, "it has " + restored + " messages, and " + saved + " are older than the last backup");

        String messages = "select * from message where id <= " + restored + " order by id";
        check(next.query(messages).equals(lost.query(messages)), "they equal the first messages of the lost phone");
        check(Arrays.equals(photo, Files.readAllBytes(next.media.resolve("beach.jpg"))), "the photo is back");
    }

    private void guess(Backup attacker) {
        expect("wrong-password: 9 tries left", () -> attacker.unlockWithPassword(null, FIRST_PASSWORD));
        for (int left = 8; left >= 0; left--) {
            String guess = "guess " + left;
            expect("wrong-password: " + left, () -> attacker.unlockWithPassword(null, guess));
        }
        expect("no-tries:", () -> attacker.unlockWithPassword(null, SECOND_PASSWORD));
    }

    private interface Call {
        void run() throws Exception;
    }

    private static void expect(String error, Call call) {
        try {
            call.run();
        } catch (Exception e) {
            check(e.getMessage().startsWith(error), "want " + error + " got " + e.getMessage());
            return;
        }
        throw new AssertionError("no error, want " + error);
    }

    private static void check(boolean ok, String fact) {
        if (!ok) {
            throw new AssertionError(fact);
        }
        System.out.println("ok: " + fact);
    }
}
