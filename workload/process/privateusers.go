//go:build linux

package process

import (
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/ganglion-mesh/ganglion/internal/durable"
	"github.com/ganglion-mesh/ganglion/workload"
)

// UIDRange is a range of user ids for the private users of apps.
type UIDRange struct {
	First, Last uint32
}

func (r UIDRange) has(uid uint32) bool { return r.First <= uid && uid <= r.Last }

// privateUIDs lies above the ranges that others use: subordinate ids of login.defs
// end at 600,100,000, ids that SSSD and Samba derive from a domain at
// 2,000,200,000, and systemd uses some from 2,147,352,576 on.
var privateUIDs = UIDRange{First: 2_100_000_000, Last: 2_100_065_535}

// firstPrivateUIDs was used by releases before format numbers, whose apps keep
// their ids. It is also used where a container has no higher ids.
var firstPrivateUIDs = UIDRange{First: 800_000, Last: 865_535}

// defaultUIDs returns the range for new apps on a host with this /proc/self/uid_map.
func defaultUIDs(uidMap string) UIDRange {
	if uidMap == "" { // a kernel without user namespaces
		return privateUIDs
	}
	for line := range strings.Lines(uidMap) {
		var inside, outside, count uint64
		if _, err := fmt.Sscan(line, &inside, &outside, &count); err != nil {
			continue
		}
		if inside <= uint64(privateUIDs.First) && uint64(privateUIDs.Last) < inside+count {
			return privateUIDs
		}
	}
	return firstPrivateUIDs
}

// uidsFormat is the format of uids.json: an object of apps and their user ids.
const uidsFormat = 1

// users are the private users of apps: numbers of a reserved range, recorded and
// never given to another app, since files of the first may be anywhere.
type users struct {
	path  string
	span  UIDRange
	mu    sync.Mutex
	byApp map[string]uint32
	taken map[uint32]string // app by user id
}

// openUsers reads the recorded ids. If the file is lost, damaged or from an old
// backup, the missing ids are taken from the owners of the apps' directories.
func openUsers(path string, span UIDRange, apps string, log *slog.Logger) (*users, error) {
	u := &users{path: path, span: span, byApp: map[string]uint32{}, taken: map[uint32]string{}}
	recorded := map[string]uint32{}
	if err := durable.ReadOrSetAside(path, uidsFormat, &recorded, log, "user ids are taken from the directories of copies"); err != nil {
		return nil, fmt.Errorf("read user ids: %w", err)
	}
	for _, app := range slices.Sorted(maps.Keys(recorded)) {
		if (workload.CopyID{App: app}).Valid() { // an older release keeps the file's header as an app
			u.claimLocked(app, recorded[app])
		}
	}
	known := len(u.byApp)
	dirs, _ := filepath.Glob(filepath.Join(apps, "*", "*"))
	for _, dir := range dirs {
		if uid, ok := dirOwner(dir); ok && u.private(uid) {
			u.claimLocked(filepath.Base(filepath.Dir(dir)), uid)
		}
	}
	if len(u.byApp) > known {
		if err := u.save(); err != nil {
			log.Warn("user ids that were found again are not recorded", "error", err)
		}
	}
	return u, nil
}

func (u *users) save() error {
	b, err := durable.Marshal(uidsFormat, u.byApp)
	if err != nil {
		return err
	}
	return durable.Replace(u.path, b, 0o600)
}

func dirOwner(dir string) (uint32, bool) {
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() {
		return 0, false
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	return st.Uid, ok
}

// private reports whether uid may be the private user of an app.
func (u *users) private(uid uint32) bool {
	return u.span.has(uid) || privateUIDs.has(uid) || firstPrivateUIDs.has(uid)
}

// claim makes uid the app's user unless the app has another, or the user is another app's.
// It reports whether uid is the app's user now.
func (u *users) claim(app string, uid uint32) (bool, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	known := len(u.byApp)
	if !u.claimLocked(app, uid) {
		return false, nil
	}
	if len(u.byApp) == known {
		return true, nil
	}
	return true, u.save()
}

func (u *users) claimLocked(app string, uid uint32) bool {
	if got, ok := u.byApp[app]; ok {
		return got == uid
	}
	if _, ok := u.taken[uid]; ok || uid == 0 {
		return false
	}
	u.byApp[app], u.taken[uid] = uid, app
	return true
}

// of returns the app's user id, taking one if it has none. The search begins at
// a number drawn from the file's place and the app's name, so that agents that
// share a host (a demonstration) rarely share users.
func (u *users) of(app string) (uint32, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if uid, ok := u.byApp[app]; ok {
		return uid, nil
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(u.path + "\x00" + app))
	size := uint64(u.span.Last-u.span.First) + 1
	for i := range size {
		uid := u.span.First + uint32((uint64(h.Sum32())+i)%size)
		if _, ok := u.taken[uid]; ok {
			continue
		}
		if _, err := user.LookupId(strconv.FormatUint(uint64(uid), 10)); err == nil {
			continue // somebody has an account in our range
		}
		return uid, u.record(app, uid)
	}
	return 0, fmt.Errorf("find a user id for app %s: all of %d–%d are taken; widen the range", app, u.span.First, u.span.Last)
}

// record keeps the choice on disk before it is used.
func (u *users) record(app string, uid uint32) error {
	u.byApp[app] = uid
	if err := u.save(); err != nil {
		delete(u.byApp, app)
		return fmt.Errorf("record user id of app %s: %w", app, err)
	}
	u.taken[uid] = app
	return nil
}
