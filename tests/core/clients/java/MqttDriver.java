import com.google.gson.Gson;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.eclipse.paho.client.mqttv3.IMqttMessageListener;
import org.eclipse.paho.client.mqttv3.MqttClient;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

/** A client with Eclipse Paho. The arguments and lines are described in adapters/mqtt.mjs. */
public final class MqttDriver {
  private record Message(String topic, String payload, int qos, boolean retain) {}

  public static void main(String[] args) throws Exception {
    Gson gson = new Gson();
    PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    MqttClient client = new MqttClient("tcp://127.0.0.1:" + args[0], args[1], new MemoryPersistence());
    MqttConnectOptions options = new MqttConnectOptions();
    options.setCleanSession(false);
    client.connect(options);
    String[] topics = Arrays.copyOfRange(args, 2, args.length);
    int[] qos = new int[topics.length];
    Arrays.fill(qos, 1);
    IMqttMessageListener[] listeners = new IMqttMessageListener[topics.length];
    Arrays.fill(listeners, (IMqttMessageListener) (topic, message) -> {
      String payload = new String(message.getPayload(), StandardCharsets.UTF_8);
      out.println(gson.toJson(new Message(topic, payload, message.getQos(), message.isRetained())));
    });
    client.subscribe(topics, qos, listeners);
    out.println("subscribed");
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      Message message = gson.fromJson(line, Message.class);
      client.publish(message.topic(), message.payload().getBytes(StandardCharsets.UTF_8), message.qos(), message.retain());
    }
    client.disconnect();
    client.close();
  }
}
