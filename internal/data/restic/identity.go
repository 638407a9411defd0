//go:build linux

package restic

import (
	"context"
	"fmt"
	"os"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// ExpectedRepository describes a repository that has been opened before. Such a repository is never initialised again, even if it is
// missing.
type ExpectedRepository struct {
	ID    string // expected repository id, as Identify returns it; empty accepts any repository
	Renew string // CLI command that errors suggest for accepting a missing or replaced repository
}

var configID = lazyregexp.New(`"id": ?"([0-9a-f]{64})"`)

// Identify returns the id of the repository that is at the location now. restic chooses the id at random when it initialises
// a repository, and a copy of the repository's files has the same id.
func (r Repository) Identify(ctx context.Context) (string, error) {
	id, err := r.readRepositoryID(ctx)
	return id, r.annotateAndRedact("open", err)
}

func (r Repository) readRepositoryID(ctx context.Context) (id string, _ *Error) {
	err := r.exec(ctx, command{args: readConfig, urgent: true, probe: true, longestWait: maxProbeRetryWait, line: func(line []byte) {
		if m := configID().FindSubmatch(line); m != nil {
			id = string(m[1])
		}
	}})
	if err == nil && id == "" {
		err = &Error{Cause: "restic has printed no id of the repository", Remedy: "check that `restic cat config` works on this host"}
	}
	return id, r.explainMissingRepository(err)
}

// verifyRepository returns nil if the storage answers, and has the right repository.
func (r Repository) verifyRepository(ctx context.Context) *Error {
	if r.Known == nil || r.Known.ID == "" {
		return r.explainMissingRepository(r.probe(ctx, maxProbeRetryWait))
	}
	id, err := r.readRepositoryID(ctx)
	if err == nil && id != r.Known.ID {
		return &Error{
			Kind: KindLost, Cause: fmt.Sprintf("it is another repository (id %.8s, not %.8s)", id, r.Known.ID),
			Remedy: "bring the right one back on this host, or accept this one: " + r.Known.Renew,
		}
	}
	return err
}

// explainMissingRepository refines restic's "no repository" error. A missing local directory becomes KindUnreachable, and a
// repository that used to exist becomes KindLost. In other cases the error is unchanged. It is important that restic has
// touched the directory first: a dead NFS server would hang this process for good.
func (r Repository) explainMissingRepository(e *Error) *Error {
	if e == nil || !e.noRepository {
		return e
	}

	dir, local := r.localPath()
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
