package hostpaths

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
)

// tree returns a directory without links in its path, with directories and with links as "NAME>TARGET".
func tree(t testing.TB, names ...string) string {
	top, err := filepath.EvalSymlinks(t.TempDir())
	for _, name := range names {
		if link, target, ok := strings.Cut(name, ">"); ok {
			err = errors.Join(err, os.Symlink(strings.ReplaceAll(target, "@", top), filepath.Join(top, link)))
		} else {
			err = errors.Join(err, os.MkdirAll(filepath.Join(top, name), 0o755))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return top
}

func TestBindChecksAndResolvesMounts(t *testing.T) {
	top := tree(t, "srv/music", "srv2", "media/films", "private", "disk/photos", "var/agent/keys", "var/run", "var/log",
		"srv/inside>music", "srv/out>../private", "srv/films>@/media/films", "srv/keys>@/var/agent/keys", "srv/loop>loop",
		"srv/swapped>@/private", "photos>disk/photos", "agent>var/agent")
	g := New(Config{
		Host:    "h1",
		Allowed: state.HostPaths{top + "/srv/", top + "/media:ro", top + "/photos", top + "/srv/swapped", top + "/var"},
		Closed:  map[string]fs.FileMode{top + "/agent": 0, top + "/var/later": 0o700, top + "/var/never": 0},
		Socket:  top + "/var/run/agent.sock",
	})
	for mount, want := range map[string]string{
		"/srv/music":       "bind @/srv/music",
		"/srv/inside":      "bind @/srv/music",
		"/photos":          "bind @/disk/photos",
		"/media/films:ro":  "bind @/media/films",
		"/srv/films:ro":    "bind @/media/films",
		"/var/log":         "bind @/var/log",
		"/var:ro":          "bind @/var agent later run",
		"/srv/absent?":     "left out",
		"/srv/absent":      "without @/srv/absent (it does not exist on h1",
		"/srv/loop":        "too many levels of symbolic links",
		"/srv2:ro":         `apply host "h1" { host_paths = ["@/srv/", "@/media:ro", "@/photos", "@/srv/swapped", "@/var", "@/srv2:ro"]`,
		"/private/absent?": "not allowed to mount @/private/absent (",
		"/media/films":     "mount @/media/films for writing",
		"/srv/films":       `"@/var", "@/media/films"]`,
		"/srv/out:ro":      "not allowed to mount @/srv/out, which leads to @/private",
		"/srv/swapped":     "not allowed to mount @/srv/swapped, which leads to @/private",
		"/var/agent:ro":    "it has files of the agent",
		"/var/run:ro":      "it has files of the agent",
		"/srv/keys:ro":     "it has files of the agent",
		"/var":             "has files below it; add read_only",
	} {
		path, optional := strings.CutSuffix(mount, "?")
		path, readOnly := strings.CutSuffix(path, ":ro")
		b, ok, err := g.Bind(intent.Mount{Host: top + path, ReadOnly: readOnly, Optional: optional})
		got, want := "left out", strings.ReplaceAll(want, "@", top)
		if ok {
			got = strings.Join(append([]string{"bind", b.HostPath()}, b.Hide...), " ")
		}
		if err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) || ok && (b.ReadOnly != readOnly || !b.Host || b.Source != "/") {
			t.Errorf("%s: %s (%+v, %v), want %s", mount, got, b, err, want)
		}
	}
}

func TestDescribeReportsEmptyAndMissingPaths(t *testing.T) {
	top := tree(t, "srv/empty", "srv/disk/lost+found", "srv/photos/2020", "private")
	rules := New(Config{Allowed: state.HostPaths{top + "/srv"}}).resolveRules()
	for path, want := range map[string]state.HostPath{
		top + "/srv/empty": {Empty: true}, top + "/srv/disk": {Empty: true}, top + "/srv/photos": {}, top + "/srv/absent": {Missing: true},
		top + "/private": {}, top + "/absent": {}, "/dev/null": {}, "/dev/no-such-device": {Missing: true},
	} {
		if got := rules.inspectPathForScheduler(path); got.Empty != want.Empty || got.Missing != want.Missing {
			t.Errorf("%s: %+v", path, got)
		}
	}
}

func TestTimeZoneMountNeedsNoAllowListEntry(t *testing.T) {
	g := New(Config{Host: "h1"})
	if _, _, err := g.Bind(intent.Mount{Host: "/etc/localtime", ReadOnly: true, Optional: true}); err != nil {
		t.Error(err)
	}
	if _, _, err := g.Bind(intent.Mount{Host: "/etc/localtime", Optional: true}); err == nil {
		t.Error("the time zone is writable")
	}
}

// FuzzResolve holds resolve against the standard library, with two links of any target.
func FuzzResolve(f *testing.F) {
	f.Add("d/e", "../x", "x/../y/e")
	f.Add("y", "x", "x")
	f.Add("@/d", "x/e/..", "y/e")
	f.Fuzz(func(t *testing.T, x, y, path string) {
		top := tree(t, "d/e")
		for name, target := range map[string]string{"x": x, "y": y} {
			if strings.HasPrefix(target, "/") || os.Symlink(strings.ReplaceAll(target, "@", top), filepath.Join(top, name)) != nil {
				return
			}
		}
		path = filepath.Join(top, path)
		got, _, err := resolveLinks(path)
		if want, failed := filepath.EvalSymlinks(path); failed == nil && strings.HasPrefix(want, top) && (err != nil || got != want) {
			t.Errorf("%s, %v; want %s", got, err, want)
		}
	})
}
