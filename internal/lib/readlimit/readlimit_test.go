package readlimit

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFileIsReadWholeOrRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte("1234"), 0o600); err != nil {
		t.Fatal(err)
	}
	if b, err := File(path, 4); string(b) != "1234" || err != nil {
		t.Errorf("at the limit: %q, %v", b, err)
	}
	for _, name := range []string{path, "/dev/zero"} {
		if b, err := File(name, 3); b != nil || err == nil || !strings.Contains(err.Error(), name+": it has more than 3 B") {
			t.Errorf("%s: %q, %v", name, b, err)
		}
	}
}
