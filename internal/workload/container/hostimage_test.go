//go:build linux

package container

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestImageOfTheHostHasTheUserOfADirectory(t *testing.T) {
	dir := t.TempDir()
	for name, output := range map[string]string{"getent": "ann-of-ldap:*:5000:5001::/home/ann:", "id": "5001 5002"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho '"+output+"'\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir)

	u, err := hostAccounts(t.Context(), "ann-of-ldap").Lookup("ann-of-ldap")
	if err != nil || u.UID != 5000 || !slices.Equal(u.Groups, []uint32{5001, 5002}) {
		t.Errorf("%+v, %v", u, err)
	}
}
