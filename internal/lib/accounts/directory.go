package accounts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	directoryTimeout = 5 * time.Second
	getentNotFound   = 2 // the exit status of getent(1) for a key that no source has returned
)

// lookupInDirectory asks the host's own programs for a user, because a static program cannot load the modules of NSS.
func lookupInDirectory(ctx context.Context, name string) (User, error) {
	ctx, cancel := context.WithTimeout(ctx, directoryTimeout)
	defer cancel()

	entry, err := queryNSS(ctx, "getent", "passwd", "--", name)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == getentNotFound || errors.Is(err, exec.ErrNotFound) {
		config, _ := os.ReadFile("/etc/nsswitch.conf") // without it, the host has only its files
		if sources := directoriesIn(string(config)); len(sources) > 0 {
			return User{}, fmt.Errorf("%w, or %w (%s)", ErrNotFound, ErrNoAnswer, strings.Join(sources, ", "))
		}
		return User{}, ErrNotFound
	}
	if err != nil {
		return User{}, fmt.Errorf("%w: %w", ErrNoAnswer, err)
	}
	u, err := parsePasswdEntry(entry)
	if err != nil {
		return User{}, err
	}

	groups, err := queryNSS(ctx, "id", "-G", "--", u.Username)
	if err != nil {
		return User{}, fmt.Errorf("%w: %w", ErrNoAnswer, err)
	}
	return newUser(u, strings.Fields(groups))
}

func lookupGroupInDirectory(ctx context.Context, name string) (gid uint32, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, directoryTimeout)
	defer cancel()

	entry, err := queryNSS(ctx, "getent", "group", "--", name)
	fields := strings.Split(entry, ":")
	if err != nil || len(fields) < 3 {
		return 0, false
	}
	id, err := strconv.ParseUint(fields[2], 10, 32)
	return uint32(id), err == nil
}

// queryNSS returns the output of a program that asks NSS.
func queryNSS(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = 100 * time.Millisecond // a child of a module may keep the output open
	out, err := cmd.Output()
	switch {
	case err == nil, errors.Is(err, exec.ErrWaitDelay):
		return string(out), nil
	case ctx.Err() != nil:
		return "", fmt.Errorf("%s has timed out", program)
	}
	return "", fmt.Errorf("%s: %w", program, err)
}

// parsePasswdEntry reads a line of passwd(5).
func parsePasswdEntry(text string) (*user.User, error) {
	line, _, _ := strings.Cut(text, "\n")
	fields := strings.Split(line, ":")
	if len(fields) != 7 || fields[0] == "" {
		return nil, errors.New("getent has printed no entry of passwd") // the line may hold the hash of a password
	}
	return &user.User{Username: fields[0], Uid: fields[2], Gid: fields[3], HomeDir: fields[5]}, nil
}

// directoriesIn returns the sources of users in nsswitch.conf(5) that may depend on a server.
func directoriesIn(config string) []string {
	for line := range strings.Lines(config) {
		line, _, _ = strings.Cut(line, "#")
		if database, sources, _ := strings.Cut(line, ":"); strings.TrimSpace(database) == "passwd" {
			return slices.DeleteFunc(strings.Fields(sources), func(word string) bool {
				isAction := strings.ContainsAny(word, "[=]")
				return isAction || slices.Contains([]string{"files", "compat", "systemd", "altfiles"}, word)
			})
		}
	}
	return nil
}
