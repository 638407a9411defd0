//go:build linux

package restic

import (
	"context"
	"fmt"
	"os"
	"regexp"
)

// Known describes a repository that has been opened before. It is never initialised again.
type Known struct {
	ID    string // as Identify returns it; empty: any repository will do
	Renew string // the command with which a user accepts a new or another repository
}

var configID = regexp.MustCompile(`"id": ?"([0-9a-f]{64})"`)

// Identify returns the id of the repository that is at the location now. restic draws it when it
// initialises a repository, and a copy of the repository's files has the same.
func (r Repository) Identify(ctx context.Context) (string, error) {
	id, err := r.identify(ctx)
	return id, r.failed("open", err)
}

func (r Repository) identify(ctx context.Context) (id string, _ *Error) {
	err := r.exec(ctx, command{args: readConfig, urgent: true, probe: true, longestWait: firstRetries, line: func(line []byte) {
		if m := configID.FindSubmatch(line); m != nil {
			id = string(m[1])
		}
	}})
	if err == nil && id == "" {
		err = &Error{Cause: "restic has printed no id of the repository", Remedy: "check that `restic cat config` works on this host"}
	}
	return id, r.explainAbsence(err)
}

// verify returns nil if the storage answers, and has the right repository.
func (r Repository) verify(ctx context.Context) *Error {
	if r.Known == nil || r.Known.ID == "" {
		return r.explainAbsence(r.probe(ctx, firstRetries))
	}
	id, err := r.identify(ctx)
	if err == nil && id != r.Known.ID {
		return &Error{
			Kind: KindLost, Cause: fmt.Sprintf("it is another repository (id %.8s, not %.8s)", id, r.Known.ID),
			Remedy: "bring the right one back on this host, or accept this one: " + r.Known.Renew,
		}
	}
	return err
}

// explainAbsence keeps absent set only where a repository may be initialised. The directory is
// examined after restic has answered, because a dead NFS server would block this process for good.
func (r Repository) explainAbsence(e *Error) *Error {
	if e == nil || !e.absent {
		return e
	}
	dir, local := r.directory()
	if local {
		if _, err := os.Stat(dir + "/"); err != nil {
			return &Error{Kind: KindUnreachable, Cause: err.Error(), Remedy: "mount the disk, or create the directory"}
		}
	}
	if r.Known == nil {
		return e
	}
	remedy := "check the storage"
	if local {
		remedy = "mount its disk on this host"
	}
	return &Error{Kind: KindLost, Cause: e.Cause, Remedy: remedy + ", or begin a new one: " + r.Known.Renew}
}
