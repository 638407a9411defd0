//go:build linux

package transfer

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

// audit audits the whole tree, and returns the number of parts.
func (p *pair) audit(t *testing.T) (parts int, err error) {
	for at := (AuditCursor{}); err == nil && (parts == 0 || at.Path != nil); parts++ {
		at, err = p.AuditChecksums(t.Context(), p.ask, at)
	}
	return parts, err
}

// auditedPair has a mirror with each kind of entry. Each part of an audit has one entry or one chunk.
func auditedPair(t *testing.T) *pair {
	p := memoryPair(t)
	p.sender.auditBatchBytes = 1
	must(t, os.MkdirAll(p.path("a/b/empty"), 0o755), os.Symlink("a", p.path("link")))
	p.patch(t, "a/b/file", 0, []byte("rows"))
	p.patch(t, "a/z", 0, nil)
	for _, chunk := range []int64{0, 2, 3} {
		p.patch(t, "a/large", chunk*chunkSize, bytes.Repeat([]byte("x"), blockSize+1))
	}
	must(t, os.Link(p.path("a/b/file"), p.path("second")))
	p.sync(t)
	return p
}

func TestAuditPassesAnIntactMirrorWhileTheSourceChanges(t *testing.T) {
	p := auditedPair(t)
	before, _ := p.paused()
	must(t, os.RemoveAll(p.path("a/b")))
	if parts, err := p.audit(t); err != nil || parts != 11 {
		t.Errorf("%d parts: %v", parts, err)
	}
	if after, _ := p.paused(); after != before {
		t.Error("an audit has paused the writers")
	}

	// A round removes the entry at which the audit stands.
	p.sync(t)
	if next, err := p.AuditChecksums(t.Context(), p.ask, AuditCursor{Path: []byte("a/b/file")}); err != nil || string(next.Path) != "a/large" {
		t.Errorf("the next part is at %q: %v", next.Path, err)
	}
}

func TestAuditFindsDamageAndTheNextSyncRepairsIt(t *testing.T) {
	tiertest.Heavy(t, "takes seconds of CPU time")
	writeAt := func(name string, off int64) func(string) error {
		return func(tree string) error {
			f, err := os.OpenFile(filepath.Join(tree, name), os.O_WRONLY|os.O_CREATE, 0o644)
			if err == nil {
				_, err = f.WriteAt([]byte("?"), off)
				f.Close()
			}
			return err
		}
	}
	for name, damage := range map[string]func(tree string) error{
		"a changed byte":          writeAt("a/b/file", 1),
		"in a later chunk":        writeAt("a/large", 3*chunkSize+blockSize),
		"in a hole":               writeAt("a/large", chunkSize+5),
		"an added file":           writeAt("a/b/empty/new", 0),
		"a shorter file":          func(tree string) error { return os.Truncate(tree+"/a/large", 3*chunkSize) },
		"a deleted file":          func(tree string) error { return os.Remove(tree + "/a/z") },
		"a renamed directory":     func(tree string) error { return os.Rename(tree+"/a/b", tree+"/a/c") },
		"a link that has changed": func(tree string) error { return errors.Join(os.Remove(tree+"/link"), os.Symlink("b", tree+"/link")) },
	} {
		t.Run(name, func(t *testing.T) {
			p := auditedPair(t)
			must(t, damage(p.to))
			if _, err := p.audit(t); !errors.As(err, new(*DamageError)) {
				t.Fatalf("the audit has found %v", err)
			}
			p.sync(t)
			if _, err := p.audit(t); err != nil {
				t.Errorf("after the repair: %v", err)
			}
		})
	}
}

func TestChecksumSyncAloneRepairsDamagedAndMissingMirrorFiles(t *testing.T) {
	p := auditedPair(t)
	must(t, os.WriteFile(p.to+"/a/b/file", []byte("junk"), 0o644), os.Remove(p.to+"/a/z"))
	p.ask.Compare = true
	p.sync(t)
}
