package hook

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/workload/program"
)

// nssTimeout bounds the lookup of a user that /etc/passwd lacks, which may ask a directory server.
const nssTimeout = 5 * time.Second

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

	var a account
	u, err := program.LookupUser(name)
	if err == nil {
		a, err = localAccount(u)
	} else {
		a, err = nssAccount(ctx, name)
	}
	if err != nil {
		return account{}, fmt.Errorf("run as user %q: %w", name, err)
	}
	return a, nil
}

// localAccount returns the account of a user in /etc/passwd, with its groups in /etc/group.
func localAccount(u *user.User) (account, error) {
	groups, err := u.GroupIds()
	if err != nil {
		return account{}, err
	}
	return newAccount(u, groups)
}

// nssAccount asks the host's own programs for a user, as of LDAP or SSSD. A static program cannot load the modules of NSS.
func nssAccount(ctx context.Context, name string) (account, error) {
	ctx, cancel := context.WithTimeout(ctx, nssTimeout)
	defer cancel()

	entry, err := exec.CommandContext(ctx, "getent", "passwd", "--", name).Output()
	switch {
	case ctx.Err() != nil:
		return account{}, fmt.Errorf("getent passwd: %w", ctx.Err())
	case err != nil:
		return account{}, errors.New("no such user; create it on this host or leave user out")
	}
	groups, err := exec.CommandContext(ctx, "id", "-G", "--", name).Output()
	if err != nil {
		return account{}, fmt.Errorf("id -G: %w", err)
	}
	return parseAccount(string(entry), string(groups))
}

// parseAccount reads a line of passwd(5), and a list of group ids.
func parseAccount(entry, groups string) (account, error) {
	line, _, _ := strings.Cut(entry, "\n")
	fields := strings.Split(line, ":")
	if len(fields) != 7 || fields[0] == "" {
		return account{}, fmt.Errorf("getent printed %q, which is no entry of passwd", line)
	}
	return newAccount(&user.User{Username: fields[0], Uid: fields[2], Gid: fields[3], HomeDir: fields[5]}, strings.Fields(groups))
}

func newAccount(u *user.User, groups []string) (account, error) {
	var ids []uint32
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return account{}, err
		}
		ids = append(ids, uint32(id))
	}
	return account{name: u.Username, home: u.HomeDir, credential: &syscall.Credential{Uid: ids[0], Gid: ids[1], Groups: ids[2:]}}, nil
}
