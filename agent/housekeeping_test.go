package agent

import (
	"strings"
	"testing"
	"time"
)

func TestCertificateNote(t *testing.T) {
	id, _, err := found("test", "h1")
	if err != nil {
		t.Fatal(err)
	}
	if note := certificateNote(id, id.Expires().Add(-certificateNotice-time.Hour)); note != "" {
		t.Errorf("too early: %s", note)
	}
	note := certificateNote(id, id.Expires().Add(-certificateNotice+time.Hour))
	if !strings.HasPrefix(note, "the certificate of mesh test ends on 20") || !strings.Contains(note, ": create a new mesh") {
		t.Errorf("got %q", note)
	}
}
