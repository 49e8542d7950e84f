// Like h2load, by grpc-go: the same unary call again and again, for scripts/bench.py --generator.
//
// With Debian's golang-go and golang-google-grpc-dev:
//
//	GO111MODULE=off GOPATH=/usr/share/gocode go build -o /tmp/grpcload scripts/bench/grpcload.go
package main

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"log"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
)

const prefixBytes = 5 // of a gRPC message in h2load's file: compression flag and length

var (
	requests    = flag.Int64("requests", 1, "calls in all")
	connections = flag.Int("clients", 1, "connections")
	inFlight    = flag.Int("max-concurrent-streams", 1, "calls at a time on each")
	file        = flag.String("data", "", "file with the request, as h2load sends it")
)

// token takes the header "token" from h2load's options; grpc-go sends the others itself.
type token struct{ context context.Context }

func (*token) String() string { return "" }
func (t *token) Set(header string) error {
	if strings.HasPrefix(header, "token: ") {
		t.context = metadata.AppendToOutgoingContext(t.context, "token", header[len("token: "):])
	}
	return nil
}

// rawBytes leaves messages as they are.
type rawBytes struct{}

func (rawBytes) Name() string                        { return "proto" }
func (rawBytes) Marshal(message any) ([]byte, error) { return message.([]byte), nil }
func (rawBytes) Unmarshal(data []byte, into any) error {
	*into.(*int) = len(data)
	return nil
}

func main() {
	caller := token{context.Background()}
	flag.Var(&caller, "header", "only a token is used")
	flag.Parse()
	target, err := url.Parse(flag.Arg(0))
	check(err)
	body, err := os.ReadFile(*file)
	check(err)
	security := grpc.WithInsecure()
	if target.Scheme == "https" { // like h2load, without a look at the certificate
		security = grpc.WithTransportCredentials(
			credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}))
	}
	var opened []*grpc.ClientConn
	for i := 0; i < *connections; i++ {
		connection, err := grpc.Dial(target.Host, security, grpc.WithBlock())
		check(err)
		opened = append(opened, connection)
	}

	var begun, failed int64
	var workers sync.WaitGroup
	began := time.Now()
	for _, connection := range opened {
		for i := 0; i < *inFlight; i++ {
			workers.Add(1)
			go func(connection *grpc.ClientConn) {
				defer workers.Done()
				var answered int
				for atomic.AddInt64(&begun, 1) <= *requests {
					err := connection.Invoke(caller.context, target.Path,
						body[prefixBytes:], &answered, grpc.ForceCodec(rawBytes{}))
					if err != nil {
						atomic.AddInt64(&failed, 1)
						log.Print(err)
					}
				}
			}(connection)
		}
	}
	workers.Wait()
	rate := float64(*requests) / time.Since(began).Seconds()
	fmt.Printf("%.2f req/s; %d succeeded, %d failed, 0 errored\n", rate, *requests-failed, failed)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
