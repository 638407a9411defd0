package scratchcopy

import (
	"reflect"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
)

func TestScratchCopyIsNotStartedForAnAppThatCannotBeIsolated(t *testing.T) {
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
		if why := WhyAppIsNotStarted(c.app, nil); !strings.Contains(why, c.want) || (why == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", what, why, c.want)
		}
	}
}

func TestVerifyCommandIsSkippedIfItNeedsOtherAppsOrMissingFiles(t *testing.T) {
	app := intent.App{After: []string{"cache"}, Run: intent.Run{Command: []string{"/srv/db"}}}
	for _, c := range []struct {
		verify *intent.Verify
		want   string // empty: nothing is skipped
	}{
		{nil, ""},
		{&intent.Verify{}, ""},
		{&intent.Verify{Command: []string{"true"}}, "other apps"},
		{&intent.Verify{Command: []string{"true"}, FilesOnly: true}, ""},
		{&intent.Verify{Command: []string{"/srv/test"}, FilesOnly: true}, "it needs /srv/test"},
	} {
		if why := WhyCommandCannotRun(app, c.verify); !strings.Contains(why, c.want) || (why == "") != (c.want == "") {
			t.Errorf("%+v: %q, want %q", c.verify, why, c.want)
		}
	}
}

func TestBackupCheckOfFilesRunsWithoutHostPrivilegesOrMounts(t *testing.T) {
	app := intent.App{
		Run:     intent.Run{Image: "db", Privileged: true, PID: intent.PIDHost, Devices: []string{"/dev/fuse"}, Capabilities: []string{"SYS_ADMIN", "CHOWN"}},
		Mounts:  map[string]intent.Mount{"/sockets": {Host: "/run"}},
		Volumes: map[string]intent.Volume{"own": {Path: "/own"}, "live": {Path: "/live", From: "web"}},
	}
	want := intent.App{Run: intent.Run{Image: "db", Capabilities: []string{"CHOWN"}}, Volumes: map[string]intent.Volume{"own": {Path: "/own"}}}
	if got := ForFileTest(app); !reflect.DeepEqual(got, want) || len(app.Volumes) != 2 || app.Run.Capabilities[0] != "SYS_ADMIN" {
		t.Errorf("got %+v\nfrom %+v", got, app)
	}
}
