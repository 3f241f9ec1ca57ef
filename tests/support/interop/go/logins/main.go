// Logins of franz-go over TLS. Arguments: the broker's address, the file with the trusted authority, then mechanism,
// user and password of each login.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func mechanism(name, user, password string) sasl.Mechanism {
	auth := scram.Auth{User: user, Pass: password}
	switch name {
	case "PLAIN":
		return plain.Auth{User: user, Pass: password}.AsMechanism()
	case "SCRAM-SHA-256":
		return auth.AsSha256Mechanism()
	default:
		return auth.AsSha512Mechanism()
	}
}

func logIn(address string, trusted *x509.CertPool, how sasl.Mechanism) string {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.SASL(how), kgo.RequestRetries(0),
		kgo.DialTimeout(time.Minute), kgo.RequestTimeoutOverhead(time.Minute),
		kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}))
	if err != nil {
		return err.Error()
	}
	defer client.Close()
	limited, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err = client.Ping(limited)
	switch {
	case err == nil:
		return "logged in"
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return "refused"
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return "unknown mechanism"
	}
	return err.Error()
}

func main() {
	pem, err := os.ReadFile(os.Args[2])
	if err != nil {
		panic(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(pem)
	for i := 3; i < len(os.Args); i += 3 {
		fmt.Println(logIn(os.Args[1], trusted, mechanism(os.Args[i], os.Args[i+1], os.Args[i+2])))
	}
}
