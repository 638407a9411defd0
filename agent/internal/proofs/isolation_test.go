//go:build linux

package proofs

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestAppsThatCannotBeIsolated(t *testing.T) {
	for what, c := range map[string]struct {
		app  intent.App
		want string // empty: it can be isolated
	}{
		"an image":              {intent.App{Run: intent.Run{Image: "db", Capabilities: []string{"cap_chown"}}}, ""},
		"a program in /usr":     {intent.App{Run: intent.Run{Command: []string{"/usr/bin/db"}}}, ""},
		"a program elsewhere":   {intent.App{Run: intent.Run{Command: []string{"/srv/db"}}}, "it needs /srv/db"},
		"a job":                 {intent.App{Once: true, Run: intent.Run{Image: "db"}}, "job"},
		"after another app":     {intent.App{After: []string{"cache"}, Run: intent.Run{Image: "db"}}, "other apps"},
		"privileged":            {intent.App{Run: intent.Run{Image: "db", Privileged: true}}, "rights"},
		"the host's processes":  {intent.App{Run: intent.Run{Image: "db", PID: intent.PIDHost}}, "rights"},
		"a powerful capability": {intent.App{Run: intent.Run{Image: "db", Capabilities: []string{"SYS_ADMIN"}}}, "rights"},
	} {
		if why := whyCannotIsolate(c.app); !strings.Contains(why, c.want) || (why == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", what, why, c.want)
		}
	}
}

func TestMountWithAPipeIsNotPlain(t *testing.T) {
	mount := t.TempDir()
	if err := os.Mkdir(filepath.Join(mount, "spool"), 0o700); err != nil || !hasOnlyPlainFiles(mount) {
		t.Fatalf("a mount with a directory is not plain: %v", err)
	}
	if err := syscall.Mkfifo(filepath.Join(mount, "spool", "pipe"), 0o600); err != nil || hasOnlyPlainFiles(mount) {
		t.Errorf("a mount with a pipe is plain: %v", err)
	}
}
