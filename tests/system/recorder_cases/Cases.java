import java.io.IOError;
import java.io.IOException;
import java.math.BigDecimal;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;

/** Records one history for each case. Its name starts with the expected outcome of a strict check. */
public final class Cases {
    private static final class Oops extends NullPointerException {
        private static final long serialVersionUID = 1;
    }

    private static void record(String name, Object written, Callable<Object> read) {
        try (var recorder = new Recorder(name + ".jsonl", "kv", error -> false)) {
            recorder.call("read", "x", null, () -> null);
            recorder.update("write", "x", written, () -> {});
            recorder.call("read", "x", null, () -> written);
            recorder.call("read", "x", null, read);
        } catch (Exception | IOError expected) {
            // only the history counts
        }
    }

    public static void main(String[] arguments) {
        record("valid-set", new LinkedHashSet<>(List.of(10, 9)), () -> new LinkedHashSet<>(List.of(9, 10)));
        record("valid-pair", "\ud83d\ude00", () -> "\ud83d\ude00");
        record("invalid-large", Long.MAX_VALUE, () -> Long.MAX_VALUE - 1);
        record("invalid-precise", 0.1, () -> new BigDecimal("0.10000000000000000001"));
        record("refused-surrogate", "?", () -> "\ud800");
        record("refused-key", Map.of(List.of("a, b"), 1), () -> Map.of(List.of("a", "b"), 1));
        record("refused-keys", Map.of(1, 1), () -> Map.of(1, 1, "1", 1));
        record("refused-nan", 1, () -> Double.NaN);
        record("refused-object", 1, Object::new);
        record("valid-driver", 1, () -> { throw new IOException("not leader"); });
        record("refused-subclass", 1, () -> { throw new Oops(); });
        record("refused-wrapper", 1, () -> { throw new IOException("failed", new NumberFormatException()); });
    }
}
