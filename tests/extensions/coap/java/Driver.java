// Californium as a program that clients.mjs drives. Arguments: the scheme, and then the name and the secret of a key, or the PEM files of the
// authority and of the client.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.TimeUnit;
import org.eclipse.californium.core.CoapClient;
import org.eclipse.californium.core.CoapHandler;
import org.eclipse.californium.core.CoapResponse;
import org.eclipse.californium.core.coap.CoAP;
import org.eclipse.californium.core.coap.Request;
import org.eclipse.californium.core.config.CoapConfig;
import org.eclipse.californium.core.network.CoapEndpoint;
import org.eclipse.californium.elements.Connector;
import org.eclipse.californium.elements.UDPConnector;
import org.eclipse.californium.elements.config.Configuration;
import org.eclipse.californium.elements.config.TcpConfig;
import org.eclipse.californium.elements.config.UdpConfig;
import org.eclipse.californium.elements.tcp.netty.TcpClientConnector;
import org.eclipse.californium.elements.tcp.netty.TlsClientConnector;
import org.eclipse.californium.elements.util.SslContextUtil;
import org.eclipse.californium.scandium.DTLSConnector;
import org.eclipse.californium.scandium.config.DtlsConfig;
import org.eclipse.californium.scandium.config.DtlsConnectorConfig;
import org.eclipse.californium.scandium.dtls.pskstore.AdvancedSinglePskStore;

public class Driver {
    public static void main(String[] args) throws Exception {
        Configuration config = new Configuration(CoapConfig.DEFINITIONS, UdpConfig.DEFINITIONS, TcpConfig.DEFINITIONS, DtlsConfig.DEFINITIONS);
        config.set(DtlsConfig.DTLS_ROLE, DtlsConfig.DtlsRole.CLIENT_ONLY);
        // Several threads could swap two notifications, and the older one would be dropped.
        config.set(CoapConfig.PROTOCOL_STAGE_THREAD_COUNT, 1);
        if (System.getenv("REPEAT_QUICKLY") != null) {
            config.set(CoapConfig.ACK_TIMEOUT, 50, TimeUnit.MILLISECONDS).set(CoapConfig.ACK_TIMEOUT_SCALE, 1f).set(CoapConfig.MAX_RETRANSMIT, 300);
            config.set(DtlsConfig.DTLS_RETRANSMISSION_TIMEOUT, 200, TimeUnit.MILLISECONDS).set(DtlsConfig.DTLS_MAX_RETRANSMISSIONS, 10);
        }
        CoapEndpoint endpoint = new CoapEndpoint.Builder().setConfiguration(config).setConnector(connector(args, config)).build();
        endpoint.start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] fields = line.split("\t", -1);
            CoapClient client = new CoapClient(fields[2]).setEndpoint(endpoint);
            if (fields[1].equals("OBSERVE")) {
                client.observe(new Printer(fields[0]));
            } else {
                Request request = new Request(CoAP.Code.valueOf(fields[1]));
                if (!fields[3].isEmpty()) request.setPayload(fields[3]);
                client.advanced(new Printer(fields[0]), request);
            }
        }
        System.exit(0);
    }

    static Connector connector(String[] args, Configuration config) throws Exception {
        switch (args[0]) {
            case "coap":
                return new UDPConnector(new InetSocketAddress(0), config);
            case "coap+tcp":
                return new TcpClientConnector(config);
            case "coaps":
                var key = new AdvancedSinglePskStore(args[1], args[2].getBytes(StandardCharsets.UTF_8));
                return new DTLSConnector(DtlsConnectorConfig.builder(config).setAdvancedPskStore(key).build());
            default:
                var trusted = SslContextUtil.loadTrustedCertificates(args[1], null, null);
                var own = SslContextUtil.loadCredentials(args[2], null, null, null);
                var context = SslContextUtil.createSSLContext("client", own.getPrivateKey(), own.getCertificateChain(), trusted);
                return new TlsClientConnector(context, config);
        }
    }

    record Printer(String number) implements CoapHandler {
        @Override
        public void onLoad(CoapResponse response) {
            String topic = String.join("/", response.getOptions().getLocationPath());
            System.out.println(String.join("\t", number, response.getCode().text, topic, response.getResponseText()));
        }

        @Override
        public void onError() {
            System.out.println(number + "\tfailed\t\t");
        }
    }
}
