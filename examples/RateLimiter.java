import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.OptionalLong;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** Asks rlnode over HTTPS. One instance serves all threads, and keeps its connections. */
public final class RateLimiter {
    /** A denial without a wait is final. {@code fault} is null unless no node has decided. */
    public record Decision(boolean allowed, OptionalLong retryAfterSeconds, String fault) {}

    private final URI node;
    private final String token;
    private final Duration timeout;
    private final HttpClient http;

    public RateLimiter(URI node, Path authorities, String token, Duration timeout)
            throws IOException, GeneralSecurityException {
        this.node = node;
        this.token = token;
        this.timeout = timeout;
        this.http = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1)
                .sslContext(trusting(authorities))
                .build();
    }

    /** Spends one unit of {@code key}. The request passes if no node decides it. */
    public Decision check(String endpoint, String key) throws InterruptedException {
        // The node may wait for its peers during half of the time-out, and a second at most.
        long waitMillis = Math.min(timeout.toMillis() / 2, 1_000);
        String query = "endpoint=" + encode(endpoint) + "&key=" + encode(key) + "&max_wait_ms=" + waitMillis;
        HttpRequest request = HttpRequest.newBuilder(node.resolve("/v1/auth?" + query))
                .header("Rlnode-Token", token)
                .timeout(timeout)
                .build();
        try {
            HttpResponse<String> response = http.send(request, HttpResponse.BodyHandlers.ofString());
            OptionalLong wait = response.headers().firstValueAsLong("Retry-After");
            return switch (response.statusCode()) {
                case 200 -> new Decision(true, wait, null);
                case 429 -> new Decision(false, wait, null);
                // A user must not escape the limit with an empty or huge key.
                case 400, 414, 431 -> new Decision(false, wait, "invalid check " + response.body());
                default -> new Decision(true, wait, response.statusCode() + " " + response.body());
            };
        } catch (IOException error) {
            return new Decision(true, OptionalLong.empty(), error.toString());
        }
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, UTF_8).replace("+", "%20");
    }

    private static SSLContext trusting(Path authorities) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (InputStream pem = Files.newInputStream(authorities)) {
            for (Certificate authority : CertificateFactory.getInstance("X.509").generateCertificates(pem)) {
                store.setCertificateEntry("authority-" + store.size(), authority);
            }
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }

    /** Takes the URL, the authority's file, the token's file, and the keys to check. */
    public static void main(String[] arguments) throws Exception {
        String token = Files.readString(Path.of(arguments[2])).strip();
        // The first call of a new JVM also loads its classes for TLS.
        Duration timeout = Duration.ofSeconds(10);
        RateLimiter limiter = new RateLimiter(URI.create(arguments[0]), Path.of(arguments[1]), token, timeout);
        for (int index = 3; index < arguments.length; index++) {
            System.out.println(limiter.check("GET /search", arguments[index]));
        }
    }
}
