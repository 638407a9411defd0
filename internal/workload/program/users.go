//go:build linux

package program

import (
	"os"
	"slices"
	"strconv"

	"github.com/ganglion-mesh/ganglion/internal/lib/procfs"
)

// User is the user and the group of a process.
type User struct{ UID, GID int }

// UsersOfProcessTree returns the users of a process and of its descendants, without duplicates.
func UsersOfProcessTree(pid int) (users []User) {
	for queue := []int{pid}; len(queue) > 0; queue = queue[1:] {
		// The owner of /proc/PID will not do: it is root after a process has switched its user.
		status, _ := os.ReadFile("/proc/" + strconv.Itoa(queue[0]) + "/status") // the process may have ended
		uid, hasUID := procfs.Field(status, "Uid")
		gid, hasGID := procfs.Field(status, "Gid")
		if u := (User{int(uid), int(gid)}); hasUID && hasGID && !slices.Contains(users, u) {
			users = append(users, u)
		}
		queue = append(queue, childPids(queue[0])...)
	}
	return users
}
