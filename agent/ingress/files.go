package ingress

import (
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

const (
	tableFile   = "table.json"
	tableFormat = 1
	// certificatesFile lies among the secrets of a slot, on a tmpfs.
	certificatesFile = "certificates.json"
)

// storeTimeout is how long the Keeper waits for the disk to take a table.
const storeTimeout = time.Second

// tableStore writes the latest table. A disk that hangs must not keep later tables from the process.
type tableStore struct {
	dir    string
	log    *slog.Logger
	writer sync.WaitGroup

	mu      sync.Mutex
	next    *proxy.Table // nil: all were written
	writing bool
}

// store returns once the table is on disk, unless the disk is slow.
func (s *tableStore) store(t *proxy.Table) {
	s.mu.Lock()
	busy := s.writing
	s.next, s.writing = t, true
	s.mu.Unlock()
	if busy {
		return
	}

	done := make(chan struct{})
	s.writer.Go(func() {
		defer close(done)
		for t := s.take(); t != nil; t = s.take() {
			if err := writeTable(s.dir, *t); err != nil {
				s.log.Warn("store the table of the ingress: its next start will wait for the agent", "error", err)
			}
		}
	})
	select {
	case <-done:
	case <-time.After(storeTimeout):
	}
}

func (s *tableStore) take() (t *proxy.Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, s.next, s.writing = s.next, nil, s.next != nil
	return t
}

// writeTable replaces the table in dir, or else removes it. It does not flush: after a boot the
// agent builds the table anew.
func writeTable(dir string, t proxy.Table) error {
	path := filepath.Join(dir, tableFile)
	b, err := durable.Marshal(tableFormat, t)
	if err = errors.Join(err, os.MkdirAll(dir, 0o700)); err == nil {
		err = durable.Swap(path, b, 0o600)
	}
	if err != nil {
		_ = os.Remove(path) // its addresses may be those of other apps by now
	}
	return err
}

func readTable(dir string) (t proxy.Table, err error) {
	b, err := os.ReadFile(filepath.Join(dir, tableFile))
	if err == nil {
		err = durable.Unmarshal(b, tableFormat, &t)
	}
	return t, err
}

// certificatesPath returns the file of a slot's certificates; empty if the host has no tmpfs.
func certificatesPath(files workload.SecretFiles, id workload.CopyID) string {
	dir, err := files.Dir(id)
	if err != nil {
		return ""
	}
	return filepath.Join(dir, certificatesFile)
}

func readCertificates(path string) (c certificates, err error) {
	b, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(b, &c)
	}
	return c, err
}
