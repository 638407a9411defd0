//go:build linux

package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
	"github.com/ganglion-mesh/ganglion/internal/workload"
	"github.com/ganglion-mesh/ganglion/internal/workload/output"
	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// account is the user that a copy runs as; nil is the agent's own user.
type account struct {
	uid, gid uint32
	groups   []uint32      // supplementary groups; nil skips setgroups, as ConfineThread has dropped them all
	named    accounts.User // zero for a private user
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

func (d *Driver) account(ctx context.Context, spec workload.Spec) (*account, error) {
	switch {
	case spec.Sandbox != nil: // each start and each command asks for its account first
		return nil, &workload.StartError{ID: spec.ID, Err: errors.New(`the driver process cannot enforce a sandbox; set driver = "systemd", or remove the block`)}
	case spec.User == "" && !d.isRoot:
		return nil, nil
	case spec.User == "":
		uid, err := d.users.uidOf(spec.ID.App)
		return &account{uid: uid, gid: uid}, err
	case !d.isRoot:
		return nil, &workload.StartError{ID: spec.ID, Err: fmt.Errorf(
			"run as user %q: this agent is not root and runs copies as itself; leave run.user out", spec.User)}
	}
	u, err := program.LookupUser(ctx, spec)
	if err != nil {
		return nil, err
	}
	return &account{uid: u.UID, gid: u.GID, groups: u.Groups, named: u}, nil
}

// hostUser returns the account of the host that the copy runs as. It is zero for a private user.
func (a *account) hostUser() accounts.User {
	if a == nil {
		self, _ := accounts.LookupLocal(strconv.Itoa(os.Geteuid())) // a uid without an account gets the login of a private user
		return self
	}
	return a.named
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
