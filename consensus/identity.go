package consensus

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/durable"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// Names of a server's files, below Config.Dir. The server id is stored in the Raft log and repeated in a file beside it. A
// host that loses its log thus also loses its id, and must rejoin as a new server. Voting under the old id would be unsafe,
// because the host has forgotten entries that it acknowledged. The "was-member" marker file lies outside the Raft directory
// and survives such a loss. It keeps the host from bootstrapping a second mesh with the same name.
const (
	raftDirName         = "raft"
	idFileName          = "server-id"
	logFileName         = "log.db"
	markerName          = "was-member"
	reserveName         = "reserve"
	wipedDirName        = "raft.wiped"
	damagedLogPrefix    = "raft.damaged-" // directory name prefix; the Unix time in seconds follows
	damagedLogRetention = 7 * 24 * time.Hour
	maxDamagedLogs      = 3
	dirMode             = 0o700
	fileMode            = 0o600
	idBytes             = 16
	idTextPattern       = `^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$`
)

var idText = lazyregexp.New(idTextPattern)

// readServerID returns the id in the server-id file, and reports whether the file exists. The id is empty if the file
// has no valid one.
func readServerID(raftDir string) (id string, exists bool, err error) {
	b, err := os.ReadFile(filepath.Join(raftDir, idFileName))
	if errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	}
	if err != nil {
		return "", false, fmt.Errorf("read server id: %w", err)
	}
	return idText().FindString(strings.TrimSpace(string(b))), true, nil
}

func writeServerID(raftDir, id string) error {
	if err := durable.Replace(filepath.Join(raftDir, idFileName), []byte(id+"\n"), fileMode); err != nil {
		return fmt.Errorf("write server id: %w", err)
	}
	return nil
}

// moveDamagedLogAside moves the files of a damaged server to a new directory, and returns its path. The files are kept
// there for some days.
func moveDamagedLogAside(dir string, now time.Time) (string, error) {
	aside := filepath.Join(dir, damagedLogPrefix+strconv.FormatInt(now.Unix(), 10))
	err := os.RemoveAll(aside)
	if err == nil {
		err = os.Rename(filepath.Join(dir, raftDirName), aside)
	}
	if err != nil {
		return "", fmt.Errorf("move the damaged log aside: %w", err)
	}
	return aside, nil
}

// pruneDamagedLogs deletes the damaged logs that are older than damagedLogRetention, and all but the newest
// maxDamagedLogs.
func pruneDamagedLogs(dir string, now time.Time) error {
	found, err := filepath.Glob(filepath.Join(dir, damagedLogPrefix+"*"))
	slices.Sort(found)
	for i, path := range found {
		_, at, _ := strings.Cut(filepath.Base(path), "-")
		seconds, _ := strconv.ParseInt(at, 10, 64)
		if len(found)-i > maxDamagedLogs || now.Sub(time.Unix(seconds, 0)) > damagedLogRetention {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	if err != nil {
		return fmt.Errorf("remove a damaged log that was set aside: %w", err)
	}
	return nil
}

// newServerID makes a random UUID (version 4).
func newServerID() string {
	var b [idBytes]byte
	rand.Read(b[:])
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// readMembershipMarker returns the server id in the membership marker, or "" if this host was never part of a mesh.
func readMembershipMarker(dir string) (string, error) {
	b, err := os.ReadFile(filepath.Join(dir, markerName))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read marker: %w", err)
	}
	return strings.TrimSpace(string(b)), nil
}

func writeMembershipMarker(dir, id string) error {
	if err := durable.Replace(filepath.Join(dir, markerName), []byte(id+"\n"), fileMode); err != nil {
		return fmt.Errorf("write marker: %w", err)
	}
	return nil
}

// HasServerData reports whether dir holds a server from an earlier run of the agent.
func HasServerData(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, raftDirName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for server: %w", err)
	}
	return true, nil
}

// Wipe deletes the log and the id of the server in dir, and keeps the membership marker. A
// server that was removed from the mesh is wiped before the host may become one again. Its
// Node must have returned from Run.
func Wipe(dir string) error {
	live, dead := filepath.Join(dir, raftDirName), filepath.Join(dir, wipedDirName)
	if err := os.RemoveAll(dead); err != nil {
		return fmt.Errorf("wipe server: %w", err)
	}
	// Rename the directory before deleting it. A crash could otherwise leave a partly deleted server that still looks valid.
	if err := os.Rename(live, dead); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("wipe server: %w", err)
	}
	if err := os.RemoveAll(dead); err != nil {
		return fmt.Errorf("wipe server: %w", err)
	}
	return nil
}
