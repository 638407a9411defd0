// Package accounts finds the users of this machine: those of /etc/passwd, and those of a directory such as LDAP or SSSD.
package accounts

import (
	"context"
	"errors"
	"os/user"
	"strconv"
)

// The errors of a lookup. An error can be both, because NSS answers the same for a missing user and for a server that
// refuses connections.
var (
	ErrNotFound = errors.New("no such user")
	ErrNoAnswer = errors.New("no answer from the user directory")
)

// User is an account.
type User struct {
	Name, Home string
	UID, GID   uint32
	Groups     []uint32 // all groups, with the primary one
}

// Lookup finds a user by name or number. For a user of /etc/passwd it starts no process, and ignores ctx. For others it
// waits at most five seconds.
func Lookup(ctx context.Context, name string) (User, error) {
	u, err := LookupLocal(name)
	if errors.Is(err, ErrNotFound) {
		return lookupInDirectory(ctx, name)
	}
	return u, err
}

// LookupLocal finds a user of /etc/passwd by name or number, with its groups in /etc/group. It never waits for a server.
func LookupLocal(name string) (User, error) {
	u, err := user.Lookup(name)
	if err != nil {
		if u, err = user.LookupId(name); err != nil {
			return User{}, ErrNotFound
		}
	}
	groups, err := u.GroupIds()
	if err != nil { // a host need not have /etc/group
		groups = []string{u.Gid}
	}
	return newUser(u, groups)
}

// LookupGroup returns the number of a group that is given by name or number, and whether this machine knows it.
func LookupGroup(ctx context.Context, name string) (gid uint32, ok bool) {
	if g, err := user.LookupGroup(name); err == nil {
		name = g.Gid
	}
	if id, err := strconv.ParseUint(name, 10, 32); err == nil {
		return uint32(id), true
	}
	return lookupGroupInDirectory(ctx, name)
}

// Remedy returns the advice for an error of Lookup. field is the setting that names the user.
func Remedy(err error, field string) string {
	switch {
	case !errors.Is(err, ErrNotFound):
		return "check the directory server with getent passwd"
	case errors.Is(err, ErrNoAnswer):
		return "check the name and the directory server, and create the user only if the directory lacks it"
	}
	return "create it on this host or leave " + field + " out"
}

func newUser(u *user.User, groups []string) (User, error) {
	var ids []uint32
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return User{}, err
		}
		ids = append(ids, uint32(id))
	}
	return User{Name: u.Username, Home: u.HomeDir, UID: ids[0], GID: ids[1], Groups: ids[2:]}, nil
}
