import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.google.protobuf.util.JsonFormat;
import com.google.rpc.ErrorInfo;
import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.TlsChannelCredentials;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.StreamObserver;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import tickwire.v1.Watchlist.WatchRequest;
import tickwire.v1.Watchlist.WatchResponse;
import tickwire.v1.WatchlistServiceGrpc;

/** Follows a watchlist over gRPC, and prints it once a second. See docs/grpc-watchlists.md. */
public final class Watch {
  private static final long MAX_SILENCE_MS = 30_000;
  private static final long MIN_BACKOFF_MS = 500;
  private static final long MAX_BACKOFF_MS = 10_000;

  public static void main(String[] args) throws IOException, InterruptedException {
    if (args.length < 5) {
      System.err.println("usage: Watch HOST:PORT CA_FILE TOKEN_FILE FIELD,FIELD... SYMBOL...");
      System.exit(1);
    }
    ChannelCredentials tls = TlsChannelCredentials.newBuilder().trustManager(new File(args[1])).build();
    WatchRequest request = WatchRequest.newBuilder()
        .addAllFields(List.of(args[3].split(",")))
        .addAllAdd(List.of(args).subList(4, args.length))
        .build();

    Table table = new Table();
    Thread printer = new Thread(() -> printEverySecond(table));
    printer.setDaemon(true);
    printer.start();

    for (long backoff = MIN_BACKOFF_MS; ; backoff = Math.min(2 * backoff, MAX_BACKOFF_MS)) {
      String token = Files.readString(Path.of(args[2])).strip();
      // Each call has its own connection, because that of a silent call may be dead.
      ManagedChannel channel = Grpc.newChannelBuilder(args[0], tls).build();
      Throwable error = watch(channel, token, request, table);
      if (table.endCall()) {
        backoff = MIN_BACKOFF_MS;
      }
      channel.shutdownNow();

      if (isPermanent(error)) {
        System.err.println(error);
        System.exit(1);
      }
      System.err.println("calling again after: " + error + (error.getCause() == null ? "" : ": " + error.getCause()));
      Thread.sleep(ThreadLocalRandom.current().nextLong(backoff / 2, backoff));
    }
  }

  /** Makes one call, and returns the reason for its end. */
  private static Throwable watch(ManagedChannel channel, String token, WatchRequest request, Table table)
      throws InterruptedException {
    Metadata headers = new Metadata();
    headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
    Inbox inbox = new Inbox();
    StreamObserver<WatchRequest> call = WatchlistServiceGrpc.newStub(channel)
        .withInterceptors(MetadataUtils.newAttachHeadersInterceptor(headers))
        .watch(inbox);
    call.onNext(request);

    while (true) {
      Object event = inbox.events.poll(MAX_SILENCE_MS, TimeUnit.MILLISECONDS);
      if (!(event instanceof WatchResponse response)) {
        return event instanceof Throwable error ? error : new IOException("the server is silent");
      }
      table.apply(response);
      if (response.getPing() != 0) {
        call.onNext(WatchRequest.newBuilder().setPong(response.getPing()).build());
      }
    }
  }

  /** Passes responses, and then an error, to the thread of the call. The queue stays short, thanks to the pings. */
  private static final class Inbox implements StreamObserver<WatchResponse> {
    final BlockingQueue<Object> events = new LinkedBlockingQueue<>();

    @Override public void onNext(WatchResponse response) { events.add(response); }
    @Override public void onError(Throwable error) { events.add(error); }
    @Override public void onCompleted() { events.add(new IOException("the server has ended the call")); }
  }

  /** Returns whether another call cannot help. See docs/codes.md. */
  private static boolean isPermanent(Throwable error) throws InvalidProtocolBufferException {
    Status status = Status.fromThrowable(error);
    String reason = "";
    for (Any detail : StatusProto.fromStatusAndTrailers(status, Status.trailersFromThrowable(error)).getDetailsList()) {
      if (detail.is(ErrorInfo.class)) {
        reason = detail.unpack(ErrorInfo.class).getReason();
      }
    }

    return switch (status.getCode()) {
      case INVALID_ARGUMENT, PERMISSION_DENIED, UNIMPLEMENTED -> true;
      case UNAUTHENTICATED -> !reason.equals("token_expired");
      // Another call would end the session on the user's other device.
      default -> reason.equals("session_limit");
    };
  }

  private static void printEverySecond(Table table) {
    JsonFormat.Printer json = JsonFormat.printer().preservingProtoFieldNames().omittingInsignificantWhitespace();
    try {
      while (true) {
        Thread.sleep(1000);
        StringJoiner line = new StringJoiner(",", "[", "]");
        for (Table.Row row : table.rows()) {
          line.add("{\"live\":" + row.live() + ",\"values\":" + json.print(row.values()) + "}");
        }
        System.out.println(line);
      }
    } catch (InterruptedException | InvalidProtocolBufferException error) {
      throw new IllegalStateException(error);
    }
  }
}
