package trust

import (
	"crypto/x509"
	"fmt"
	"time"
)

// ExpiredError means that a certificate has expired by this host's clock.
type ExpiredError struct {
	Whose         string // the certificate's owner: "host h1", or "mesh main" for the mesh's CA
	Remedy        string // what to do if this host's clock is correct
	Issued, Ended time.Time
	Clock         time.Time // the time that this host's clock showed
}

func (e *ExpiredError) Error() string {
	day := func(t time.Time) string { return t.UTC().Format(time.DateOnly) }
	return fmt.Sprintf("the certificate of %s was valid from %s to %s, and the clock of this host shows %s: "+
		"if the clock is wrong, set it (timedatectl set-ntp true) and restart the agent; if it is right, %s",
		e.Whose, day(e.Issued), day(e.Ended), day(e.Clock), e.Remedy)
}

// CheckValidity returns an *ExpiredError if this identity's certificate or its mesh's CA has expired at now. No host of
// the mesh can then be reached. The start of validity is never enforced, so it is not checked.
func (i *Identity) CheckValidity(now time.Time) error {
	if err := i.CheckAuthority(now); err != nil {
		return err
	}
	return checkNotExpired(i.Certificate(), i.peer, now)
}

// CheckAuthority returns an *ExpiredError if the mesh's CA has expired at now.
func (i *Identity) CheckAuthority(now time.Time) error {
	if ca := i.anchor.ca; now.After(ca.NotAfter) {
		return &ExpiredError{
			Whose: "mesh " + i.cred.MeshName, Issued: ca.NotBefore, Ended: ca.NotAfter, Clock: now,
			Remedy: "create a new mesh (ganglion leave and ganglion init on one host, then join the others) and apply your apps again",
		}
	}
	return nil
}

func checkNotExpired(leaf *x509.Certificate, owner Peer, now time.Time) error {
	if !now.After(leaf.NotAfter) {
		return nil
	}
	return &ExpiredError{
		Whose: "host " + owner.Host, Issued: leaf.NotBefore, Ended: leaf.NotAfter, Clock: now,
		Remedy: "host " + owner.Host + " renews it when it reaches a voter; otherwise run ganglion leave there, then ganglion join",
	}
}
