//go:build linux

package container

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
)

// withNames returns the plan of a copy whose name files follow n. It stays on the test's network.
func withNames(t *testing.T, h *Host, image string, n ResolverSettings) *Plan {
	p := prepared(t, h, image)
	p.Names = n
	must(t, os.RemoveAll(p.Scratch), h.Prepare(p))
	return p
}

func follow(t *testing.T, h *Host) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var following sync.WaitGroup
	following.Go(func() { h.KeepResolverFilesUpdated(ctx, slog.New(slog.DiscardHandler)) })
	stop = func() { cancel(); following.Wait() }
	t.Cleanup(stop)
	return stop
}

func neighbours(apps ...string) HostsEntriesFunc {
	return func(string, bool) map[string]netip.Addr {
		addrs := map[string]netip.Addr{}
		for i, app := range apps {
			addrs[app] = netip.AddrFrom4([4]byte{198, 19, 0, byte(i + 1)})
		}
		return addrs
	}
}

func awaitText(t *testing.T, path, want string) {
	t.Helper()
	waittest.For(t, "the new names", func() error {
		if text, err := os.ReadFile(path); !strings.Contains(string(text), want) {
			return fmt.Errorf("%s lacks %q, %v:\n%s", path, want, err, text)
		}
		return nil
	})
}

// showHosts prints the IPv4 entries of /etc/hosts.
const showHosts = `while read -r addr name rest; do case $addr in 1*) echo $addr $name;; esac; done </etc/hosts`

var ownNames = ResolverSettings{App: "web", Own: true, Addr: netip.MustParseAddr("10.198.1.2"), Hostname: "web"}

func TestEachCopyGetsItsOwnResolverFiles(t *testing.T) {
	image, dir := testImage(t), t.TempDir()
	h := NewHost(dir)
	h.etc = t.TempDir()
	must(t, os.WriteFile(h.etc+"/resolv.conf", []byte("# text\nnameserver 127.0.0.53\noptions edns0\nsearch  lan.test\n"), 0o600))
	h.SetNeighbours(neighbours("db", "web"))
	p := withNames(t, h, image, ownNames)
	n, hosts := namespace(t, p), filepath.Join(p.Scratch, dirNames, "hosts")
	const fixed = "127.0.0.1 localhost\n10.198.1.2 web\n"
	says(t, n, "stat -c '%F %a' /etc/hosts /etc/hostname /etc/resolv.conf; cat /etc/hostname /etc/resolv.conf; echo 192.0.2.1 mine >>/etc/hosts;"+showHosts,
		strings.Repeat("regular file 644\n", 3)+"web\nnameserver 127.0.0.11\noptions edns0\nsearch lan.test\n"+fixed+"198.19.0.1 db\n192.0.2.1 mine")

	// An agent that adopts the copy removes nothing before it has the table.
	h = NewHost(dir)
	must(t, h.updateAllHostsFiles(), h.Prepare(p))
	says(t, n, showHosts, fixed+"198.19.0.1 db\n192.0.2.1 mine")
	follow(t, h)
	h.SetNeighbours(neighbours("cache", "web", "queue"))
	awaitText(t, hosts, "queue")
	const later = fixed + "198.19.0.1 cache\n192.0.2.1 mine\n198.19.0.3 queue"
	says(t, n, showHosts, later)
	n.Close()
	says(t, namespace(t, p), showHosts, later) // as a launcher mounts it, without an agent
}

func TestNameFilesAreMadeAnewAfterARestartOrAReboot(t *testing.T) {
	h, p := NewHost(t.TempDir()), &Plan{Scratch: t.TempDir(), Names: ownNames}
	hostname := filepath.Join(p.Scratch, dirNames, "hostname")
	for _, change := range []func(){func() { p.Names.Generation++ }, func() { p.Names.Boot = "next" }} {
		must(t, h.prepareResolverFiles(p), os.WriteFile(hostname, nil, 0o600))
		change()
		must(t, h.prepareResolverFiles(p))
		if text, err := os.ReadFile(hostname); string(text) != "web\n" {
			t.Errorf("with %+v, hostname has %q, %v", p.Names, text, err)
		}
	}
}

