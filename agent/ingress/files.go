package ingress

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"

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
