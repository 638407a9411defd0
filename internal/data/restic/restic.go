//go:build linux

package restic

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// Installed reports whether restic is in PATH.
func Installed() bool {
	_, err := exec.LookPath("restic")
	return err == nil
}

// Repository is a restic repository with the credentials to open it. Its methods may be called from any goroutine. They
// block until restic has exited, and their errors are of type *Error.
type Repository struct {
	Location string // restic's repository location; a local directory must be absolute and exist
	Password string
	// Alias, if set, is the name of the repository in errors, which then reveal no part of Location.
	Alias string
	// Env holds variables for restic, such as AWS_ACCESS_KEY_ID. Of this process's environment, restic gets only PATH and
	// the variables for proxies and certificates.
	Env map[string]string
	// SSHKey and KnownHosts are the contents of those files, for sftp. Without them ssh uses the
	// files of this process's user. It never prompts.
	SSHKey, KnownHosts string
	CacheDir           string              // restic's cache, and the records of its runs; not used if this is empty or its disk is nearly full
	Known              *ExpectedRepository // set if the repository was opened before; if nil, it may not exist yet
	AppendOnly         bool                // the storage forbids deletions, so incomplete snapshots cannot be cleaned up

	wait func(context.Context, time.Duration) bool // waits between two checks for a stall; default: sleep.For
}

// BackupSource identifies what a series of snapshots backs up: a copy, or the mesh itself. Parent snapshots and retention follow
// the subject, whichever host and directory a snapshot came from.
type BackupSource struct {
	Mesh string
	Name string // a copy, such as "db/0", or "mesh"
}

// Snapshot describes one restic snapshot: a backup of a copy's data, or of the mesh's own state.
type Snapshot struct {
	ID string // the eight digits that restic shows
	BackupSource
	Taken    time.Time
	Bytes    int64 // size of the backed-up files; 0 if unknown, as in the lists of restic before 0.17
	UID, GID int
	Lineage  string // Lineage, OnDisk and Extra are the values that were given in the Backup struct
	OnDisk   int64
	Extra    bool
	Dump     bool // the snapshot holds a dump command's output, as the single file DumpName
	Labels
	Vanished VanishedFiles // entries that vanished during the backup; only Repository.Backup sets it
}

// Labels are optional snapshot tags, which snapshots of earlier releases lack. A field with several values separates them by
// spaces.
type Labels struct {
	MeshID       string
	FormerMeshes string // ids of the meshes that this one was recovered from
	Volumes      string // the directories of a copy's volumes
}

func (l Labels) flags() (args []string) {
	for _, tag := range [][2]string{{"mesh_id", l.MeshID}, {"former_meshes", l.FormerMeshes}, {"volumes", l.Volumes}} {
		if tag[1] != "" {
			args = append(args, "--tag="+tag[0]+"="+escapeTag(tag[1]))
		}
	}
	return args
}

const (
	ourTag   = "ganglion"
	idDigits = 8
	maxList  = 64 << 20 // bytes of a list of snapshots; enough for about 60,000
	maxParts = 256      // restic's limit for --read-data-subset
)

var snapshotID = lazyregexp.New(`^[0-9a-f]{8,64}$`)

// escapeTag percent-encodes a tag's value, because restic splits tags at commas and trims spaces.
func escapeTag(s string) string { return strings.ReplaceAll(url.PathEscape(s), "%2F", "/") }

// snapshotTagFlags returns the --host and --tag flags that record in a new snapshot which mesh and which copy it is a backup of.
func (s BackupSource) snapshotTagFlags() []string {
	mesh, name := escapeTag(s.Mesh), escapeTag(s.Name)
	return []string{"--host=" + mesh + "/" + name, "--tag=" + ourTag + ",mesh=" + mesh + ",subject=" + name}
}

// Snapshots returns the snapshots that Backup has made, of all meshes, oldest first. It takes no lock. If the repository is
// not initialised and r.Known is nil, it returns no snapshots and no error.
func (r Repository) Snapshots(ctx context.Context) ([]Snapshot, error) {
	var list []Snapshot
	err := r.verifyRepository(ctx)
	if err == nil {
		list, err = r.listSnapshots(ctx)
	} else if err.noRepository {
		return nil, nil
	}
	return list, r.annotateAndRedact("list snapshots in", err)
}

func (r Repository) listSnapshots(ctx context.Context) ([]Snapshot, *Error) {
	var stored []struct {
		ID      string
		Time    time.Time
		Tags    []string
		Summary struct {
			Bytes int64 `json:"total_bytes_processed"`
		}
	}
	parsed := false
	err := r.run(ctx, command{
		args: []string{"snapshots", "--json", "--no-lock", "--tag=" + ourTag}, maxLine: maxList,
		line: func(line []byte) { parsed = parsed || json.Unmarshal(line, &stored) == nil },
	})
	if err != nil {
		return nil, err
	}
	if !parsed {
		return nil, &Error{Cause: "restic's list is not JSON, or is longer than 64 MiB", Remedy: "look at `restic snapshots`, and forget old snapshots"}
	}

	var list []Snapshot
	for _, s := range stored {
		tags := map[string]string{}
		for _, tag := range s.Tags {
			key, value, _ := strings.Cut(tag, "=")
			tags[key], _ = url.PathUnescape(value)
		}
		snap := Snapshot{
			BackupSource: BackupSource{tags["mesh"], tags["subject"]}, Taken: s.Time.UTC(),
			Bytes: s.Summary.Bytes, Lineage: tags["lineage"], Extra: slices.Contains(s.Tags, "extra"),
		}
		_, snap.Dump = tags[dumpTag]
		snap.Labels = Labels{MeshID: tags["mesh_id"], FormerMeshes: tags["former_meshes"], Volumes: tags["volumes"]}
		snap.OnDisk, _ = strconv.ParseInt(tags["bytes"], 10, 64) // earlier releases set no such tag
		if _, err := fmt.Sscanf(tags["owner"], "%d:%d", &snap.UID, &snap.GID); err == nil && snap.Name != "" && snapshotID().MatchString(s.ID) {
			snap.ID = s.ID[:idDigits]
			list = append(list, snap)
		}
	}
	slices.SortStableFunc(list, func(a, b Snapshot) int { return a.Taken.Compare(b.Taken) })
	return list, nil
}

