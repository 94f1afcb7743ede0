import java.io.IOException;
import java.io.InputStream;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.UUID;
import java.util.stream.Stream;
import mobile.Drive;
import mobile.Listing;

/**
 * Cloud is a drive in a folder. Like Google Drive, it keeps several objects of one name. The ID of an object is a
 * random text, "=", and the name. The folder uploads keeps each object, also after it was deleted.
 */
record Cloud(Path objects, Path uploads) implements Drive {
    static Cloud create(Path dir) throws IOException {
        Path objects = Files.createDirectories(dir.resolve("objects"));
        Path uploads = Files.createDirectories(dir.resolve("uploads"));
        return new Cloud(objects, uploads);
    }

    @Override
    public String put(String name, byte[] data) throws IOException {
        String id = UUID.randomUUID() + "=" + URLEncoder.encode(name, StandardCharsets.UTF_8);
        Path upload = Files.write(uploads.resolve(id), data);
        Files.createLink(objects.resolve(id), upload);
        return id;
    }

    @Override
    public byte[] get(String id, long offset, long length) throws IOException {
        try (InputStream in = Files.newInputStream(objects.resolve(id))) {
            in.skipNBytes(offset);
            return in.readNBytes((int) length);
        } catch (NoSuchFileException e) {
            throw new IOException("missing: " + id);
        }
    }

    @Override
    public void list(Listing listing) throws IOException {
        try (Stream<Path> files = Files.list(objects)) {
            for (Path file : files.toList()) {
                String id = file.getFileName().toString();
                String name = URLDecoder.decode(id.substring(id.indexOf('=') + 1), StandardCharsets.UTF_8);
                listing.add(id, name, Files.size(file), Files.getLastModifiedTime(file).toMillis());
            }
        }
    }

    @Override
    public void delete(String id) throws IOException {
        Files.deleteIfExists(objects.resolve(id));
    }
}
