import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.ToNumberPolicy;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import kotlin.Unit;
import okhttp3.OkHttpClient;
import org.phoenixframework.Channel;
import org.phoenixframework.Defaults;
import org.phoenixframework.Message;
import org.phoenixframework.Presence;
import org.phoenixframework.Push;
import org.phoenixframework.Socket;

/** A driver for JavaPhoenixClient. The protocol of drivers is described in adapters/driver.mjs. */
public final class Driver {
  private static final long TIMEOUT_MS = 10_000;
  /** Keeps integers as integers. */
  private static final Gson GSON = new GsonBuilder().serializeNulls().setObjectToNumberStrategy(ToNumberPolicy.LONG_OR_DOUBLE).create();
  private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);

  private Socket socket;
  private final Map<String, Channel> channels = new ConcurrentHashMap<>();
  /** The presence list of each topic, copied when the library changes it, because another thread reads it. */
  private final Map<String, JsonElement> present = new ConcurrentHashMap<>();
  /** The last position of each ticker, for its next join. */
  private final Map<String, Map<String, Object>> last = new ConcurrentHashMap<>();
  private final Map<String, Object> asked = new ConcurrentHashMap<>();

  private static synchronized void tell(Object... pairs) {
    Map<String, Object> message = new LinkedHashMap<>();
    for (int i = 0; i < pairs.length; i += 2) message.put((String) pairs[i], pairs[i + 1]);
    OUT.println(GSON.toJson(message));
  }

  /** Reports the result of a push once, and then releases the latch. */
  private static CountDownLatch answer(Object id, Push push) {
    CountDownLatch done = new CountDownLatch(1);
    // After a reconnect the library sends the join again with the same hooks.
    AtomicBoolean answered = new AtomicBoolean();
    for (String status : new String[] {"ok", "error", "timeout"}) {
      push.receive(status, message -> {
        if (!answered.getAndSet(true)) tell("id", id, "status", status, "response", message.getPayload());
        done.countDown();
        return Unit.INSTANCE;
      });
    }
    // If the reply arrived while the hooks were being added, none or only one of them has seen it.
    Message received = push.getReceivedMessage();
    if (received != null && !answered.getAndSet(true)) {
      tell("id", id, "status", received.getStatus(), "response", received.getPayload());
      done.countDown();
    }
    return done;
  }

  private void connect(Map<String, Object> command) {
    socket = new Socket(
        command.get("url") + "/websocket", map(command.get("params")), Defaults.VSN,
        Defaults.INSTANCE.getEncode(), Defaults.INSTANCE.getDecode(), new OkHttpClient());
    socket.setReconnectAfterMs(tries -> 50L);
    socket.setRejoinAfterMs(tries -> 50L);
    socket.onOpen(() -> {
      if (!command.containsKey("open")) tell("id", command.get("id"), "status", "ok", "response", null);
      command.put("open", true);
      return Unit.INSTANCE;
    });
    socket.connect();
  }

  private void join(Map<String, Object> command) throws InterruptedException {
    String topic = (String) command.get("topic");
    boolean resume = Boolean.TRUE.equals(command.get("resume"));
    Channel channel = socket.channel(topic, () -> {
      Map<String, Object> position = last.get(topic);
      if (!resume || position == null) return map(command.get("params"));
      asked.put(topic, position);
      return Map.of("since", position);
    });
    channel.onMessage(message -> {
      String event = message.getEvent();
      if (!event.startsWith("phx_") && !event.startsWith("chan_reply_")) {
        follow(topic, message.getPayload());
        tell("topic", topic, "event", event, "payload", message.getPayload());
      }
      return message;
    });
    channels.put(topic, channel);
    Presence presence = new Presence(channel, Presence.Options.Companion.getDefaults());
    presence.onSync(() -> {
      present.put(topic, GSON.toJsonTree(presence.getState()));
      return Unit.INSTANCE;
    });
    // The hooks must exist before the join is sent, because the library loses a reply that arrives while one is being added.
    Push push = channel.getJoinPush$JavaPhoenixClient();
    push.receive("ok", message -> {
      follow(topic, message.getPayload());
      tell("topic", topic, "joined", message.getPayload(), "asked", asked.remove(topic));
      return Unit.INSTANCE;
    });
    CountDownLatch done = answer(command.get("id"), push);
    channel.join(TIMEOUT_MS);
    // The library's list of channels must not change while its other thread iterates over it for a message.
    done.await();
  }

  private void follow(String topic, Map<String, Object> payload) {
    if (payload.get("epoch") instanceof String epoch && payload.get("seq") instanceof Number seq) {
      last.put(topic, Map.of("epoch", epoch, "seq", seq.longValue()));
    }
  }

  private void obey(Map<String, Object> command) throws InterruptedException {
    Channel channel = command.containsKey("topic") ? channels.get(command.get("topic")) : null;
    switch ((String) command.get("do")) {
      case "connect" -> connect(command);
      case "join" -> join(command);
      case "push" -> answer(command.get("id"), channel.push((String) command.get("event"), map(command.get("payload")), TIMEOUT_MS));
      case "cast" -> {
        channel.push((String) command.get("event"), map(command.get("payload")), TIMEOUT_MS);
        tell("id", command.get("id"), "status", "ok", "response", null);
      }
      case "present" -> tell("id", command.get("id"), "status", "ok", "response", present.get(command.get("topic")));
      case "leave" -> answer(command.get("id"), channel.leave(TIMEOUT_MS));
      default -> throw new IllegalArgumentException("unknown command " + command);
    }
  }

  @SuppressWarnings("unchecked")
  private static Map<String, Object> map(Object value) {
    return value == null ? Map.of() : (Map<String, Object>) value;
  }

  public static void main(String[] args) throws Exception {
    Driver driver = new Driver();
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      driver.obey(map(GSON.fromJson(line, Object.class)));
    }
    // The library's timers and OkHttp's threads would keep the process alive for minutes.
    System.exit(0);
  }
}
