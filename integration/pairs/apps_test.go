package pairs

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"testing/fstest"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
	"github.com/ganglion-mesh/ganglion/internal/spec/lending"
)

const (
	mirrorEvery = 5 * time.Second
	lostAfter   = 20 * time.Second
	// lateAfter is the age from which docs/backups.md calls a mirror late.
	lateAfter = 2*mirrorEvery + time.Minute

	target   = "vault"
	password = "vault-password"
	appToken = "token" // a secret that all apps use
)

// kind is the way in which an app has copies and data. It is also the app's name.
type kind string

const (
	plain     kind = "plain"
	singleton kind = "single" // with a mirror, it fails over
	several   kind = "several"
	replicas  kind = "replicas" // they share a volume
	group     kind = "group"    // a second app borrows its volume, and has one of its own
	cache     kind = "cache"    // it may begin empty

	// These have no volume.
	mounted  kind = "mounted"  // it writes to a directory of its host
	stateful kind = "stateful" // it writes to $STATE_DIR
	scratch  kind = "scratch"  // it writes among the files of its image

	member = "member" // the second app of a group
)

// shape describes an app, or the two apps of a group.
type shape struct {
	kind    kind
	mirrors int
	backup  bool
	files   bool // the home backs its files up
	dump    bool // the home backs a dump up
	keepOne bool // keep covers only the last backup
	spool   bool
	image   bool

	staticPort bool // another app takes it on some hosts

	project     bool // its apps are services of the project
	onlyBorrows bool // the second app of the group has no volume of its own
	handedOn    bool // the first app of the group was pruned, and stays without copies for its volume

	namesState  bool // its declaration names ${state.dir}
	startsFirst bool // it asks for a surge copy
	checked     bool // it has a TCP check
	slow        bool // its program works for a minute before it serves
	before      bool // its run.before works for a minute
	repaired    bool // a rule restarts it when it hangs

	noVerify bool // its backup has no verify block, which releases before 0.5 refuse
}

func drawShapes(rng *rand.Rand) (list []shape) {
	kinds := []kind{plain, plain, singleton, singleton, singleton, several, replicas, group, cache}
	backup := rng.IntN(4) == 0
	for range 1 + rng.IntN(2) {
		s := shape{kind: pick(rng, kinds), mirrors: pick(rng, []int{0, 1, 1, 2, 2, 2}), spool: rng.IntN(4) == 0, image: rng.IntN(8) == 0}
		s.backup = backup && s.mirrors > 0
		list, kinds = append(list, s), slices.DeleteFunc(kinds, func(k kind) bool { return k == s.kind })
	}
	return list
}

// drawSavedShapes returns one app with a mirror and a backup.
func drawSavedShapes(rng *rand.Rand) []shape {
	s := shape{kind: pick(rng, []kind{plain, plain, singleton, several, group}), mirrors: 1 + rng.IntN(2), backup: true, keepOne: true}
	s.files = s.kind != group && rng.IntN(2) == 0
	s.spool = rng.IntN(3) == 0
	if s.dump = s.kind == plain && s.files && !s.spool; s.dump {
		s.files = false
	}
	return []shape{s}
}

func pick[T any](rng *rand.Rand, list []T) T { return list[rng.IntN(len(list))] }

// names returns the apps of a shape, borrowers first.
func (s shape) names() []string {
	if s.kind == group {
		return []string{member, string(group)}
	}
	return []string{string(s.kind)}
}

// owners returns the apps of a shape that have volumes of their own.
func (s shape) owners() []string {
	if s.onlyBorrows {
		return []string{string(group)}
	}
	return s.names()
}

func (s shape) hasVolumes() bool { return s.kind != mounted && s.kind != stateful && s.kind != scratch }

func (s shape) failsOver() bool { return s.kind == singleton && s.mirrors > 0 }

// ledgers returns the ledgers of the declared copies.
func (s shape) ledgers() []ledgerID {
	list := []ledgerID{{string(s.kind) + "/0", "data"}}
	switch s.kind {
	case several, replicas:
		return append(list, ledgerID{string(s.kind) + "/1", "data"})
	case group:
		if s.handedOn {
			list = nil
		}
		if list = append(list, ledgerID{member + "/0", "data"}); !s.onlyBorrows {
			list = append(list, ledgerID{member + "/0", "own"})
		}
	}
	return list
}

// owner returns the copy in whose directory a ledger is.
func (l ledgerID) owner() string {
	switch {
	case l.app() == member && l.volume == "data":
		return string(group) + "/0"
	case l.app() == string(replicas):
		return l.app() + "/0"
	}
	return l.copy
}

// path returns the file of a ledger in the directory of its owner.
func (l ledgerID) path() string { return filepath.Join("volumes", l.volume, ledger.File(l.copy)) }

// pathInBackup returns the file of a ledger in the backups of a shape.
func (s shape) pathInBackup(l ledgerID) string {
	if s.dump {
		return restic.DumpName
	}
	return l.path()
}

