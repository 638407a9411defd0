package workloadtest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// runBinds tests Spec.Binds.
func runBinds(t *testing.T, h Harness) {
	cases := map[string]func(*testing.T, *bench){"Nested": testBindsNest, "OfHost": testBindsOfHost, "Links": testBindLinks, "Shared": testBindShared}
	if h.Image != "" {
		cases["OverImage"], cases["Fill"] = testBindsOverImage, testBindFill
	}
	for name, f := range cases {
		t.Run(name, func(t *testing.T) { f(t, &bench{Harness: h, t: t, d: h.New(t), p: h.Programs}) })
	}
}

// sources returns a directory with files that hold their own names, and with the directories whose
// names end in a slash. Only root can reach it, and every user can write in it.
func sources(b *bench, names ...string) string {
	dir := filepath.Join(b.DataDir(b.d), "sources")
	errs := []error{os.Mkdir(dir, 0o700)}
	for _, name := range names {
		path := filepath.Join(dir, name)
		if strings.HasSuffix(name, "/") {
			errs = append(errs, os.Mkdir(path, 0o700))
		} else {
			errs = append(errs, os.WriteFile(path, []byte(name+"\n"), 0o600))
		}
		errs = append(errs, os.Chmod(path, 0o777))
	}
	if err := errors.Join(errs...); err != nil {
		b.t.Fatal(err)
	}
	return dir
}

func sorted(binds ...workload.Bind) []workload.Bind {
	slices.SortFunc(binds, func(a, b workload.Bind) int { return strings.Compare(a.Path, b.Path) })
	return binds
}

// writable returns a script that prints those of the paths to which it can write.
func writable(paths ...string) string {
	return `for f in '` + strings.Join(paths, "' '") + `'; do touch "$f" 2>/dev/null && echo "wrote ${f##*/}"; done; `
}

