//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// operating logs in to a real mesh from a machine without an agent, until the token is revoked.
// env reaches the socket of an agent, and addr is a mesh port.
func operating(t *testing.T, env []string, addr string) {
	t.Helper()
	home := t.TempDir()
	laptop := []string{"HOME=" + home, "XDG_CONFIG_HOME=", "GANGLION_ADDR=https://" + addr}
	want := func(env []string, code int, contains string, args ...string) string {
		t.Helper()
		got := command(t, env, args...)
		if got.code != code || !strings.Contains(got.out+got.errs, contains) {
			t.Errorf("ganglion %s: exit %d, want %d, and %q in\n%s%s", args[0], got.code, code, contains, got.out, got.errs)
		}
		return strings.TrimSpace(got.out)
	}
	token := want(env, 0, "expires at", "token", "create", "--role", "operator", "--can", "read", "--app", "nap", "--name", "ann")
	want(laptop, 2, "ganglion login", "status")
	want(laptop, 0, "may read nap until", "login", addr, "--token", token)
	want(laptop, 1, "used up", "login", addr, "--token", token)
	if info, err := os.Stat(filepath.Join(home, ".config/ganglion/key.pem")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key: %v, %v", info, err)
	}
	want(laptop, 0, "local/", "history", "nap")
	want(laptop, 1, "may only read nap", "stop", "nap")

	// A login of an earlier release has only the three files, and gets its hosts without a token.
	if err := os.Remove(filepath.Join(home, ".config/ganglion/login.json")); err != nil {
		t.Error(err)
	}
	want(laptop, 0, "local/", "history", "nap")
	want(laptop, 0, "may read nap until", "login", addr, "--as", "first")
	want(laptop, 0, "local/", "history", "nap", "--login", "first")

	// A second login stands beside the first, and --dir gives a pipeline a list of hosts.
	writer := want(env, 0, "expires at", "token", "create", "--role", "operator", "--can", "write", "--app", "nap", "--uses", "2")
	want(laptop, 0, "--login writer", "login", addr, "--token", writer, "--as", "writer")
	want(laptop, 2, "with --as", "login", addr, "--token", writer)
	want(laptop, 1, "may only read nap", "stop", "nap")
	var pipeline []string
	for line := range strings.Lines(want(laptop, 0, "export", "login", addr, "--token", writer, "--dir", filepath.Join(home, "ci"))) {
		if variable, ok := strings.CutPrefix(strings.TrimSpace(line), "export "); ok {
			pipeline = append(pipeline, variable)
		}
	}
	want(pipeline, 0, "local/", "history", "nap")
	want(laptop, 0, "forgotten", "logout", "writer", "--yes")

	want(env, 0, "ann has lost", "token", "revoke", token)
	want(laptop, 1, "was revoked", "status")
}
