package trust

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
)

// ServerTLSForStandardClients returns a server configuration for standard TLS clients, which check the server's certificate against the address
// that they dialled. For each handshake it reissues this host's certificate with extra names: the server name that the
// client requests, the connection's local address, and the addresses that the second callback returns. The key and the
// identity stay the same, so hosts verify it like any other certificate.
//
// If the authority callback returns no usable CA, the host's certificate is used unchanged.
func (i *Identity) ServerTLSForStandardClients(authority func() Authority, extraIPs func() []net.IP) *tls.Config {
	c := i.ServerTLS()
	c.ClientAuth = tls.RequireAnyClientCert
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		return i.anchor.verifyPeer(cs, x509.ExtKeyUsageClientAuth, i.allowedCallerRoles(ALPNH2), i.ExpiryCheckTime())
	}
	c.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		hostCert, ips := &i.current().chain, extraIPs()
		if local, ok := hello.Conn.LocalAddr().(*net.TCPAddr); ok {
			ips = append(slices.Clone(ips), local.IP)
		}
		if named, err := authority().reissueWithNames(hostCert, hello.ServerName, ips); err == nil {
			return named, nil
		}
		return hostCert, nil
	}
	return c
}

// reissueWithNames reissues the host's server certificate so that it is also valid for the given IP addresses, and for the
// DNS name unless that is empty.
func (a Authority) reissueWithNames(hostCert *tls.Certificate, name string, ips []net.IP) (*tls.Certificate, error) {
	ca, key, err := a.parse()
	if err != nil {
		return nil, err
	}

	leaf := hostCert.Leaf
	tmpl, err := certTemplate(leaf.NotBefore, leaf.Subject.CommonName)
	if err != nil {
		return nil, err
	}
	tmpl.NotBefore, tmpl.NotAfter = leaf.NotBefore, leaf.NotAfter
	tmpl.URIs, tmpl.DNSNames, tmpl.IPAddresses = leaf.URIs, leaf.DNSNames, ips
	tmpl.KeyUsage, tmpl.ExtKeyUsage = x509.KeyUsageDigitalSignature, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	if name != "" && len(name) <= 253 && !strings.Contains(name, "*") {
		tmpl.DNSNames = append(slices.Clone(leaf.DNSNames), name)
	}

	der, err := x509.CreateCertificate(rand.Reader, tmpl, ca, leaf.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate for %.80q: %w", name, err)
	}
	return &tls.Certificate{Certificate: [][]byte{der, ca.Raw}, PrivateKey: hostCert.PrivateKey}, nil
}
