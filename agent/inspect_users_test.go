package agent

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/state"
)

func TestHostLacksAUserOnlyIfItsDirectorySaysSo(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for _, c := range []struct {
		getent  string
		timeout time.Duration
		want    state.Lack
	}{
		{"echo ann-of-ldap:x:5000:5000::/:", time.Minute, state.LacksProgram},
		{"exec sleep 600", 100 * time.Millisecond, state.LacksProgram},
		{"exit 2", time.Minute, state.LacksUser},
	} {
		if err := os.WriteFile(filepath.Join(dir, "getent"), []byte("#!/bin/sh\n"+c.getent), 0o755); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
		if got := findLack(ctx, state.Needs{User: "ann-of-ldap", Program: "/no/program"}); got != c.want {
			t.Errorf("%s: the host lacks %q, want %q", c.getent, got, c.want)
		}
		cancel()
	}
}
