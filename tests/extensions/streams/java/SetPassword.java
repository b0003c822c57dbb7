// Changes the SCRAM-SHA-256 password of the user tickwire: java SetPassword.java SERVER PASSWORD
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;

public class SetPassword {
  public static void main(String[] args) throws Exception {
    try (Admin admin = Admin.create(Map.of("bootstrap.servers", args[0]))) {
      var method = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
      admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion("tickwire", method, args[1]))).all().get();
    }
  }
}