// apps returns the declarations of a shape, without their programs.
func (s shape) apps() []intent.App {
	var data intent.Volume
	if s.mirrors > 0 {
		data.Mirror = &intent.Mirror{Every: intent.Duration(mirrorEvery), Hosts: s.mirrors, LostAfter: intent.Duration(lostAfter)}
	}
	if s.backup {
		data.Backup = &intent.Backup{To: target, Files: s.files}
	}
	if s.backup && !s.noVerify {
		data.Backup.Verify = &intent.Verify{Schedule: "@yearly", FilesOnly: true}
	}
	if s.dump {
		data.Backup.Dump = &intent.Dump{Command: []string{ledger.Dump}, Restore: []string{ledger.Load}}
	}
	if s.keepOne {
		data.Backup.Keep.Last = 1
	}

	apps := []intent.App{{Name: string(s.kind), Singleton: s.kind == singleton}}
	switch {
	case !s.hasVolumes():
		return apps
	case s.failsOver():
		data.OnLoss = intent.OnLossMirror
	case s.kind == cache:
		data.OnLoss = intent.OnLossEmpty
	case s.kind == several, s.kind == replicas:
		apps[0].Count, data.Shared = new(2), s.kind == replicas
	case s.kind == group:
		apps = append(apps, intent.App{Name: member, Volumes: map[string]intent.Volume{"data": {From: string(group)}, "own": data}})
		if data.Shared = true; s.onlyBorrows {
			delete(apps[1].Volumes, "own")
		}
	}

	apps[0].Volumes = map[string]intent.Volume{"data": data}
	if s.spool {
		apps[0].Volumes[ledger.Spool] = intent.Volume{OnLoss: data.OnLoss}
	}
	return apps
}

// declaration returns what a user applies for a shape.
func (h *history) declaration(s shape) client.Declaration {
	in := intent.Intents{Apps: s.apps()}
	for i := range in.Apps {
		a := &in.Apps[i]
		h.world.equip(a, s.image)
		a.Run.Env = map[string]string{ledger.EnvRelease: strconv.Itoa(h.versions[s.kind])}
		h.addWay(a, s)
		a.Secrets = map[string]intent.Secret{appToken: {}}
		if h.preferred != "" {
			a.Place.Prefer = []string{"name == '" + h.preferred + "'"}
		}
		if !s.image && (s.kind == group || s.kind == replicas || s.kind == mounted) {
			a.Run.User = "nobody"
		}
		if s.project {
			a.Service, a.Secrets[projectToken] = a.Name, intent.Secret{}
		}
		if s.project && !s.backup { // another service may have a backup
			a.NoBackup = slices.Sorted(slices.Values(a.OwnVolumes()))
		}
	}

	if s.staticPort {
		addStaticPort(&in.Apps[0])
	}
	if s.repaired {
		in.Reflexes = []intent.Reflex{repairRule(s.names()[0])}
	}
	if s.handedOn {
		keepOnlyVolume(&in.Apps[0])
	}
	if s.backup {
		in.BackupTargets = []intent.BackupTarget{{Name: target, Repository: h.repository.Location, Password: password}}
	}
	if s.project {
		return client.Declaration{Intents: in, Set: project, PartVolumes: true, Secrets: map[string][]byte{projectToken: fmt.Append(nil, "value ", h.releases)}}
	}
	return client.Declaration{Intents: in}
}

// release names one of the declarations of a shape.
type release struct {
	kind   kind
	number int
}

func (h *history) releaseOf(s shape) release { return release{s.kind, h.versions[s.kind]} }

// keepOnlyVolume changes an app as package compose does when its service is gone and another one mounts its volume.
func keepOnlyVolume(a *intent.App) {
	data := a.Volumes["data"]
	data.Path, data.ReadOnly = path.Join(lending.Dir, "data"), true
	*a = intent.App{
		Name: a.Name, Service: a.Service, Count: new(0), Volumes: map[string]intent.Volume{"data": data}, NoBackup: a.NoBackup,
		Run: intent.Run{Image: a.Run.Image, Command: a.Run.Command[:1], Network: intent.NetworkNone},
	}
}

// imageOf writes a file of docker save with one program in /bin, which may have other names too.
func imageOf(t *testing.T, name string, program []byte, otherNames ...string) (file string) {
	archive := func(files fstest.MapFS) []byte {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		must(t, errors.Join(w.AddFS(files), w.Close()))
		return b.Bytes()
	}
	files := fstest.MapFS{"bin/" + name: {Data: program, Mode: 0o755}}
	for _, other := range otherNames {
		files["bin/"+other] = &fstest.MapFile{Data: []byte(name), Mode: fs.ModeSymlink}
	}
	layer := archive(files)
	config := fmt.Appendf(nil, `{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":["sha256:%x"]}}`, runtime.GOARCH, sha256.Sum256(layer))
	file = filepath.Join(t.TempDir(), "ledger.tar")
	must(t, os.WriteFile(file, archive(fstest.MapFS{
		"layer.tar": {Data: layer}, "config.json": {Data: config},
		"manifest.json": {Data: []byte(`[{"Config":"config.json","Layers":["layer.tar"]}]`)},
	}), 0o644))
	return file
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