// testBindsNest: files, directories and volumes lie in one another, for a copy, a singleton and the
// commands beside them, also after the agent was replaced and the copy restarted.
func testBindsNest(t *testing.T, b *bench) {
	at, from := b.VolumePath(t), sources(b, "site/", "site/index", "conf", "TV Shows/", "TV Shows/pilot", "run")
	if err := os.WriteFile(from+"/run", []byte("#!/bin/sh\nexec sleep 1000\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	edit := func(s *workload.Spec) {
		s.Volumes = []workload.Volume{{Name: "data", Path: at + "/site/data"}}
		s.Binds = sorted(
			workload.Bind{Source: from + "/site", Path: at + "/site", ReadOnly: true},
			workload.Bind{Source: from + "/conf", Path: at + "/site/data/etc/conf", ReadOnly: true},
			workload.Bind{Source: from, Below: "TV Shows", Path: at + "/site/TV Shows"},
			workload.Bind{Source: from + "/conf", Path: at + "/site/TV Shows/100% a:b", ReadOnly: true},
			workload.Bind{Source: from + "/run", Path: at + "/bin/run", ReadOnly: true},
		)
	}
	script := `cd ` + at + `/site; cat index data/etc/conf TV*/pilot TV*/100*; rm -f TV*/second; ` +
		writable("index", "new", "data/etc/conf", "data/kept", "TV Shows/second")
	const want = "site/index\nconf\nTV Shows/pilot\nconf\nwrote kept\nwrote second"
	allSay(b, edit, script, want)
	if _, err := os.Stat(from + "/TV Shows/second"); err != nil {
		t.Errorf("the write has not reached the source: %v", err)
	}

	s := b.spec("web", 5, []string{at + "/bin/run"})
	edit(&s)
	s.SelfHeal = true
	b.start(s, 1)
	h := b.restart()[0]
	says(b, h.Instance().Spec, script, want)
	if err := h.Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if e, _ := b.receive(h); e.Successor != nil { // PID 1 has restarted it
		b.eventually(s, shell("test -e "+at+"/site/index"))
		says(b, s, script, want)
	}
	b.stop(h, 0)
	if _, err := os.Stat(at + "/site/index"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the host sees the bind: %v", err)
	}
	if mounts, _ := os.ReadFile("/proc/self/mountinfo"); strings.Contains(string(mounts), from) {
		t.Errorf("the host has mounts of copies that have ended:\n%s", mounts)
	}

	// A restart sees a source that was replaced.
	if err := errors.Join(os.WriteFile(from+"/next", []byte("next"), 0o644), os.Chmod(from+"/next", 0o644)); err != nil {
		t.Fatal(err)
	}
	b.stop(b.start(s, 2), 0)
	if err := os.Rename(from+"/next", from+"/conf"); err != nil {
		t.Fatal(err)
	}
	h = b.start(s, 3)
	says(b, s, "cat "+at+"/site/data/etc/conf", "next")
	b.stop(h, 0)
}

// testBindsOfHost: a bind of the host includes the mounts below it, keeps them read-only, and hides
// directories from the copy alone.
func testBindsOfHost(t *testing.T, b *bench) {
	at, from := b.VolumePath(t), sources(b, "media/", "media/disk/", "media/keys/", "media/keys/key")
	if err := errors.Join(exec.Command("mount", "-t", "tmpfs", "-o", "mode=777", "tmpfs", from+"/media/disk").Run(),
		os.WriteFile(from+"/media/disk/song", nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = exec.Command("umount", "-l", from+"/media/disk").Run() })
	media := workload.Bind{Source: from, Below: "media", Path: at + "/media", Host: true, ReadOnly: true, Hide: []string{"absent", "keys"}}
	allSay(b, func(s *workload.Spec) { s.User, s.Binds = "root", []workload.Bind{media} },
		`cd `+at+`/media; `+writable("new", "disk/new", "keys/new")+`ls disk keys`, "disk:\nsong\n\nkeys:")
	for _, name := range []string{"disk/song", "keys/key"} {
		if _, err := os.Stat(from + "/media/" + name); err != nil {
			t.Errorf("the host has lost a file: %v", err)
		}
	}
	s := b.spec("web", 5, b.p.Sleep)
	s.Binds = []workload.Bind{media, {Source: from + "/media/keys", Path: at + "/media/inner"}}
	if _, err := b.d.Start(b.ctx(), s, 1); err == nil {
		t.Error("a mount point was made in a read-only directory of the host")
	}
}

// testBindLinks: no link in Below is followed, also if it appears while the copy runs.
func testBindLinks(t *testing.T, b *bench) {
	at, from := b.VolumePath(t), sources(b, "open/", "open/sub/", "open/sub/file", "closed/", "closed/file")
	s := b.spec("web", 1, shell(`cat `+at+`/file >>"$STATE_DIR/seen"; exec sleep 1000`))
	s.Binds, s.SelfHeal = []workload.Bind{{Source: from, Below: "open/sub", Path: at}}, true
	h := b.start(s, 1)
	b.eventually(s, shell(`test -s "$STATE_DIR/seen"`))
	if err := errors.Join(os.Rename(from+"/open/sub", from+"/open/old"), os.Symlink("../closed", from+"/open/sub"), h.Signal(syscall.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	if e, _ := b.receive(h); e.Successor != nil && b.Image == "" { // PID 1 has restarted it
		b.eventually(s, shell(`test "$(grep -c . "$STATE_DIR/seen")" = 2`))
	}
	b.stop(h, 0)
	if _, err := b.d.Start(b.ctx(), s, 3); !errors.As(err, new(*workload.StartError)) || !strings.Contains(err.Error(), "symbolic link") {
		t.Errorf("start over a link: %v, want a StartError that names it", err)
	}
	seen, err := os.ReadFile(filepath.Join(b.d.(workload.StateDirs).StateDir(s.ID), "seen"))
	if err != nil || strings.Contains(string(seen), "closed") {
		t.Errorf("the copy has seen %q (%v)", seen, err)
	}
	for _, bad := range []workload.Bind{
		{Source: from, Path: "relative"}, {Source: from, Path: "/"}, {Source: from, Path: "/proc/x"},
		{Source: from, Below: "..", Path: at}, {Source: from + "/absent", Path: at},
	} {
		s.Binds = []workload.Bind{bad}
		if _, err := b.d.Start(b.ctx(), s, 1); !errors.As(err, new(*workload.StartError)) {
			t.Errorf("%+v: %v, want a StartError", bad, err)
		}
	}
}

// newVolume returns the bind of a directory as the agent makes it for a shared volume.
func newVolume(b *bench, from, name, path string) workload.Bind {
	if err := errors.Join(os.Mkdir(from+"/"+name, 0o755), os.Chmod(from+"/"+name, 0o755)); err != nil {
		b.t.Fatal(err)
	}
	return workload.Bind{Source: from, Below: name, Path: path, Fill: true}
}

// testBindShared: the first copy can write to a new volume, and another app reads its files.
func testBindShared(t *testing.T, b *bench) {
	at := b.VolumePath(t)
	first, second := b.spec("web", 1, b.p.Sleep), b.spec("worker", 1, b.p.Sleep)
	first.Binds = []workload.Bind{newVolume(b, sources(b), "uploads", at)}
	second.Binds = slices.Clone(first.Binds)
	second.Binds[0].ReadOnly, first.User, second.User = true, "nobody", ""
	reader, writer := b.start(second, 1), b.start(first, 1)
	says(b, first, "echo shared >"+at+"/file; chmod 644 "+at+"/file", "")
	says(b, second, "cat "+at+"/file; "+writable(at+"/new"), "shared")
	b.stop(reader, 0)
	b.stop(writer, 0)
}

// testBindsOverImage: binds take the place of the image's links and of the files that a start
// provides, also in a read-only image.
func testBindsOverImage(t *testing.T, b *bench) {
	from := sources(b, "zone", "pw", "hosts", "cache/")
	edit := func(s *workload.Spec) {
		as("", noNetwork(t))(s)
		s.Container.ReadOnly, s.Container.Tmpfs = true, []intent.Tmpfs{{Path: "/cache/tmp"}}
		s.Volumes = []workload.Volume{{Name: "tv", Path: "/TV Shows"}}
		s.Binds = sorted(
			workload.Bind{Source: from + "/zone", Path: "/etc/localtime", ReadOnly: true},
			workload.Bind{Source: from + "/hosts", Path: "/etc/hosts", ReadOnly: true},
			workload.Bind{Source: from + "/pw", Path: "/run/secrets/pw", ReadOnly: true},
			workload.Bind{Source: from + "/cache", Path: "/cache", ReadOnly: true},
			workload.Bind{Source: from + "/zone", Path: "/cache/tmp/zone"},
			workload.Bind{Source: "/proc", Path: "/host/proc", Host: true, ReadOnly: true},
		)
	}
	script := `cat /etc/localtime /srv/seed/first; echo; cat /etc/hosts /run/secrets/pw /cache/tmp/zone; ls /host/proc/1/comm; ` +
		writable("/new", "/etc/localtime", "/cache/new", "/cache/tmp/file", "/TV Shows/pilot")
	allSay(b, edit, script, "zone\nfrom the image\nhosts\npw\nzone\n/host/proc/1/comm\nwrote file\nwrote pilot")

	s, files := b.spec("web", 5, b.p.Sleep), b.d.(workload.SecretsDriver).SecretFiles()
	edit(&s)
	s.Secrets = []workload.Secret{{Name: "key", Value: []byte("own")}, {Name: "pw", Value: []byte("covered")}}
	t.Cleanup(func() { _ = files.Remove(b.ctx(), s.ID) })
	for n := 1; n <= 2; n++ {
		if err := files.Write(b.ctx(), s); err != nil {
			t.Fatal(err)
		}
		h := b.start(s, n)
		says(b, s, "cat /run/secrets/pw /run/secrets/key", "pw\nown")
		b.stop(h, 0)
	}
}

// testBindFill: an empty directory takes the files of an image while another copy has it mounted,
// and keeps its first owner.
func testBindFill(_ *testing.T, b *bench) {
	from := sources(b)
	volume := newVolume(b, from, "site", "/site")
	run := func(app, user, path string) (workload.Spec, workload.Handle) {
		s := b.spec(app, 1, b.p.Sleep)
		s.User, s.Binds = user, []workload.Bind{volume}
		s.Binds[0].Path = path
		return s, b.start(s, 1)
	}
	first, h1 := run("first", "7", "/site")
	_, h2 := run("second", "8", "/site")
	says(b, first, "stat -c '%u %a' /site", "7 755")
	third, h3 := run("third", "", "/seed")
	says(b, third, "mv /seed/first /seed/moved", "")
	fourth, h4 := run("fourth", "root", "/seed")
	b.stop(h3, 0)
	b.stop(h2, 0)
	says(b, fourth, "stat -c '%u:%g %a' /seed/; ls /seed/", "4242:50 750\nmoved")
	says(b, first, "stat -c %u /site", "4242")
	b.stop(h1, 0)
	b.stop(h4, 0)

	// The subdir of another copy does not count as content.
	volume = newVolume(b, from, "srv", "/srv")
	newVolume(b, from, "srv/seed", "")
	last, h := run("last", "", "/srv")
	says(b, last, "stat -c %u /srv/seed; cat /srv/seed/first", "4242\nfrom the image")
	b.stop(h, 0)
	if left, _ := filepath.Glob(from + "/.*"); len(left) > 0 {
		b.t.Errorf("%q is left", left)
	}
}
