package ingress

import (
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/ingress/proxy"
	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

const (
	tableFile   = "table.json"
	tableFormat = 1
	// certificatesFile is the file from which an ingress process loads its TLS certificates. It contains private keys, so it
	// is kept on a tmpfs.
	certificatesFile = "certificates.json"
)

// storeTimeout is how long the Manager waits for the routing table to be written to disk.
const storeTimeout = time.Second

// tableStore writes the latest routing table to disk in the background, so that a hanging disk does not keep newer tables
// from the ingress process.
type tableStore struct {
	dir    string
	log    *slog.Logger
	writer sync.WaitGroup

	mu      sync.Mutex
	next    *proxy.Table // the table that waits to be written, or nil
	writing bool
}

// store queues t for writing. It waits for the write for at most storeTimeout, and not at all if an earlier write is still
// running.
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
		for t := s.takeNext(); t != nil; t = s.takeNext() {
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

func (s *tableStore) takeNext() (t *proxy.Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, s.next, s.writing = s.next, nil, s.next != nil
	return t
}

// writeTable replaces the table file in dir, and removes it if that fails. It does not fsync, because the agent rebuilds the
// table after a boot.
func writeTable(dir string, t proxy.Table) error {
	path := filepath.Join(dir, tableFile)
	b, err := durable.Marshal(tableFormat, t)
	if err = errors.Join(err, os.MkdirAll(dir, 0o700)); err == nil {
		err = durable.ReplaceNoSync(path, b, 0o600)
	}
	if err != nil {
		_ = os.Remove(path) // the old table's addresses may belong to other apps by now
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

// certificatesPath returns the path of the file with an ingress process's TLS certificates, or "" if the host has no tmpfs
// for it.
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
