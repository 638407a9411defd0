package program

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestWorkingDirectoryIsResolved(t *testing.T) {
	for _, c := range []struct{ pkg, dir, want string }{
		{"", "", "/own"}, {"", "x", "/own/x"}, {"", "/a/../b", "/b"},
		{"/pkg", "", "/pkg"}, {"/pkg", "x", "/pkg/x"}, {"/pkg", "/b", "/b"},
	} {
		if got := WorkDir(workload.Spec{Package: c.pkg, Dir: c.dir}, "/own"); got != c.want {
			t.Errorf("package %q, dir %q: %s, want %s", c.pkg, c.dir, got, c.want)
		}
	}
}

func TestFindExecutable(t *testing.T) {
	own, pkg := t.TempDir(), t.TempDir()
	put := func(dir, name string, mode os.FileMode) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, mode); err != nil {
			t.Fatal(err)
		}
	}
	put(own, "here", 0o755)
	put(own, "sub/here", 0o755)
	put(pkg, "bin/web", 0o755)
	put(pkg, "text", 0o644)
	put(pkg, "\u00e4/u\u0308.sh", 0o755)
	for _, c := range []struct{ pkg, dir, name, want, fault string }{
		{"", "", "./here", own + "/here", ""},
		{"", "sub", "./here", own + "/sub/here", ""},
		{pkg, "sub", "bin/web", pkg + "/bin/web", ""}, // the package's, wherever it runs
		{pkg, "", "\u00e4/\u00fc.sh", pkg + "/\u00e4/u\u0308.sh", ""},
		{pkg, "", "./text", "", "is not executable; chmod +x it"},
		{pkg, "", "./bin", "", "is a directory"},
		{pkg, "", "./none", "", "does not exist"},
		{pkg, "", "../x/y", "", "leads out of the package"},
		{pkg, "", "web", "", "./web if it is in the package"},
		{"", "", os.DevNull, "", "is not a regular file"},
		{"", "", "sh", "sh", ""},
		{"", "", "", "", "the command is empty"},
	} {
		got, err := FindExecutable(workload.Spec{Package: c.pkg, Dir: c.dir}, c.name, own)
		switch {
		case c.fault != "" && (err == nil || !strings.Contains(err.Error(), c.fault)):
			t.Errorf("%q: error %v, want %q", c.name, err, c.fault)
		case c.fault == "" && (err != nil || !strings.HasSuffix(got, c.want)):
			t.Errorf("%q: %s, %v, want %s", c.name, got, err, c.want)
		}
	}
}

func TestScriptsFromWindowsAreExplained(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "run.sh")
	for _, c := range []struct {
		script, want string
		errno        syscall.Errno
	}{
		{"#!/bin/sh\r\n", "Windows line ends", syscall.ENOENT},
		{"\ufeff#!/bin/sh\n", "byte-order mark before #!", syscall.ENOEXEC},
	} {
		if err := os.WriteFile(path, []byte(c.script), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := (FailedStart{Path: path, Dir: dir}).Explain(c.errno); !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v", c.script, err)
		}
	}
}
