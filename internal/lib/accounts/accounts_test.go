package accounts

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// useDirectory puts scripts in the place of getent and id.
func useDirectory(t *testing.T, getent, id string) {
	dir := t.TempDir()
	for name, script := range map[string]string{"getent": getent, "id": id} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

const (
	printEntry = "echo 'ann-of-ldap:*:5000:5001:Ann:/home/ann:/bin/sh'"
	hang       = "exec sleep 600"
)

func TestUserOfADirectoryHasItsGroups(t *testing.T) {
	useDirectory(t, printEntry, "echo 5001 27")
	want := User{Name: "ann-of-ldap", Home: "/home/ann", UID: 5000, GID: 5001, Groups: []uint32{5001, 27}}
	if got, err := Lookup(t.Context(), "ann-of-ldap"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestSilentDirectoryIsNoMissingUser(t *testing.T) {
	for _, scripts := range [][2]string{{hang, hang}, {printEntry, hang}, {"exit 1", ""}, {"kill -KILL $$", ""}, {printEntry, "exit 1"}} {
		useDirectory(t, scripts[0], scripts[1])
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		_, err := Lookup(ctx, "ann-of-ldap")
		if !errors.Is(err, ErrNoAnswer) || errors.Is(err, ErrNotFound) || strings.Contains(Remedy(err, "user"), "create") {
			t.Errorf("%q: %v; %s", scripts, err, Remedy(err, "user"))
		}
		if u, err := Lookup(ctx, "0"); err != nil || u.Name != "root" {
			t.Errorf("%q: a local user: %+v, %v", scripts, u, err)
		}
		cancel()
	}

	useDirectory(t, "exit 2", "")
	if _, err := Lookup(t.Context(), "ann-of-ldap"); !errors.Is(err, ErrNotFound) {
		t.Errorf("a user that no source has: %v", err)
	}
}

func TestDirectoriesOfNSSwitch(t *testing.T) {
	for config, want := range map[string][]string{
		"":                                   nil,
		"passwd: files systemd\ngroup: ldap": nil,
		"# passwd: nis\r\npasswd:\tsss [ NOTFOUND=return ] files ldap # old\r\n": {"sss", "ldap"},
	} {
		if got := directoriesIn(config); !slices.Equal(got, want) {
			t.Errorf("%q: %q", config, got)
		}
	}
}

func FuzzParsePasswdEntry(f *testing.F) {
	f.Add("ann:*:5000:5001:Ann:/home/ann:/bin/sh\n", "5001 27\n")
	f.Add("ann:*::-1:::", "x")
	f.Fuzz(func(t *testing.T, entry, groups string) {
		parsed, err := parsePasswdEntry(entry)
		if err != nil {
			return
		}
		u, err := newUser(parsed, strings.Fields(groups))
		if err != nil {
			return
		}
		uid, err := strconv.ParseUint(strings.Split(entry, ":")[2], 10, 32)
		if err != nil || u.Name == "" || uint64(u.UID) != uid || len(u.Groups) != len(strings.Fields(groups)) {
			t.Errorf("%+v", u)
		}
	})
}
