package agent

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nkeys"

	"github.com/ganglion-mesh/ganglion/internal/lib/passwords"
	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// checkNATS checks the CA and credentials files for an external NATS, and loads the CAs into natsTLS.
func (c *Config) checkNATS() (err error) {
	if len(c.NATS) == 0 && c.NATSCA+c.NATSCreds != "" {
		return errors.New("nats_ca and nats_creds are for existing servers: name these in nats, or remove the two keys")
	}
	if c.natsTLS, err = readCAs(c.NATSCA); err != nil || c.NATSCreds == "" {
		return err
	}
	text, err := readlimit.File(c.NATSCreds, readlimit.Credentials)
	if err != nil {
		return fmt.Errorf("nats_creds: %w", err)
	}
	_, err = nkeys.ParseDecoratedJWT(text)
	if _, kerr := nkeys.ParseDecoratedUserNKey(text); err != nil || kerr != nil {
		return fmt.Errorf("nats_creds %s: it holds no NATS credentials; want the .creds file of a user, as nsc generate creds writes it", c.NATSCreds)
	}
	return nil
}

// readCAs returns a TLS configuration that trusts the CAs in path, or nil if path is empty.
func readCAs(path string) (*tls.Config, error) {
	if path == "" {
		return nil, nil
	}
	text, err := readlimit.File(path, readlimit.Credentials)
	if err != nil {
		return nil, fmt.Errorf("nats_ca: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(textfile.Decode(text)) {
		return nil, fmt.Errorf("nats_ca %s: it holds no certificate; want a PEM file with those of the authorities", path)
	}
	return &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}, nil
}

// describeNATS describes the external servers without their passwords.
func (c *Config) describeNATS() (urls []string, note string) {
	var notes []string
	for _, u := range c.NATS {
		urls = append(urls, passwords.PublicURL(u))
	}
	if !slices.Equal(urls, c.NATS) {
		notes = append(notes, "passwords and tokens are left out: see nats in the agent's configuration")
	}
	if c.NATSCA != "" {
		notes = append(notes, "the servers' authorities are in "+c.NATSCA)
	}
	if c.NATSCreds != "" {
		notes = append(notes, "credentials are in "+c.NATSCreds)
	}
	if len(notes) > 0 {
		note = "on host " + c.Name + ": " + strings.Join(notes, "; ")
	}
	return urls, note
}
