package trust

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"time"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use SignPayload.
func (a Authority) Seal(purpose string, payload []byte) ([]byte, error) {
	return a.SignPayload(purpose, payload)
}

// Deprecated: Use RenewalTime.
func Due(cert *x509.Certificate) time.Time { return RenewalTime(cert) }

// Deprecated: Use VerifyCASignature.
func (i *Identity) CheckSealed(purpose string, payload, sig []byte) error {
	return i.VerifyCASignature(purpose, payload, sig)
}

// Deprecated: Use ExpiryCheckTime.
func (i *Identity) Now() time.Time { return i.ExpiryCheckTime() }

// Deprecated: Use ReceiveAndVerify.
func (i *Identity) Receive(conn *tls.Conn, purpose string, v any) (signedByCA bool, err error) {
	return i.ReceiveAndVerify(conn, purpose, v)
}

// Deprecated: Use SetExpiryCheckTime.
func (i *Identity) SetTime(t time.Time) { i.SetExpiryCheckTime(t) }

// Deprecated: Use ServerTLSForStandardClients.
func (i *Identity) StockTLS(authority func() Authority, extraIPs func() []net.IP) *tls.Config {
	return i.ServerTLSForStandardClients(authority, extraIPs)
}
