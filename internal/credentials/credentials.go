// Package credentials finds and reads the certificate with which an operator calls a mesh port.
package credentials

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ganglion-mesh/ganglion/internal/textfile"
	"github.com/ganglion-mesh/ganglion/trust"
)

// The variables that name the certificate, the key and the authority, and the files in which
// ganglion login stores them.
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

// Path returns the file for Vars[i]; empty if there is none. The files of a
// login count only if no variable is set, so that two sets never mix.
func Path(getenv func(string) string, i int) string {
	dir := Dir(getenv)
	if dir == "" || getenv(Vars[0])+getenv(Vars[1])+getenv(Vars[2]) != "" {
		return getenv(Vars[i])
	}
	path := filepath.Join(dir, Files[i])
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return path
}

// TLS reads the credentials for calling a remote mesh port. Peers are verified by
// the mesh's own authority and their role, not by host names: see
// trust.Identity.ClientTLS.
func TLS(getenv func(string) string, addr string) (*tls.Config, error) {
	var pems [3][]byte
	for i, key := range Vars {
		path := Path(getenv, i)
		if path == "" {
			return nil, fmt.Errorf("connect agent %s: %s is not set; https needs GANGLION_CERT, GANGLION_KEY and GANGLION_CA, or ganglion login", addr, key)
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("connect agent %s: %s: %w", addr, key, err)
		}
		pems[i] = textfile.Decode(b)
	}
	peer, err := peerOfPEM(pems[0])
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
	return id.ClientTLS(trust.ALPNH2), nil
}

// peerOfPEM returns the holder of a certificate.
func peerOfPEM(b []byte) (trust.Peer, error) {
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
