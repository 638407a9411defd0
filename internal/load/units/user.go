package units

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/lib/accounts"
)

// systemd gives dynamic users and groups these numbers. NSS lists them while their unit runs.
const firstDynamicID, lastDynamicID = 61184, 65519

func isDynamicID(id uint32) bool { return firstDynamicID <= id && id <= lastDynamicID }

// convertUser fills in run.user. With DynamicUser=, systemd makes a user only if the host has none of that name.
func (s *service) convertUser([]setting) error {
	named := s.last("Service", "User")
	name, err := s.expand(named)
	if err != nil || !isTrue(s.last("Service", "DynamicUser")) {
		s.app.Run.User = cmp.Or(name, "root")
		return err
	}

	unitPrefix, _, _ := strings.Cut(strings.TrimSuffix(s.name, path.Ext(s.name)), "@")
	name = cmp.Or(name, unitPrefix)
	switch u, err := s.machine.LookupUser(name); {
	case err == nil && !isDynamicID(u.UID):
		s.app.Run.User = name
	case err != nil && !errors.Is(err, accounts.ErrNotFound):
		return fmt.Errorf("DynamicUser=: it runs as the user %s if that exists: %w; %s", quote(name), err, accounts.Remedy(err, "User="))
	case err != nil && named != "" && (errors.Is(err, accounts.ErrNoAnswer) || !s.machine.hasUnit(s.name)):
		s.note(setting{"Service", "User", name}, "this machine does not find that user, so the app gets a private one; if its host has the user, set run.user")
	}
	return nil
}

// homeDir returns the home directory of the app's user, or "" if this machine does not know it.
func (s *service) homeDir() string {
	u, _ := s.lookupUser()
	return u.Home
}

func (s *service) lookupUser() (u accounts.User, known bool) {
	if s.app.Run.User == "" {
		return u, false
	}
	u, err := s.machine.LookupUser(s.app.Run.User)
	return u, err == nil
}

const privateGroupAdvice = "a private user is in no group of the host; set run.user to a user that is"

// convertGroup notes a group that is not the user's own. run.user takes a group only for an image.
func (s *service) convertGroup(st setting) {
	u, userKnown := s.lookupUser()
	gid, groupKnown := s.machine.LookupGroup(st.value)
	switch {
	case s.app.Run.User == "":
		if groupKnown && !isDynamicID(gid) {
			s.note(st, privateGroupAdvice)
		}
	case userKnown && groupKnown && gid == u.GID, !userKnown && st.value == s.app.Run.User:
	default:
		s.note(st, "a copy has the groups of its user; make this the user's primary group")
	}
}

// convertSupplementaryGroups notes the groups that the user lacks. run.groups is only for an image.
func (s *service) convertSupplementaryGroups(st setting) {
	u, _ := s.lookupUser()
	lacksGroup := slices.ContainsFunc(strings.Fields(st.value), func(name string) bool {
		gid, known := s.machine.LookupGroup(name)
		return !known || !slices.Contains(u.Groups, gid)
	})
	switch {
	case !lacksGroup:
	case s.app.Run.User == "":
		s.note(st, privateGroupAdvice)
	default:
		s.note(st, "a copy has the groups of its user; add the user to these groups on each host")
	}
}
