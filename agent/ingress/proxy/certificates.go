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

// certificates is the result of one call of SetCertificates.
type certificates struct {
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
	next := &certificates{names: map[string]*tls.Certificate{}, parsed: map[[sha256.Size]byte]parsedPEM{}}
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
		next.names[tableName(name)] = p.certificate
	}
	s.certificates.Store(next)
	return errors.Join(errs...)
}

// certificate returns the default for an unknown name. Without one it returns nil, which
// crypto/tls reports as unrecognized_name.
func (s *Server) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	names := s.certificates.Load().names
	return cmp.Or(byName(names, hostName(hello.ServerName)), names[s.routing.Load().DefaultCertificate]), nil
}
