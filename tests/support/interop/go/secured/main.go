// The Go client with TLS: reads /open and prints what it finds, or why it is refused.
//
// Arguments: the server's address, a file with the authority, and one with the client's certificate and key.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/go-zookeeper/zk"
)

const limit = 40 * time.Second

type silent struct{}

func (silent) Printf(string, ...any) {}

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Println("refused:", err)
		os.Exit(1)
	}
	return value
}

func main() {
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(os.Args[2])))
	own := must(tls.LoadX509KeyPair(os.Args[3], os.Args[3]))
	settings := &tls.Config{RootCAs: authorities, Certificates: []tls.Certificate{own}}
	// The library would allow one second, also for the TLS handshake.
	dial := func(network, address string, _ time.Duration) (net.Conn, error) {
		connection, err := tls.DialWithDialer(&net.Dialer{Timeout: limit}, network, address, settings)
		if err != nil {
			must(0, err)
		}
		return connection, nil
	}
	connection, events, err := zk.Connect([]string{os.Args[1]}, limit, zk.WithDialer(dial), zk.WithLogger(silent{}))
	must(0, err)
	end := time.After(limit)
	for {
		select {
		case event := <-events:
			if event.State == zk.StateHasSession {
				data, _, err := connection.Get("/open")
				must(0, err)
				fmt.Println("read:", string(data))
				return
			}
			if event.State == zk.StateDisconnected {
				must(0, zk.ErrConnectionClosed)
			}
		case <-end:
			must(0, zk.ErrNoServer)
		}
	}
}
