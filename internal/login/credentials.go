// Package login keeps the logins of an operator, and chooses the agent and the certificate for a command.
package login

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/lib/readlimit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/trust"
)

// Vars are the environment variables that name the certificate, the key and the CA. Files are the names under which
// ganglion login stores them, in the same order.
var (
	Vars  = [3]string{"GANGLION_CERT", "GANGLION_KEY", "GANGLION_CA"}
	Files = [3]string{"cert.pem", "key.pem", "ca.pem"}
)

// Dir returns the default directory of the credentials; empty if the user has no home.
func Dir(getenv func(string) string) string {
	if dir := getenv("XDG_CONFIG_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "ganglion")
	}
	if home := getenv("HOME"); home != "" {
		return filepath.Join(home, ".config", "ganglion")
	}
	return ""
}

// Identity reads the credentials for calling a remote agent. Its ClientTLS verifies hosts by the mesh's own CA and their
// role, not by host names.
func (e AgentEndpoint) Identity() (*trust.Identity, error) {
	addr := e.Addr
	var pems [3][]byte
	for i, key := range Vars {
		path := e.Files[i]
		if path == "" {
			return nil, fmt.Errorf("connect agent %s: %s is not set; https needs GANGLION_CERT, GANGLION_KEY and GANGLION_CA, or ganglion login", addr, key)
		}
		b, err := readlimit.File(path, readlimit.Credentials)
		if err != nil {
			return nil, fmt.Errorf("connect agent %s: %s: %w", addr, key, err)
		}
		pems[i] = textfile.Decode(b)
	}

	peer, err := certificateHolder(pems[0])
	if err != nil {
		return nil, fmt.Errorf("connect agent %s: GANGLION_CERT: %w", addr, err)
	}

	id, err := trust.NewIdentity(trust.Credentials{
		MeshID: peer.MeshID, Role: peer.Role, Host: peer.Host,
		CertPEM: pems[0], KeyPEM: pems[1], CAPEM: pems[2],
	})
	if err != nil {
		return nil, fmt.Errorf("connect agent %s: %w", addr, err)
	}
	return id, nil
}

// TLS returns the target's credentials as the TLS configuration of an HTTP/2 client.
func (e AgentEndpoint) TLS() (*tls.Config, error) {
	id, err := e.Identity()
	if err != nil {
		return nil, err
	}
	return id.ClientTLS(trust.ALPNH2), nil
}

// certificateHolder returns the mesh, role and name that a PEM certificate was issued to.
func certificateHolder(b []byte) (trust.Peer, error) {
	block, _ := pem.Decode(b)
	if block == nil || block.Type != "CERTIFICATE" {
		return trust.Peer{}, fmt.Errorf("the file holds no certificate in PEM form")
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return trust.Peer{}, err
	}
	return trust.PeerOf(tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}})
}
