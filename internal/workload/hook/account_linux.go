package hook

import (
	"context"
	"fmt"
	"os"
	"os/user"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
)

// account is the user that a command runs as.
type account struct {
	name, home string              // empty for a uid without an account
	credential *syscall.Credential // nil for the user of this process
}

// environment returns the variables that cron takes from an account.
func (a account) environment() []string {
	if a.name == "" {
		return nil
	}
	return []string{"HOME=" + a.home, "USER=" + a.name, "LOGNAME=" + a.name}
}

// accountOf returns the account for Command.User.
func accountOf(ctx context.Context, name string) (account, error) {
	root := os.Geteuid() == 0
	switch {
	case name == "" && root:
		return defaultAccount()
	case name == "":
		if u, err := user.Current(); err == nil {
			return account{name: u.Username, home: u.HomeDir}, nil
		}
		return account{}, nil
	case !root:
		return account{}, fmt.Errorf("run as user %q: this agent is not root and runs hooks as itself; leave user out", name)
	}

	u, err := accounts.Lookup(ctx, name)
	if err != nil {
		return account{}, fmt.Errorf("run as user %q: %w; %s", name, err, accounts.Remedy(err, "user"))
	}
	return newAccount(u), nil
}

func newAccount(u accounts.User) account {
	return account{name: u.Name, home: u.Home, credential: &syscall.Credential{Uid: u.UID, Gid: u.GID, Groups: u.Groups}}
}
