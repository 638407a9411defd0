package trust

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// TestExpiredCertificateErrorNamesOwnerDatesAndRemedy: the error names whose certificate it is, its dates,
// the clock and the remedy.
func TestExpiredCertificateErrorNamesOwnerDatesAndRemedy(t *testing.T) {
	a := newMesh(t, "mesh-a")
	id := a.identityAt(t, "h1", RoleAgent, time.Now())
	if err := id.CheckValidity(time.Now()); err != nil {
		t.Errorf("valid identity: %v", err)
	}
	if err := id.CheckValidity(time.Date(1971, 1, 1, 0, 0, 0, 0, time.UTC)); err != nil {
		t.Errorf("a clock that is behind shuts nobody out: %v", err)
	}
	late := time.Now().Add(longValidity + 48*time.Hour)
	short := a.identityAt(t, "h2", RoleAgent, time.Now().Add(-longValidity))
	for whose, err := range map[string]error{"mesh ": id.CheckValidity(late), "host h2": short.CheckValidity(time.Now().Add(time.Minute))} {
		var expired *ExpiredError
		if !errors.As(err, &expired) {
			t.Fatalf("%s: %v", whose, err)
		}
		for _, want := range []string{
			"the certificate of " + whose, expired.Ended.Format(time.DateOnly),
			expired.Clock.Format(time.DateOnly), "timedatectl", "ganglion leave",
		} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q does not say %q", err, want)
			}
		}
	}
}

// TestCertificateSignedWithASlowClockStaysValidAfterItIsCorrected: the certificate stays valid after the clock is corrected.
func TestCertificateSignedWithASlowClockStaysValidAfterItIsCorrected(t *testing.T) {
	a, err := newAuthorityAt("mesh-a", "main", time.Now().Add(20*longValidity))
	if err != nil {
		t.Fatal(err)
	}
	csr, _, err := NewCSR("h1")
	if err != nil {
		t.Fatal(err)
	}
	pem, err := a.Sign(csr, "h1", RoleAgent)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := parseCert(pem)
	if err != nil {
		t.Fatal(err)
	}
	if leaf.NotAfter.Before(time.Now().Add(21*longValidity - time.Hour)) {
		t.Errorf("it ends on %s", leaf.NotAfter)
	}
}