func TestContainerStartDoesNotWaitForAllHostsFilesToBeUpdated(t *testing.T) {
	const copies = 100
	h := NewHost(t.TempDir())
	start := func(n int, names ResolverSettings) error {
		return h.prepareResolverFiles(&Plan{Scratch: filepath.Join(h.dir, fmt.Sprint("web.", n), "key"), Names: names})
	}
	for n := range copies {
		must(t, start(n, ownNames))
	}
	started, finish := context.WithCancelCause(t.Context())
	defer finish(nil)
	begin := sync.OnceFunc(func() { go func() { finish(start(copies, ResolverSettings{})) }() })
	waited := 0
	h.SetNeighbours(func(string, bool) map[string]netip.Addr {
		begin()
		select {
		case <-started.Done():
		case <-time.After(100 * time.Millisecond): // as with very many apps
			waited++
		}
		return nil
	})
	must(t, h.updateAllHostsFiles())
	if <-started.Done(); waited == copies || !errors.Is(context.Cause(started), context.Canceled) {
		t.Errorf("the start waited for %d copies: %v", waited, context.Cause(started))
	}
}

func TestReadOnlyOfflineContainerGetsAMinimalReadOnlyHostsFile(t *testing.T) {
	h := NewHost(t.TempDir())
	h.SetNeighbours(neighbours("db"))
	n := namespace(t, withNames(t, h, testImage(t), ResolverSettings{Own: true, Hostname: "job-0", ReadOnly: true}))
	says(t, n, "for f in hosts hostname resolv.conf; do test -w /etc/$f && echo $f; done;"+showHosts, "127.0.0.1 localhost\n127.0.1.1 job-0")
}

// TestCopiesTrackTheHostsResolverFiles replaces files as resolvers do: by a rename, and behind a link.
func TestCopiesTrackTheHostsResolverFiles(t *testing.T) {
	image, h, run := testImage(t), NewHost(t.TempDir()), t.TempDir()
	h.etc = t.TempDir()
	replace := func(path, text string) {
		must(t, os.WriteFile(path+".tmp", []byte(text), 0o600), os.Rename(path+".tmp", path))
	}
	replace(run+"/stub", "nameserver 192.0.2.1")
	must(t, os.Symlink(run+"/stub", h.etc+"/resolv.conf"))
	p := withNames(t, h, image, ResolverSettings{Hostname: "shop"})
	n, hosts := namespace(t, p), filepath.Join(p.Scratch, dirNames, "hosts")
	says(t, n, "echo 192.0.2.9 mine >>/etc/hosts; cat /etc/hostname;"+showHosts+"; cat /etc/resolv.conf",
		"shop\n127.0.0.1 localhost\n127.0.1.1 shop\n192.0.2.9 mine\nnameserver 192.0.2.1")

	follow(t, h)
	for _, entry := range []string{"192.0.2.7 db", "192.0.2.8 db"} {
		replace(h.etc+"/hosts", plainHosts+entry)
		awaitText(t, hosts, entry)
		says(t, n, showHosts, "127.0.0.1 localhost\n127.0.1.1 shop\n192.0.2.9 mine\n"+entry)
	}
	replace(run+"/stub", "nameserver 192.0.2.2")
	awaitText(t, filepath.Join(h.dir, namesDir, "resolv.conf"), "192.0.2.2")
	says(t, n, "cat /etc/resolv.conf; rm /etc/hosts", "nameserver 192.0.2.2")
}

// After an upgrade, systemd restarts a copy with the plan and the scratch directory of the earlier release.
func TestContainerPreparedByAnEarlierReleaseGetsAHostsFile(t *testing.T) {
	h := NewHost(t.TempDir())
	h.etc = t.TempDir()
	p := prepared(t, h, testImage(t))
	p.Names = ResolverSettings{}
	must(t, os.RemoveAll(filepath.Join(p.Scratch, dirNames)))
	says(t, namespace(t, p), "cat /etc/hosts", strings.TrimSpace(plainHosts))
}

