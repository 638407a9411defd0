//go:build linux

package process

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/workload"
)

// The driver's own directory under data_dir, and in it the records of copies:
//
//	process/uids.json              app → user id
//	process/copies/web.2/run       the last start: one page, overwritten by one write
//	process/copies/web.2/spec-HASH its spec, written before the first start of a spec
const (
	privateDir = "process"
	copiesDir  = "copies"
	runFile    = "run"
	specPrefix = "spec-"
)

// recordFormat is the format version of the run file and the spec files.
const recordFormat = 1

// runBytes is the fixed size of a run record. It fits in one page, so that the write is atomic even if the agent is
// killed. The record need not survive a reboot: no copy runs then, and the boot id shows that.
const runBytes = 1024

// runRecord is the on-disk record of a copy's latest process. It also holds the NonceVar value that the next process will
// get. Saving that in advance keeps slow disk writes from delaying a restart. If the recorded process is gone, Adopt uses
// the value to find its successor.
type runRecord struct {
	Boot      string          `json:"boot"`
	Spec      string          `json:"spec,omitempty"` // hash of the spec file
	Start     int             `json:"start,omitempty"`
	Nonce     string          `json:"nonce,omitempty"`
	Pid       int             `json:"pid,omitempty"`
	StartTime uint64          `json:"start_time,omitempty"`
	Since     time.Time       `json:"since,omitzero"`
	Next      nextRunIdentity `json:"next,omitzero"`
}

// nextRunIdentity is saved ahead of a copy's next restart, so that a later agent can recognize the new process. It holds the
// spec's hash and the NonceVar value that the process will have. It is zero if the copy was stopped.
type nextRunIdentity struct {
	Spec  string `json:"spec"`
	Nonce string `json:"nonce"`
}

// specRecord is the content of a spec file.
type specRecord struct {
	Spec   workload.Spec `json:"spec"`
	Cgroup string        `json:"cgroup,omitempty"`
}

func copyName(id workload.CopyID) string { return id.App + "." + strconv.Itoa(id.N) }

func parseCopyName(s string) (workload.CopyID, bool) {
	app, n, ok := strings.Cut(s, ".")
	num, err := strconv.Atoi(n)
	id := workload.CopyID{App: app, N: num}
	return id, ok && err == nil && id.Valid() && copyName(id) == s
}

func (d dirs) recordDir(id workload.CopyID) string {
	return filepath.Join(d.data, privateDir, copiesDir, copyName(id))
}

// ListFilesWithoutFsync lists the record files below dir that are never synced to disk, because they matter only until the next boot.
func ListFilesWithoutFsync(dir string) (paths []string) {
	entries, _ := os.ReadDir(filepath.Join(dir, privateDir, copiesDir))
	for _, e := range entries {
		paths = append(paths, filepath.Join(dir, privateDir, copiesDir, e.Name(), runFile))
	}
	return paths
}

// writeRunRecord overwrites a copy's run record with a single write.
func writeRunRecord(f *os.File, r runRecord) error {
	b, err := durable.Marshal(recordFormat, r)
	if err != nil {
		return err
	}
	if len(b) >= runBytes {
		return fmt.Errorf("record start: %d bytes do not fit", len(b))
	}

	page := make([]byte, runBytes)
	copy(page, b)
	for i := len(b); i < len(page)-1; i++ {
		page[i] = ' '
	}
	page[len(page)-1] = '\n'
	_, err = f.WriteAt(page, 0)
	return err
}

func readRunRecord(dir string) (runRecord, error) {
	f, err := os.Open(filepath.Join(dir, runFile))
	if err != nil {
		return runRecord{}, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, runBytes))
	if err != nil {
		return runRecord{}, err
	}
	var r runRecord
	if err := durable.Unmarshal(bytes.TrimSpace(b), recordFormat, &r); err != nil {
		return runRecord{}, fmt.Errorf("read record %s: %w", f.Name(), err)
	}
	return r, nil
}

// writeSpec stores a spec under its hash and returns the hash. It does not rewrite
// an identical file, because the disk may be full. It does not flush: a spec is read only
// for a process of the same boot.
func writeSpec(dir string, s specRecord) (hash string, err error) {
	b, err := durable.Marshal(recordFormat, s)
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256(b)
	hash = hex.EncodeToString(sum[:8])
	path := filepath.Join(dir, specPrefix+hash)
	if kept, err := os.ReadFile(path); err == nil && bytes.Equal(kept, b) {
		return hash, nil
	}
	return hash, durable.ReplaceNoSync(path, b, 0o600)
}

func readSpec(dir, hash string) (specRecord, error) {
	var s specRecord
	if _, err := hex.DecodeString(hash); err != nil {
		return s, err
	}
	b, err := os.ReadFile(filepath.Join(dir, specPrefix+hash))
	if err != nil {
		return s, err
	}
	return s, durable.Unmarshal(b, recordFormat, &s)
}

// findSpec returns a stored spec with the given version, for a copy whose run record is gone.
func findSpec(dir, version string) (specRecord, error) {
	names, err := filepath.Glob(filepath.Join(dir, specPrefix+"*"))
	if err != nil {
		return specRecord{}, err
	}
	for _, name := range names {
		s, err := readSpec(dir, strings.TrimPrefix(filepath.Base(name), specPrefix))
		if err == nil && s.Spec.Version == version {
			return s, nil
		}
	}
	return specRecord{}, fs.ErrNotExist
}

// removeSpecsExcept removes all spec files except one.
func removeSpecsExcept(dir, keep string) {
	names, _ := filepath.Glob(filepath.Join(dir, specPrefix+"*"))
	for _, name := range names {
		if filepath.Base(name) != specPrefix+keep {
			_ = durable.RemoveAndReserveSpace(name)
		}
	}
}

func (d dirs) saveSpec(id workload.CopyID, s specRecord) (string, error) {
	if err := os.MkdirAll(d.recordDir(id), 0o700); err != nil {
		return "", err
	}
	return writeSpec(d.recordDir(id), s)
}
