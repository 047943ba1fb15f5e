import java.io.Closeable;
import java.io.FileOutputStream;
import java.io.IOError;
import java.io.IOException;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.function.Predicate;
import java.util.regex.Pattern;

/**
 * A recorder of histories for {@code splitbrain check}. Copy this file into your project; it needs Java 17.
 *
 * <p>Threads may share it, and each is one client. Each event is written at once, so a killed process leaves a usable
 * file. Values are null, strings, numbers, booleans, and collections or maps of those. Any other value is recorded as a
 * RecorderError, which fails a strict check, and throws an IOError.
 */
public final class Recorder implements Closeable {
    /** A request without a result. */
    public interface Update {
        void run() throws Exception;
    }

    /** Throw this if a cas found another value. */
    public static final class Mismatch extends Exception {
        private static final long serialVersionUID = 1;
    }

    /** A value that is already encoded. */
    private record Json(String text) {}

    /** The classes that may be programming or decoding errors. */
    private static final Pattern PROGRAM_ERROR = Pattern.compile(
            "^java\\.(lang|util|util\\.zip|nio|nio\\.charset)\\.(?!Runtime)\\w+(Exception|Error)$"
                    + "|Json|JSON|Pars|Decod|Format|[sS]erializ|Unmarshal|Malformed|Corrupt|Checksum|ProtocolBuffer");
    private static final int CAUSES_MAX = 50; // causes may form a cycle

    private final FileOutputStream file;
    private final Predicate<Throwable> isDefinite;
    private final ThreadLocal<Long> process = new ThreadLocal<>();
    private final long startNs = System.nanoTime();
    private long index;
    private long timeNs;

    /**
     * Creates a history for a model such as "kv".
     *
     * @param isDefinite whether an exception guarantees that the operation can never take effect
     * @param fields what results and errors mean, such as "assume=irrelevant-results"
     */
    public Recorder(String path, String model, Predicate<Throwable> isDefinite, String... fields) throws IOException {
        this.file = new FileOutputStream(path);
        this.isDefinite = isDefinite;
        write(Map.of("splitbrain", "history", "version", 1, "model", model, "fields", List.of(fields)));
    }

    /** Records an operation that has a result. After an exception that is not definite, its outcome is unknown. */
    public <T> T call(String f, Object key, Object value, Callable<T> request) throws Exception {
        try {
            key = new Json(json(key));
            value = new Json(json(value));
        } catch (RuntimeException | StackOverflowError error) {
            record("invoke", f, null, value == null ? null : List.of(), null); // a write needs a value
            throw recordOwnError("fail", f, null, error);
        }
        record("invoke", f, key, value, null);
        T result;
        try {
            result = request.call();
        } catch (Mismatch mismatch) {
            record("fail", f, key, value, "mismatch");
            throw mismatch;
        } catch (Throwable error) {
            record(isDefinite.test(error) ? "fail" : "info", f, key, value, describe(error));
            throw error;
        }
        try {
            record("ok", f, key, new Json(json(result)), null);
        } catch (RuntimeException | StackOverflowError error) {
            throw recordOwnError("info", f, key, error);
        }
        return result;
    }

    /** Records an operation that has no result, such as a write. */
    public void update(String f, Object key, Object value, Update request) throws Exception {
        call(f, key, value, () -> {
            request.run();
            return value;
        });
    }

    @Override
    public void close() throws IOException {
        file.close();
    }

    private IOError recordOwnError(String type, String f, Object key, Throwable error) {
        String reason = error instanceof IllegalArgumentException ? error.getMessage() : error.toString();
        record(type, f, key, null, "RecorderError: " + reason);
        return new IOError(error);
    }

