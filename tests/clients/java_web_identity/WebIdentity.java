import java.util.HexFormat;
import software.amazon.awssdk.services.kms.KmsClient;

/** The AWS SDK for Java assumes the role that the environment names, and prints random bytes from KMS. */
public class WebIdentity {
  public static void main(String[] arguments) {
    try (KmsClient kms = KmsClient.create()) {
      byte[] made = kms.generateRandom(request -> request.numberOfBytes(8)).plaintext().asByteArray();
      System.out.println(HexFormat.of().formatHex(made));
    }
  }
}
