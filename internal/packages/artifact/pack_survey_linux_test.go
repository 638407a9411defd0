package artifact

import (
	"os"
	"testing"
)

// On tmpfs, a write through a shared mapping can leave the ctime as it is for ever.
func TestSourceInMemoryHasNoFingerprint(t *testing.T) {
	dir, err := os.MkdirTemp("/dev/shm", "")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	if s, err := surveySource(t.Context(), dir, Limits{}.withDefaults()); err != nil || s.fingerprint != "" {
		t.Errorf("%+v, %v", s, err)
	}
}