// Prune deletes the data that no snapshot uses.
func (r Repository) Prune(ctx context.Context) error {
	// Do not pass --quiet. While prune deletes files, its output is the only sign that it has not stalled.
	return r.annotateAndRedact("prune", r.verifyAndRun(ctx, command{args: []string{"prune"}}))
}

// Check checks the structure of the repository, and reads one part of its data, such as part 3 of 10. Parts count from 1,
// and there are at most 256.
func (r Repository) Check(ctx context.Context, part, totalParts int) error {
	if part < 1 || part > totalParts || totalParts > maxParts {
		return r.annotateAndRedact("check", &Error{Cause: fmt.Sprintf("there is no part %d of %d", part, totalParts), Remedy: "count from 1, to at most 256"})
	}
	args := []string{"check", "--quiet", fmt.Sprintf("--read-data-subset=%d/%d", part, totalParts)}
	return r.annotateAndRedact("check", r.verifyAndRun(ctx, command{args: args}))
}

// Restore writes a snapshot into dir, at normal priority, and does not flush it. After an error dir
// may hold a part of the snapshot. restic writes sparse files from 0.15 on, and reports progress from
// 0.16 on. progress may be nil; it is called from another goroutine and must not block.
func (r Repository) Restore(ctx context.Context, id, dir string, progress func(done, total int64)) error {
	return r.restore(ctx, id, dir, command{urgent: true, progress: progress})
}

// RunRestoreTest restores a snapshot at the lowest priority, to test it. If compare is set, restic then reads the restored files
// and compares them with the snapshot. Rehearse waits while the repository is locked, because a prune could remove the data
// that it reads.
func (r Repository) RunRestoreTest(ctx context.Context, snapshot, dir string, verifyFiles bool) error {
	for {
		err := r.restore(ctx, snapshot, dir, command{args: []string{fmt.Sprint("--verify=", verifyFiles)}})
		if !Locked(err) || !sleep.For(ctx, 10*lockPoll) {
			return err
		}
	}
}

func (r Repository) restore(ctx context.Context, id, dir string, c command) error {
	const op = "restore from"
	if !snapshotID().MatchString(id) {
		return r.annotateAndRedact(op, &Error{Cause: fmt.Sprintf("%.70q is not the id of a snapshot", id), Remedy: "take an id from the list of snapshots"})
	}
	if !filepath.IsAbs(dir) {
		return r.annotateAndRedact(op, &Error{Cause: fmt.Sprintf("the destination %q is relative", dir), Remedy: "use an absolute path"})
	}

	c.args = append([]string{"restore", id, "--json", "--target=" + dir}, c.args...)
	if r.supportsSparse(ctx) {
		c.args = append(c.args, "--sparse")
	}
	if err := r.verifyRepository(ctx); err != nil {
		return r.annotateAndRedact(op, err)
	}

	entries := countEntries(dir)
	err := r.run(ctx, c)
	// If restic has failed before it wrote anything, it may have been unable to lock the repository, so retry without a lock.
	// A dead host's lock, a full disk or read-only credentials must not prevent a restore. This is safe: the lock only keeps
	// a prune from running, and restic verifies all data that it reads.
	if err != nil && ctx.Err() == nil && countEntries(dir) == entries && (c.urgent || err.Kind != KindLocked) {
		c.args = append(c.args, "--no-lock")
		err = r.run(ctx, c)
	}

	if err != nil && err.Kind == KindFull {
		err.Remedy = "free some space on this host"
	}
	return r.annotateAndRedact(op, err)
}

// countEntries returns the number of entries of a directory, or 0 if it is missing.
func countEntries(dir string) int {
	entries, _ := os.ReadDir(dir)
	return len(entries)
}

// Dump writes a file of a snapshot to w, or a directory as a tar stream. It writes to no disk, and takes no lock. It does
// not probe the repository first, because the caller got the id by listing that repository's snapshots.
func (r Repository) Dump(ctx context.Context, id, path string, w io.Writer) error {
	op := "read " + path + " from"
	if !snapshotID().MatchString(id) {
		return r.annotateAndRedact(op, &Error{Cause: fmt.Sprintf("%.70q is not the id of a snapshot", id), Remedy: "take an id from the list of snapshots"})
	}
	return r.annotateAndRedact(op, r.run(ctx, command{args: []string{"dump", "--quiet", "--no-lock", id, "/" + path}, urgent: true, raw: w}))
}

func (r Repository) supportsSparse(ctx context.Context) (has bool) {
	_ = r.exec(ctx, command{ // if restic cannot run, the restore itself reports that
		args: []string{"restore", "--help"}, urgent: true,
		line: func(line []byte) { has = has || strings.Contains(string(line), "--sparse") },
	})
	return has
}