func TestHostsFileUpdateRefusesSymlinksFIFOsAndHugeOrLeasedFiles(t *testing.T) {
	dir, entries := t.TempDir(), []string{"198.19.0.1 db"}
	must(t, os.WriteFile(dir+"/other", nil, 0o600), os.Symlink("other", dir+"/link"), unix.Mkfifo(dir+"/fifo", 0o600))
	must(t, os.WriteFile(dir+"/huge", nil, 0o600), os.Truncate(dir+"/huge", 2*maxForeignBytes), os.WriteFile(dir+"/leased", nil, 0o600))
	leased, err := os.Open(dir + "/leased")
	must(t, err)
	defer leased.Close()
	names := []string{"link", "fifo", "huge"}
	if _, err := unix.FcntlInt(leased.Fd(), unix.F_SETLEASE, unix.F_RDLCK); err == nil {
		names = append(names, "leased")
	}
	for _, name := range names {
		if updateManagedHostsLines(filepath.Join(dir, name), entries) == nil {
			t.Errorf("%s was updated", name)
		}
	}
}

func TestRandomHostsFileUpdatesConverge(t *testing.T) {
	entry := rapid.Custom(func(t *rapid.T) string {
		name := rapid.SampledFrom([]string{"a", "b", "c", "a b", strings.Repeat("long", 9)})
		return fmt.Sprint("192.0.2.", rapid.IntRange(1, 3).Draw(t, "addr"), " ", name.Draw(t, "name"))
	})
	withName := func(entries []string, name string) []string {
		return slices.DeleteFunc(slices.Clone(entries), func(e string) bool { return !slices.Contains(strings.Fields(e), name) })
	}
	rapid.Check(t, func(t *rapid.T) {
		var file []byte
		var own []string
		for i := range rapid.IntRange(1, 8).Draw(t, "steps") {
			entries := rapid.SliceOfDistinct(entry, rapid.ID).Draw(t, "entries")
			edits, tail := planHostsFileEdits(file, entries)
			for _, e := range edits {
				copy(file[e.offset:], e.text)
			}
			file = append(file, tail...)
			got := hostsEntries(file)
			if len(got) != len(entries)+len(own) || !slices.Equal(withName(got, "own"), own) {
				t.Fatalf("want %q and %q:\n%s", entries, own, file)
			}
			for _, e := range entries {
				if name := strings.Fields(e)[1]; !slices.Equal(withName(got, name), withName(entries, name)) {
					t.Fatalf("want %q:\n%s", entries, file)
				}
			}
			if edits, tail := planHostsFileEdits(file, entries); len(edits) > 0 || tail != "" {
				t.Fatalf("a second update writes %v, %q to:\n%s", edits, tail, file)
			}
			own = append(own, fmt.Sprint("10.0.0.", i, " own"))
			file = append(file, own[i]+"\n"...)
		}
	})
}

func TestUpdatesOfTheHostsFileOverwriteOldLinesInsteadOfAppending(t *testing.T) {
	path := t.TempDir() + "/hosts"
	must(t, os.WriteFile(path, []byte("192.0.2.1 unended"), 0o600))
	for i := range 50 {
		must(t, updateManagedHostsLines(path, []string{"198.19.0.1 db", fmt.Sprint("198.19.0.2 app", i)}))
	}
	text, err := os.ReadFile(path)
	if want := "192.0.2.1 unended\n" + formatManagedHostsLine("198.19.0.1 db", lineUnit) +
		formatManagedHostsLine("198.19.0.2 app49", lineUnit); string(text) != want {
		t.Errorf("%v:\n%s", err, text)
	}
}

func TestExtraHostsEntriesOverrideAppNamesAndTheHostsOwnEntries(t *testing.T) {
	extra, of := map[string]string{"DB": intent.HostGateway}, neighbours("db", "cache")
	own := ownNames
	own.Extra = extra
	for want, got := range map[string][]string{
		"10.198.1.1 DB,10.198.1.2 web,198.19.0.2 cache": own.hostsFileEntries(nil, &of)[len(defaultHostsEntries):],
		"192.0.2.1 nas,127.0.0.1 DB":                    ResolverSettings{Extra: extra}.hostsFileEntries([]string{"192.0.2.1 db nas", "192.0.2.2 db"}, &of),
	} {
		if strings.Join(got, ",") != want {
			t.Errorf("%q, want %s", got, want)
		}
	}
}
