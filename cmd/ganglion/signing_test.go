//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"aead.dev/minisign"

	"github.com/ganglion-mesh/ganglion/internal/packages/artifact"
)

// signing goes through the policy of a real mesh. ok runs a command.
func signing(t *testing.T, ok func(code int, contains string, args ...string) string) {
	t.Helper()
	dir := t.TempDir()
	public, secret, err := minisign.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	tree := filepath.Join(dir, "site")
	if err := os.Mkdir(tree, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(tree, "run"), []byte("#!/bin/sh\nexec sleep 1000\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	script := writeFile(t, filepath.Join(dir, "app.hcl"),
		"app \"signed\" {\n run {\n command = [\"./run\"]\n artifact = \"./site\"\n }\n update {\n healthy_for = \"200ms\"\n }\n}\n")
	ok(0, "no key is trusted", "artifact", "policy")
	ok(1, "trusts no key yet", "artifact", "policy", "required")
	ok(0, "is trusted", "artifact", "trust", "release", writeFile(t, filepath.Join(dir, "release.pub"), public.String()))
	ok(0, "must be signed", "artifact", "policy", "required")
	ok(0, "must be signed by release", "mesh")
	ok(1, "not signed by a key that this mesh trusts (release)", "apply", script)
	ok(1, "no such app", "status", "signed")
	line := ok(0, "sha256:", "artifact", "push", tree)
	if _, err := artifact.ParseDigest(strings.TrimSpace(line)); err != nil {
		t.Fatal(err)
	}
	writeFile(t, tree+".minisig", string(minisign.Sign(secret, []byte(line))))
	ok(0, "runs and is ready", "apply", script)
	ok(0, "release", "artifact", "list")
	ok(1, "is the last one", "artifact", "distrust", "release")
	ok(0, "need no signature", "artifact", "policy", "optional")
	ok(0, "signed: they run on", "artifact", "distrust", "release")
	ok(0, "deleted", "delete", "signed", "--yes")
}

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
