package pairs

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
)

var (
	remedy  = regexp.MustCompile(`ganglion (move|backup restore|volume restore) ([\w/]+) ?(\w*) ?(--empty|--from-mirror|--restore)?`)
	missing = regexp.MustCompile(`its data is (missing|not on this host)`)
)

// followFirstTrouble types the command of the first trouble that has one, if it concerns data or gives up a host that is off.
func (h *history) followFirstTrouble() (followed bool) {
	var list []api.Trouble
	h.at(h.entry(), 2*time.Second, func(ctx context.Context, c *client.Client) (err error) {
		list, err = c.Troubles(ctx)
		return err
	})
	i := slices.IndexFunc(list, func(t api.Trouble) bool { return t.Command != "" })
	if i < 0 {
		return false
	}

	h.say("advice: %s %s", list[i].Advice, list[i].Command)
	if words := strings.Fields(list[i].Command); words[1] == "remove" && h.world.agent(words[2]) == nil {
		return h.remove(words[2], true, time.Minute) == nil
	}
	m := remedy.FindStringSubmatch(list[i].Command)
	return m != nil && h.follow(m[1], m[2], m[3], m[4]) == nil
}

// followRemedies runs the first command that the status of each app offers, and reports whether there was one. A user without
// a backup takes the next, which may be in the refusal. No user has files to put back.
func (h *history) followRemedies() (some bool) {
	if h.status() != nil {
		return false
	}
	done := map[shape]bool{}
	for _, st := range h.seen {
		var text []string
		if st.Group != nil {
			text = append(text, st.Group.Why)
		}
		for _, c := range st.Copies {
			text = append(text, c.Why)
		}
		all := strings.Join(text, "\n")
		if missing.MatchString(all) && !h.mayLackData() {
			h.t.Errorf("data is missing, and no fault has taken it: %s", all)
		}

		offers := remedy.FindAllStringSubmatch(all, -1)
		for s := h.shapeOf(st.App); len(offers) > 0 && !done[s]; offers = offers[1:] {
			m := offers[0]
			if m[4] == "--restore" {
				continue
			}
			h.say("remedy: %s", m[0])
			err := h.follow(m[1], m[2], m[3], m[4])
			if done[s], some = err == nil || api.CodeOf(err) != api.CodeNotFound, true; !done[s] {
				offers = append(offers, remedy.FindAllStringSubmatch(err.Error(), -1)...)
			}
		}
	}
	return some
}

// mayLackData reports whether a fault or a user has taken data from its home.
func (h *history) mayLackData() bool {
	return slices.ContainsFunc(h.faults, func(f *fault) bool { return f.kind == diskLoss || f.forced }) ||
		slices.ContainsFunc(h.permits, func(p permit) bool { return p.kind == anyData })
}

// follow runs an advised command, and checks that it takes no older data than the mesh can reach.
func (h *history) follow(command, copy, argument, flag string) (err error) {
	if strings.HasSuffix(argument, "HOST") {
		argument = h.entry()
	}
	if copy == project+"/" {
		if h.moveProject(administrator, argument, true) != 0 {
			return errNoAgent
		}
		return nil
	}

	var taken api.RecoverResponse
	reachable := h.reachableData(copy, flag == "--empty")
	switch {
	case command == "volume restore":
		return h.restoreKept(copy, argument) // the files of kept data are dated in real time
	case command == "backup restore":
		taken, err = h.recover(copy, api.RecoverRequest{Backup: &api.BackupChoice{}})
	case flag == "--from-mirror":
		taken, err = h.recover(copy, api.RecoverRequest{Host: argument})
	case flag == "--empty":
		err = h.move(copy, api.MoveRequest{Host: argument, Empty: true})
	default:
		return h.move(copy, api.MoveRequest{Host: argument})
	}

	for _, data := range reachable {
		if err == nil && data.written.After(taken.Taken.Add(slack)) {
			h.t.Errorf("the advice %s %s %s has passed over %s, with the write of %s", command, copy, flag, data.place, h.clock(data.written))
		}
	}
	return err
}

// savedData is a mirror or a backup.
type savedData struct {
	place   string
	written time.Time // of its last write
}

// reachableData returns the mirrors on sound hosts that have the present data of a copy. A start without data affects the
// copy's whole group, and must also pass over no backup.
func (h *history) reachableData(copy string, forEmptyStart bool) (list []savedData) {
	now, snapshots := time.Now(), h.snapshots()
	for _, l := range h.shapeOf(appOf(copy)).ledgers() {
		if l.owner() != copy && !(forEmptyStart && h.shapeOf(l.app()).kind == group) {
			continue
		}
		add := func(place string, write int) {
			if written, ok := h.book.timeOfPresentWrite(l, write); ok {
				list = append(list, savedData{place, written})
			}
		}

		for _, m := range h.mirrorsOf(l) {
			if !h.troubled(m.host, now, now) {
				add("the mirror on "+m.host, m.last)
			}
		}
		for _, s := range snapshots {
			if forEmptyStart && s.MeshID != otherMesh {
				for _, write := range h.lastWritesIn(s) {
					add("backup "+s.ID, write)
				}
			}
		}
	}
	return list
}
