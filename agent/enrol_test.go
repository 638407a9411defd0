package agent

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTokenFileFromWindows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte("\ufeffsecret\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readToken(path); err != nil || got != "secret" {
		t.Errorf("%q, %v", got, err)
	}
}