    /** Returns "Type: message", followed by any programming or decoding error that this one extends or wraps. */
    private static String describe(Throwable error) {
        String message = error.getLocalizedMessage();
        String text = error.getClass().getName() + (message == null ? "" : ": " + message);
        Throwable cause = error;
        for (int depth = 0; cause != null && depth < CAUSES_MAX; depth++, cause = cause.getCause()) {
            for (Class<?> type = cause.getClass(); type != null; type = type.getSuperclass()) {
                if (PROGRAM_ERROR.matcher(type.getName()).find() && !text.contains(type.getName())) {
                    text += " (from " + type.getName() + ")";
                }
            }
        }
        return text;
    }

    private synchronized void record(String type, String f, Object key, Object value, String error) {
        if (process.get() == null) {
            process.set(index);
        }
        timeNs = Math.max(System.nanoTime() - startNs, timeNs + 1); // equal times would count as concurrent
        Map<String, Object> event = new LinkedHashMap<>();
        event.put("index", index);
        event.put("time_ns", timeNs);
        event.put("process", process.get());
        event.put("type", type);
        event.put("f", f);
        event.put("key", key);
        event.put("value", value);
        event.put("error", error == null ? null : new Json(quote(error)));
        write(event);
        index++;
        if (type.equals("info")) {
            process.remove(); // that operation may still be running, so the next one needs a new process
        }
    }

    private void write(Map<String, Object> line) {
        try {
            file.write((json(line) + "\n").getBytes(StandardCharsets.UTF_8));
        } catch (IOException | IllegalArgumentException error) {
            throw new IOError(error); // no Exception, which a client would take for a failed request
        }
    }

    /** Encodes a value, or rejects it if another value could get the same text, since a stale read would then pass. */
    private static String json(Object value) {
        if (value instanceof Json encoded) {
            return encoded.text();
        }
        if (value == null || value instanceof Boolean || isFiniteNumber(value)) {
            return String.valueOf(value);
        }
        if (value instanceof Map<?, ?> map) {
            var members = new LinkedHashMap<String, String>();
            map.forEach((key, member) -> {
                String name = json(nameOf(key));
                if (members.put(name, name + ":" + json(member)) != null) {
                    throw unrecordable("a map with two keys " + name);
                }
            });
            return "{" + String.join(",", members.values()) + "}";
        }
        if (value instanceof Iterable<?> collection) {
            var elements = new ArrayList<String>();
            collection.forEach(element -> elements.add(json(element)));
            if (value instanceof Set<?> set) { // equal sets may iterate in different orders
                boolean isNumeric = set.stream().allMatch(Recorder::isFiniteNumber);
                elements.sort(isNumeric ? Comparator.comparing(BigDecimal::new) : Comparator.naturalOrder());
            }
            return "[" + String.join(",", elements) + "]";
        }
        if (value instanceof String text) {
            if (!StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
                throw unrecordable("a string with a lone surrogate");
            }
            return quote(text);
        }
        throw unrecordable(value instanceof Number ? value + " of " + value.getClass() : value.getClass().toString());
    }

    /** Only the JDK's numbers are known to print all their digits. */
    private static boolean isFiniteNumber(Object value) {
        return value instanceof Number
                && value.getClass().getName().startsWith("java.")
                && !Set.of("NaN", "Infinity", "-Infinity").contains(value.toString());
    }

    private static String nameOf(Object key) {
        if (key instanceof Enum<?> constant) {
            return constant.name();
        }
        boolean isText = key instanceof String || key instanceof Character || key instanceof UUID;
        if (isText || key instanceof Boolean || isFiniteNumber(key)) {
            return key.toString();
        }
        throw unrecordable("the map key " + key);
    }

    private static String quote(String text) {
        var quoted = new StringBuilder("\"");
        for (char c : text.toCharArray()) {
            quoted.append(c < ' ' || c == '"' || c == '\\' ? String.format("\\u%04x", (int) c) : c);
        }
        return quoted.append('"').toString();
    }

    private static IllegalArgumentException unrecordable(String what) {
        return new IllegalArgumentException(what + " cannot be recorded; convert it to a well-formed string or a list");
    }
}
