package hook

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
)

// The user of commands that name none. packaging/systemd declares the same account.
const (
	defaultUser = "ganglion-run"
	defaultHome = "/var/lib/ganglion-run"
	// defaultUID is just below the range firstPrivateUIDs of the process driver. Users' files may belong to this number.
	defaultUID = 799999
)

// defaultAccount returns the default user of a process that is root. On a host without the account, it is the bare number.
func defaultAccount() (account, error) {
	if u, err := accounts.LookupLocal(defaultUser); err == nil {
		return newAccount(u), nil
	}
	if u, err := accounts.LookupLocal(strconv.Itoa(defaultUID)); err == nil {
		return account{}, fmt.Errorf("find a user without rights: %s has the number %d; name a user, or create the user %s",
			u.Name, defaultUID, defaultUser)
	}
	return account{credential: &syscall.Credential{Uid: defaultUID, Gid: defaultUID}}, nil
}

// prepareDefaultUser creates the default user if no package has done so, and lets it ping. It needs root and systemd, and
// does not work in the agent's sandbox.
func prepareDefaultUser() error {
	u, err := accounts.LookupLocal(defaultUser)
	if err != nil {
		if u, err = createDefaultUser(); err != nil {
			return fmt.Errorf("create the user %s: %w; create it yourself, or name a user", defaultUser, err)
		}
	}
	allowPing(u.GID)
	return nil
}

// createDefaultUser creates the account and its home directory. systemd-sysusers takes another number if defaultUID is in use.
func createDefaultUser() (accounts.User, error) {
	line := fmt.Sprintf(`u %s %d "ganglion commands" %s`, defaultUser, defaultUID, defaultHome)
	if out, err := exec.Command("systemd-sysusers", "--inline", line).CombinedOutput(); err != nil {
		return accounts.User{}, fmt.Errorf("systemd-sysusers: %w: %s", err, strings.Join(strings.Fields(string(out)), " "))
	}
	u, err := accounts.LookupLocal(defaultUser)
	if err != nil {
		return accounts.User{}, err
	}

	if err := os.Mkdir(defaultHome, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return accounts.User{}, err
	}
	return u, os.Lchown(defaultHome, int(u.UID), int(u.GID))
}

// pingGroupRange lists the groups that may open ICMP echo sockets. The kernel's default, and that of Debian 12, is none.
const pingGroupRange = "/proc/sys/net/ipv4/ping_group_range"

// allowPing lets a group open ICMP echo sockets, unless the host has chosen groups itself. ping needs no capability then.
func allowPing(gid uint32) {
	text, _ := os.ReadFile(pingGroupRange)
	var first, last uint32
	if _, err := fmt.Sscan(string(text), &first, &last); err == nil && first > last {
		_ = os.WriteFile(pingGroupRange, fmt.Appendf(nil, "%d %[1]d", gid), 0) // a container may forbid it
	}
}
