package pairs

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
)

func (h *history) appsDir(host string) string { return filepath.Join(h.world.dataDir(host), "apps") }

// makeHostFiles makes the directory of world.hostFiles.
func makeHostFiles(t *testing.T, dir string) {
	for _, host := range hosts {
		must(t, errors.Join(os.MkdirAll(filepath.Join(dir, host), 0o755), os.Chmod(filepath.Join(dir, host), 0o777)))
	}
}

// glob returns the paths below a host's apps/ that match.
func (h *history) glob(host string, pattern ...string) []string {
	paths, _ := filepath.Glob(filepath.Join(h.appsDir(host), filepath.Join(pattern...)))
	return paths
}

// diskCopy is a host's apps/ at one instant.
type diskCopy struct {
	at    time.Time
	files map[string]diskFile
}

type diskFile struct {
	fs.FileInfo
	content []byte
}

func (h *history) saveDisks() {
	for _, host := range hosts {
		saved, dir := diskCopy{time.Now(), map[string]diskFile{}}, os.DirFS(h.appsDir(host))
		h.world.still(host, func() {
			fs.WalkDir(dir, ".", func(path string, _ fs.DirEntry, _ error) error {
				if filepath.Base(path) == "senders" { // valid for one boot, and all hosts share a kernel
					return fs.SkipDir
				}
				if info, err := fs.Lstat(dir, path); err == nil {
					content, _ := fs.ReadFile(dir, path)
					saved.files[path] = diskFile{info, content}
				}
				return nil
			})
		})
		h.earlier[host] = saved
	}
}

// writeTo puts the files back. Directories keep their inodes, as in the snapshot of a disk.
func (d diskCopy) writeTo(dir string) {
	fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		if _, had := d.files[path]; err == nil && (!had || !e.IsDir()) {
			os.RemoveAll(filepath.Join(dir, path))
		}
		return nil
	})
	for _, name := range slices.Sorted(maps.Keys(d.files)) {
		f, path := d.files[name], filepath.Join(dir, name)
		if f.IsDir() {
			os.Mkdir(path, f.Mode())
		} else {
			os.WriteFile(path, f.content, f.Mode())
		}
		owner := f.Sys().(*syscall.Stat_t)
		os.Chown(path, int(owner.Uid), int(owner.Gid))
		os.Chtimes(path, time.Time{}, f.ModTime())
	}
	if top, err := os.Open(dir); err == nil { // a snapshot outlives a loss of power
		unix.Syncfs(int(top.Fd()))
		top.Close()
	}
}

func readLedger(path string) []int {
	content, _ := os.ReadFile(path) // it may have moved
	return ledger.Parse(content)
}

// mirrorSeen is the last write of a ledger in a mirror.
type mirrorSeen struct {
	host string
	at   time.Time
	last int
}

// mirrorsOf returns the mirrors of a ledger that are on the disks now.
func (h *history) mirrorsOf(l ledgerID) (list []mirrorSeen) {
	for _, host := range hosts {
		for _, state := range h.glob(host, ".data/*/mirrors", strings.ReplaceAll(l.owner(), "/", ".")+".*", "state") {
			if writes := readLedger(filepath.Join(filepath.Dir(state), "data", l.path())); len(writes) > 0 {
				list = append(list, mirrorSeen{host, time.Now(), writes[len(writes)-1]})
			}
		}
	}
	return list
}

func (h *history) lookAtMirrors() {
	for _, s := range h.shapes {
		for _, l := range s.ledgers() {
			h.mirrors = append(h.mirrors, h.mirrorsOf(l)...)
		}
	}
}

// vanished returns the acknowledged writes that are on no disk, and not known to be erased. It does
// not look into the directories for which skip is true.
func (h *history) vanished(skip func(host, name string) bool) (list []int) {
	h.book.mu.Lock()
	writes := slices.Clone(h.book.writes)
	h.book.mu.Unlock()

	found := map[int]bool{}
	for _, host := range hosts {
		h.world.still(host, func() {
			for _, top := range []string{h.appsDir(host), filepath.Join(h.world.dataDir(host), "removed"), filepath.Join(h.world.hostFiles(), host)} {
				filepath.WalkDir(top, func(path string, _ fs.DirEntry, _ error) error {
					if skip(host, filepath.Base(path)) {
						return fs.SkipDir
					}
					if strings.HasSuffix(path, ledger.Suffix) {
						for _, n := range readLedger(path) {
							found[n] = true
						}
					}
					return nil
				})
			}
		})
	}

	for n, w := range writes {
		if w.acked && !found[n] && !h.erased[n] && w.run.app() != string(scratch) {
			list = append(list, n)
		}
	}
	return list
}

// checkKept fails if the mesh has deleted the last copy of a write.
func (h *history) checkKept() {
	full := slices.ContainsFunc(h.openFaults(), func(f *fault) bool { return f.kind == fullDisk })
	if gone := h.vanished(func(_, _ string) bool { return false }); len(gone) > 0 && !full {
		h.book.mu.Lock()
		defer h.book.mu.Unlock()
		first, last := h.book.writes[gone[0]], h.book.writes[gone[len(gone)-1]]
		h.t.Errorf("destroyed: %d writes are on no disk at %s, from %s of %s to %s", len(gone), h.clock(time.Now()), h.clock(first.at), first.run.ledgerID, h.clock(last.at))
	}
}

// excuseErased records the writes that a fault or a user has just deleted. Files of a transfer count
// as deleted, and so do mirrors that were put back, because neither need be whole.
func (h *history) excuseErased() {
	for _, n := range h.vanished(func(host, name string) bool {
		return name == "incoming" || name == "mirrors" && slices.ContainsFunc(h.openFaults(), func(f *fault) bool { return f.kind == diskRollback && f.host == host })
	}) {
		h.erased[n] = true
	}
}

// leftOver names a directory that nobody needs, and that volume list does not show.
func (h *history) leftOver() error {
	if err := h.status(); err != nil {
		return err
	}

	wanted := map[[2]string]int{} // by host and name
	for _, st := range h.seen {
		for _, d := range st.Data {
			wanted[[2]string{d.Host, d.Copy}]++
			wanted[[2]string{d.Host, "senders"}] += h.shapeOf(st.App).mirrors
			for i := range h.shapeOf(st.App).mirrors {
				if i < len(d.Mirror.Holders) {
					wanted[[2]string{d.Mirror.Holders[i].Host, "mirrors"}]++
				}
			}
		}
	}

	for _, host := range hosts {
		for _, name := range []string{"incoming", "mirrors", "senders"} {
			if found := h.glob(host, ".data/*", name, "*"); len(found) > wanted[[2]string{host, name}] {
				return fmt.Errorf("%s has too many %s: %q", host, name, found)
			}
		}
		for _, path := range h.glob(host, "*/*/volumes/*/*"+ledger.Suffix) {
			copy, _ := filepath.Rel(h.appsDir(host), filepath.Join(path, "../../.."))
			if wanted[[2]string{host, copy}] == 0 && !h.listed(host, copy) {
				notes := h.glob(host, ".data/*", strings.ReplaceAll(copy, "/", ".")+".*")
				assigned, _ := os.ReadFile(filepath.Join(h.world.dataDir(host), "slice.json"))
				return fmt.Errorf("%s has a directory of %s, the notes %q, and these assignments:\n%s", host, copy, notes, assigned)
			}
		}
	}
	return nil
}
