//go:build linux

package process

import (
	"errors"
	"fmt"
	"strconv"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// account is the user that a copy runs as; nil is the agent's own user.
type account struct {
	uid, gid uint32
	groups   []uint32 // supplementary groups; nil skips setgroups, as ConfineThread has dropped them all
}

func (a *account) credential() *syscall.Credential {
	if a == nil {
		return nil
	}
	return &syscall.Credential{Uid: a.uid, Gid: a.gid, Groups: a.groups, NoSetGroups: a.groups == nil}
}

func (a *account) owner() output.FileOwner {
	if a == nil {
		return output.Self
	}
	return output.FileOwner{UID: int(a.uid), GID: int(a.gid)}
}

// launcherThreadIndex returns the kind of launcher thread that starts this user's copies: plain for root, otherwise confined.
func (a *account) launcherThreadIndex() int {
	if a != nil && a.uid == 0 {
		return plain
	}
	return confined
}

func (d *Driver) account(spec workload.Spec) (*account, error) {
	switch {
	case spec.User == "" && !d.isRoot:
		return nil, nil
	case spec.User == "":
		uid, err := d.users.uidOf(spec.ID.App)
		return &account{uid: uid, gid: uid}, err
	case !d.isRoot:
		return nil, &workload.StartError{ID: spec.ID, Err: fmt.Errorf(
			"run as user %q: this agent is not root and runs copies as itself; leave run.user out", spec.User)}
	}
	a, err := lookupAccount(spec.User)
	if err != nil {
		return nil, &workload.StartError{ID: spec.ID, Err: fmt.Errorf(
			"run as user %q: %w; create it on this host or leave run.user out", spec.User, err)}
	}
	return a, nil
}

func lookupAccount(name string) (*account, error) {
	u, err := program.LookupUser(name)
	if err != nil {
		return nil, errors.New("no such user")
	}
	uid, err1 := strconv.ParseUint(u.Uid, 10, 32)
	gid, err2 := strconv.ParseUint(u.Gid, 10, 32)
	ids, err3 := u.GroupIds()
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, err
	}
	a := &account{uid: uint32(uid), gid: uint32(gid), groups: []uint32{}}
	for _, id := range ids {
		if g, err := strconv.ParseUint(id, 10, 32); err == nil {
			a.groups = append(a.groups, uint32(g))
		}
	}
	return a, nil
}

// explainStartError returns a clear error for a failed start.
func (p *preparedStart) explainStartError(err error) error {
	if p.image != nil {
		return explainImageStartError(p.spec.ID, err)
	}
	if errors.As(err, new(*volumeError)) {
		return &workload.StartError{ID: p.spec.ID, Err: err}
	}
	who := "the agent's user"
	if p.user != nil {
		who = fmt.Sprintf("user %d", p.user.uid)
	}
	return program.FailedStart{ID: p.spec.ID, Path: p.path, Dir: p.dir, Who: who}.Explain(err)
}
