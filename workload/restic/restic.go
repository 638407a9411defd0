//go:build linux

package restic

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Installed reports whether restic is in PATH.
func Installed() bool {
	_, err := exec.LookPath("restic")
	return err == nil
}

// Repository is a restic repository and the means to open it. Its methods may be called from any
// goroutine. They block until restic has ended, and their errors are of type *Error.
type Repository struct {
	Location string // any restic repository; a directory is absolute and exists
	Password string
	// Env has AWS_ACCESS_KEY_ID and the like. Of this process's environment, restic gets only PATH,
	// proxies and certificates.
	Env map[string]string
	// SSHKey and KnownHosts are the contents of those files, for sftp. Without them ssh uses the
	// files of this process's user. It never prompts.
	SSHKey, KnownHosts string
	CacheDir           string // empty: no cache. It is not used while its disk is nearly full
	Known              *Known // nil: the repository may not exist yet
	AppendOnly         bool   // a failed backup does not try to forget its snapshot

	wait func(context.Context, time.Duration) bool // nil: pause.For
}

// Subject is the thing that a series of snapshots is of. Parents and retention follow the subject,
// whichever host and directory a snapshot came from.
type Subject struct {
	Mesh string
	Name string // a copy, such as "db/0", or "mesh"
}

// Snapshot is one backup of a subject.
type Snapshot struct {
	ID string // the eight digits that restic shows
	Subject
	Taken    time.Time
	Bytes    int64 // 0: unknown, as in the lists of restic before 0.17
	UID, GID int
	Lineage  string // these three are as in Backup
	OnDisk   int64
	Extra    bool
	Dump     bool // it has only the file DumpName
}

const (
	ourTag   = "ganglion"
	idDigits = 8
	maxList  = 64 << 20 // bytes of a list of snapshots, which has about 60,000 then
	maxParts = 256      // restic's limit for --read-data-subset
)

var snapshotID = regexp.MustCompile(`^[0-9a-f]{8,64}$`)

// escape removes commas and spaces, at which restic splits and trims tags.
func escape(s string) string { return strings.ReplaceAll(url.PathEscape(s), "%2F", "/") }

// flags label the subject's snapshots in a backup.
func (s Subject) flags() []string {
	mesh, name := escape(s.Mesh), escape(s.Name)
	return []string{"--host=" + mesh + "/" + name, "--tag=" + ourTag + ",mesh=" + mesh + ",subject=" + name}
}

// Snapshots returns the snapshots that Backup has made, of all meshes, oldest first. It takes no
// lock. A repository that is not Known and not initialised has none.
func (r Repository) Snapshots(ctx context.Context) ([]Snapshot, error) {
	var list []Snapshot
	err := r.verify(ctx)
	if err == nil {
		list, err = r.list(ctx)
	} else if err.absent {
		return nil, nil
	}
	return list, r.failed("list snapshots in", err)
}

func (r Repository) list(ctx context.Context) ([]Snapshot, *Error) {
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
		snap := Snapshot{Subject: Subject{tags["mesh"], tags["subject"]}, Taken: s.Time.UTC(), Bytes: s.Summary.Bytes, Lineage: tags["lineage"], Extra: slices.Contains(s.Tags, "extra")}
		_, snap.Dump = tags[dumpTag]
		snap.OnDisk, _ = strconv.ParseInt(tags["bytes"], 10, 64) // earlier releases set no such tag
		if _, err := fmt.Sscanf(tags["owner"], "%d:%d", &snap.UID, &snap.GID); err == nil && snap.Name != "" && snapshotID.MatchString(s.ID) {
			snap.ID = s.ID[:idDigits]
			list = append(list, snap)
		}
	}
	slices.SortStableFunc(list, func(a, b Snapshot) int { return a.Taken.Compare(b.Taken) })
	return list, nil
}

// Prune deletes the data that no snapshot uses.
func (r Repository) Prune(ctx context.Context) error {
	return r.failed("prune", r.probeAndRun(ctx, command{args: []string{"prune"}})) // only its output shows that it deletes files
}

// Check checks the structure of the repository, and reads one part of its data. Parts count from 1,
// and there are at most 256.
func (r Repository) Check(ctx context.Context, part, of int) error {
	if part < 1 || part > of || of > maxParts {
		return r.failed("check", &Error{Cause: fmt.Sprintf("there is no part %d of %d", part, of), Remedy: "count from 1, to at most 256"})
	}
	args := []string{"check", "--quiet", fmt.Sprintf("--read-data-subset=%d/%d", part, of)}
	return r.failed("check", r.probeAndRun(ctx, command{args: args}))
}

// Restore writes a snapshot into dir, at normal priority, and does not flush it. After an error dir
// may hold a part of the snapshot. restic writes sparse files from 0.15 on, and reports progress from
// 0.16 on. progress may be nil; it is called from another goroutine and must not block.
func (r Repository) Restore(ctx context.Context, id, dir string, progress func(done, total int64)) error {
	const op = "restore from"
	if !snapshotID.MatchString(id) {
		return r.failed(op, &Error{Cause: fmt.Sprintf("%.70q is not the id of a snapshot", id), Remedy: "take an id from the list of snapshots"})
	}
	if !filepath.IsAbs(dir) {
		return r.failed(op, &Error{Cause: fmt.Sprintf("the destination %q is relative", dir), Remedy: "use an absolute path"})
	}
	c := command{args: []string{"restore", id, "--json", "--target=" + dir}, urgent: true, progress: progress}
	if r.hasSparse(ctx) {
		c.args = append(c.args, "--sparse")
	}
	err := r.probeAndRun(ctx, c)
	// The lock only protects the restore from a prune. A dead host's lock, a full disk or read-only
	// credentials must not keep the data from its owner, and restic checks all that it reads.
	if err != nil && err.lockless {
		c.args = append(c.args, "--no-lock")
		err = r.run(ctx, c)
	}
	if err != nil && err.Kind == KindFull {
		err.Remedy = "free some space on this host"
	}
	return r.failed(op, err)
}

// Dump writes a file of a snapshot to w, or a directory as a tar stream. It writes to no disk, and
// takes no lock. It needs no probe, because the id comes from a list.
func (r Repository) Dump(ctx context.Context, id, path string, w io.Writer) error {
	op := "read " + path + " from"
	if !snapshotID.MatchString(id) {
		return r.failed(op, &Error{Cause: fmt.Sprintf("%.70q is not the id of a snapshot", id), Remedy: "take an id from the list of snapshots"})
	}
	return r.failed(op, r.run(ctx, command{args: []string{"dump", "--quiet", "--no-lock", id, "/" + path}, urgent: true, raw: w}))
}

func (r Repository) hasSparse(ctx context.Context) (has bool) {
	_ = r.exec(ctx, command{ // the restore itself reports a restic that does not run
		args: []string{"restore", "--help"}, urgent: true,
		line: func(line []byte) { has = has || strings.Contains(string(line), "--sparse") },
	})
	return has
}
