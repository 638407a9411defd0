package scratch

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload"
)

func TestFilesStayAsLongAsTheVersion(t *testing.T) {
	ran := Owner{"v1", 10}
	for name, c := range map[string]struct {
		owner Owner
		next  Start
		want  Cause
	}{
		"crash or reboot":     {ran, Start{Owner: ran}, ""},
		"restart or stop":     {ran, Start{Owner: Owner{"v1", 20}}, ""},
		"update":              {ran, Start{Owner: Owner{"v2", 20}}, Update},
		"missed reload":       {ran, Start{Owner: Owner{"v2", 20}, Reload: workload.ReloadPolicy{Since: 10}}, ""},
		"update, then reload": {ran, Start{Owner: Owner{"v3", 30}, Reload: workload.ReloadPolicy{Since: 20}}, Update},
		"unknown owner":       {Owner{}, Start{Owner: ran}, Update},
		"crash loop":          {ran, Start{Owner: ran, CrashLoop: true}, CrashLoop},
		"app declared again":  {ran, Start{Owner: Owner{"v1", 20}, NewApp: true}, Left},
		"next try of a job":   {ran, Start{Owner: ran, OneRun: true}, ""},
		"next run of a job":   {ran, Start{Owner: Owner{"v1", 20}, OneRun: true}, RunEnded},
		"job after a reboot":  {Owner{}, Start{Owner: ran, OneRun: true}, RunEnded},
	} {
		if got := c.owner.DropCause(c.next); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func write(t *testing.T, dir, name string, size int) {
	t.Helper()
	path := filepath.Join(dir, Upper, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(strings.Repeat("x", size)), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func TestDroppedFilesAreMeasuredWithoutTheContainersSetup(t *testing.T) {
	s, id := Open(t.TempDir()), workload.CopyID{App: "web", N: 2}
	for name, size := range map[string]int{".dockerenv": 0, "etc/hosts": 0, "run/web.pid": 5} {
		write(t, s.Dir(id), name, size)
	}
	if err := errors.Join(os.Symlink("/proc/mounts", s.Dir(id)+"/upper/etc/mtab"), s.SetOwner(id, Owner{"v1", 1})); err != nil {
		t.Fatal(err)
	}
	if u := s.MeasureApp("web"); u.Files != 0 {
		t.Errorf("a copy that has written nothing has %+v", u)
	}

	write(t, s.Dir(id), "var/log/web/access", 950)
	write(t, s.Dir(id), "var/cache", 50)
	d, renamed := s.Drop(id, CrashLoop)
	if list := s.ListDropped(); !renamed || len(list) != 1 || list[0] != d || s.Has(id) || len(s.Copies()) != 0 {
		t.Fatalf("%+v was dropped, and the store lists %+v and %v", d, list, s.Copies())
	}
	if got, want := d.Measure(), (Usage{Bytes: 1000, Files: 2, Dir: "/var/log/web"}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	if owner, err := s.Owner(id); owner != (Owner{}) || err != nil || d.Delete() != nil || len(s.ListDropped()) != 0 {
		t.Errorf("the owner is %+v (%v), and %+v is left", owner, err, s.ListDropped())
	}
}

func TestCopyStaysOnTheNewestDirectoryOfRelease06(t *testing.T) {
	s, id := Open(t.TempDir()), workload.CopyID{App: "web"}
	used, older := s.copyDir(id)+"/0a1b2c3d4e5f", s.copyDir(id)+"/f5e4d3c2b1a0"
	write(t, used, "a", 1)
	write(t, older, "a", 1)
	if err := errors.Join(os.Chtimes(older, time.Time{}, time.Now().Add(-time.Hour)), s.SetOwner(id, Owner{"v1", 1})); err != nil {
		t.Fatal(err)
	}
	if got := s.Dir(id); got != used {
		t.Errorf("%s, want %s", got, used)
	}
}
