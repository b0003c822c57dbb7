// Watchlist follows a watchlist over gRPC, and prints it once a second. See docs/grpc-watchlists.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	pb "example.com/watchlist/tickwire/v1"
)

const (
	maxSilence = 30 * time.Second
	minBackoff = 500 * time.Millisecond
	maxBackoff = 10 * time.Second
)

func main() {
	if len(os.Args) < 6 {
		log.Fatal("usage: watchlist HOST:PORT CA_FILE TOKEN_FILE FIELD,FIELD... SYMBOL...")
	}
	address, caFile, tokenFile := os.Args[1], os.Args[2], os.Args[3]
	request := &pb.WatchRequest{Fields: strings.Split(os.Args[4], ","), Add: os.Args[5:]}
	tls, err := credentials.NewClientTLSFromFile(caFile, "")
	if err != nil {
		log.Fatal(err)
	}

	var table Table
	go printEverySecond(&table)

	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		token, err := os.ReadFile(tokenFile)
		if err != nil {
			log.Fatal(err)
		}

		err = watch(address, tls, strings.TrimSpace(string(token)), request, &table)
		if hadResponse := table.EndCall(); hadResponse {
			backoff = minBackoff
		}

		if isPermanent(err) {
			log.Fatal(err)
		}
		log.Print("calling again after: ", err)
		time.Sleep(backoff/2 + rand.N(backoff/2))
	}
}

// watch makes one call, and returns the reason for its end.
func watch(address string, tls credentials.TransportCredentials, token string, req *pb.WatchRequest, t *Table) error {
	// Each call has its own connection, because that of a silent call may be dead.
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(tls))
	if err != nil {
		return err
	}
	defer conn.Close()

	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	silence := time.AfterFunc(maxSilence, func() { cancel(errors.New("the server is silent")) })
	defer silence.Stop()

	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	call, err := pb.NewWatchlistServiceClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	// Send returns io.EOF if the call has ended, and Recv then returns the status.
	for err = call.Send(req); err == nil || err == io.EOF; {
		var response *pb.WatchResponse
		if response, err = call.Recv(); err != nil {
			break
		}
		silence.Reset(maxSilence)
		t.Apply(response)
		if response.Ping != 0 {
			err = call.Send(&pb.WatchRequest{Pong: response.Ping})
		}
	}
	return errors.Join(err, context.Cause(ctx))
}

// isPermanent reports whether another call cannot help. See docs/codes.md.
func isPermanent(err error) bool {
	var reason string
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			reason = info.Reason
		}
	}

	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied, codes.Unimplemented:
		return true
	case codes.Unauthenticated:
		return reason != "token_expired"
	default:
		// Another call would end the session on the user's other device.
		return reason == "session_limit"
	}
}

func printEverySecond(table *Table) {
	for range time.Tick(time.Second) {
		line := []any{}
		for _, row := range table.Rows() {
			values, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(row.Values)
			if err != nil {
				log.Fatal(err)
			}
			line = append(line, map[string]any{"live": row.Live, "values": json.RawMessage(values)})
		}
		if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
			log.Fatal(err)
		}
	}
}
