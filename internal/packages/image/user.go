package image

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Accounts has the content of an image's /etc/passwd and /etc/group.
type Accounts struct {
	Passwd string `json:"passwd,omitempty"`
	Group  string `json:"group,omitempty"`
}

// User is a user of an image.
type User struct {
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"groups"`
	Name   string   `json:"name,omitempty"` // empty if the image does not list the user
	Home   string   `json:"home"`
}

// Lookup resolves USER or USER:GROUP, by name or number, as Docker does. An empty spec means root. A numeric user need
// not be in /etc/passwd, and then has the group 0. With an explicit GROUP, the user has no other groups.
func (a Accounts) Lookup(spec string) (User, error) {
	name, group, _ := strings.Cut(spec, ":")
	if syntax.IsRootUser(spec) {
		name = "0"
	}

	uid, numeric := parseID(name)
	u := User{UID: uid, Home: "/"}
	if row := findAccountRow(a.Passwd, name, 6); row != nil {
		u.UID, _ = parseID(row[2])
		u.GID, _ = parseID(row[3])
		u.Name, u.Home = row[0], cmp.Or(row[5], "/")
	} else if !numeric {
		return u, fmt.Errorf("the image has no user %q in its /etc/passwd; set run.user to one of its users, or to a number", name)
	}
	if u.UID == 0 && name != "0" {
		return u, fmt.Errorf("the user %q of the image has the number 0; write run.user = \"root\"", name)
	}

	if group == "" {
		u.Groups = a.groupsOf(u)
		return u, nil
	}
	if row := findAccountRow(a.Group, group, 3); row != nil {
		group = row[2]
	}
	if u.GID, numeric = parseID(group); !numeric && group != "root" {
		return u, fmt.Errorf("the image has no group %q in its /etc/group; name one of its groups in run.user, or a number", group)
	}
	u.Groups = []uint32{u.GID}
	return u, nil
}

// Groups resolves the groups of run.groups, by name or number. A numeric group need not be in /etc/group.
func (a Accounts) Groups(names []string) (ids []uint32, err error) {
	for _, name := range names {
		if row := findAccountRow(a.Group, name, 3); row != nil {
			name = row[2]
		}
		id, numeric := parseID(name)
		if !numeric && name != "root" {
			return nil, fmt.Errorf("the image has no group %q in its /etc/group; name one of its groups in run.groups, or a number", name)
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// maxGroups bounds the groups of a user, well below the kernel's limit.
const maxGroups = 1024

func (a Accounts) groupsOf(u User) []uint32 {
	groups := []uint32{u.GID}
	for _, row := range parseRows(a.Group, 4) {
		gid, _ := parseID(row[2])
		if u.Name != "" && len(groups) < maxGroups && slices.Contains(strings.Split(row[3], ","), u.Name) && !slices.Contains(groups, gid) {
			groups = append(groups, gid)
		}
	}
	return groups
}

// findAccountRow returns the fields of the first line of a passwd or group file whose name or id is key.
func findAccountRow(text, key string, fields int) []string {
	want, numeric := parseID(key)
	for _, row := range parseRows(text, fields) {
		if id, _ := parseID(row[2]); numeric && id == want || !numeric && row[0] == key {
			return row
		}
	}
	return nil
}

// parseRows splits a passwd or group file into rows. It skips lines with too few fields, or without a number in the third.
func parseRows(text string, fields int) (out [][]string) {
	for line := range strings.Lines(text) {
		if row := strings.Split(strings.TrimSpace(line), ":"); len(row) >= fields {
			if _, ok := parseID(row[2]); ok {
				out = append(out, row)
			}
		}
	}
	return out
}

// parseID parses a uid or gid. It refuses the highest value, which means "no change" to the kernel.
func parseID(s string) (uint32, bool) {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil || n == math.MaxUint32 {
		return 0, false
	}
	return uint32(n), true
}
