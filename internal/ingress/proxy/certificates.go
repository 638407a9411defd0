package proxy

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// certificateSet holds the parsed certificates from one call of SetCertificates.
type certificateSet struct {
	names  map[string]*tls.Certificate
	parsed map[[sha256.Size]byte]parsedPEM
}

type parsedPEM struct {
	certificate *tls.Certificate
	err         error
}

// SetCertificates replaces all certificates. A key is the name of a route, and a value is PEM
// with the chain and the private key. The error lists the names whose PEM is unusable; all other
// names are served.
func (s *Server) SetCertificates(pems map[string][]byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.certificates.Load()
	next := &certificateSet{names: map[string]*tls.Certificate{}, parsed: map[[sha256.Size]byte]parsedPEM{}}
	var errs []error

	for _, name := range slices.Sorted(maps.Keys(pems)) {
		digest := sha256.Sum256(pems[name])
		p, known := old.parsed[digest]
		if !known {
			certificate, err := tls.X509KeyPair(pems[name], pems[name])
			p = parsedPEM{&certificate, err}
		}
		next.parsed[digest] = p
		if p.err != nil {
			errs = append(errs, fmt.Errorf("read the certificate of %s: %w", name, p.err))
			continue
		}
		next.names[normalizeName(name)] = p.certificate
	}

	s.certificates.Store(next)
	return errors.Join(errs...)
}

// certificateFor returns the certificate for a TLS handshake, or the default certificate for an unknown name. Without a
// default it returns nil, which crypto/tls reports as unrecognized_name.
func (s *Server) certificateFor(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	names := s.certificates.Load().names
	return cmp.Or(lookupByName(names, hostName(hello.ServerName)), names[s.routing.Load().DefaultCertificate]), nil
}
