import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import mobile.Account;

/** Server is Anna's account on the server of appbackup/example. The file manifests keeps a copy of each manifest. */
record Server(String url, Path manifests) implements Account {
    private static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    @Override
    public String loadManifest() throws Exception {
        return request("GET", "/manifest", "");
    }

    @Override
    public void saveManifest(String manifest) throws Exception {
        Files.writeString(manifests, manifest + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        request("PUT", "/manifest", manifest);
    }

    @Override
    public String group() throws Exception {
        return request("GET", "/group", "");
    }

    @Override
    public String ticket(String vault, String owner) throws Exception {
        return request("POST", "/ticket/" + vault + "/" + owner, "");
    }

    private String request(String method, String path, String body) throws Exception {
        HttpRequest request = HttpRequest.newBuilder(URI.create(url + path))
                .header("Authorization", "Bearer anna")
                .method(method, HttpRequest.BodyPublishers.ofString(body))
                .build();
        HttpResponse<String> response = CLIENT.send(request, HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() != 200) {
            throw new IOException("the app's server answers " + response.statusCode() + ": " + response.body());
        }
        return response.body();
    }
}
