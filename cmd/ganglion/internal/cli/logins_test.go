package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLoginsAreListedChosenAndForgotten(t *testing.T) {
	home := t.TempDir()
	dir := filepath.Join(home, "ganglion", "logins", "shop")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"cert.pem": "", "key.pem": "", "ca.pem": "",
		"login.json": `{"name": "shop", "mesh": "main", "addr": "127.0.0.1:1", "hosts": [{"name": "h\u001b1", "addr": "127.0.0.1:1"}]}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"logins", 0, `h\x1b1`},
		{"logins --login shop", 0, "shop*"},
		{"logins -o json", 0, `"in_use": false`},
		{"logins use shoe", 2, "there are shop"},
		{"logins use shop", 0, "because GANGLION_ADDR is set"},
		{"status --login shoe", 2, "no such login"},
		{"status --login=", 2, "--login is empty"},
		{"status --login shop", 2, "no certificate"},
		{"login h1 --as shoe", 2, "no token"},
		{"login h/1 --as shop", 2, "want HOST or HOST:PORT"},
		{"logout shop", 2, "--yes"},
		{"logout shop --yes", 0, "is forgotten"},
		{"logins", 0, "There is no login"},
	} {
		got := invocation{env: map[string]string{"XDG_CONFIG_HOME": home}}.run(t, strings.Fields(c.line)...)
		if got.code != c.code || !strings.Contains(got.out+got.errs, c.want) {
			t.Errorf("%s: exit %d, want %d, and %q in\n%s%s", c.line, got.code, c.code, c.want, got.out, got.errs)
		}
	}
	if left, err := os.ReadDir(filepath.Dir(dir)); err != nil || len(left) > 0 {
		t.Errorf("after logout: %v, %v", left, err)
	}
}
