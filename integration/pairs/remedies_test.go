package pairs

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/cmd/ganglion/clitest"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

var missing = regexp.MustCompile(`its data is (missing|not on this host)`)

// advisable matches the commands that change the mesh and that a history can type.
var advisable = regexp.MustCompile(`ganglion (` + strings.Join([]string{
	`move [a-z][\w/]* (h\d|[A-Z-]*HOST)( --(empty|from-mirror|restore))?`,
	`backup restore [a-z][\w/]*( --(host|id) \w+)*`,
	`volume restore [a-z][\w/]* [0-9a-f]+( --host \w+)?`,
	`(backup now|backup verify|backup check|start|restart|dismiss) [a-z][\w/]*`,
	`rollback [a-z][\w/]*( --to [0-9a-f]+)?`,
	`scale [a-z]+ \d+`,
	`(drain|undrain|remove) h\d( --(move-data|yes|force))*`,
	`thaw`,
	`reboot --cancel`,
}, "|") + `)( --accept [\w,-]+)*`)

// commandsIn returns the commands that a text advises, but for those that need files from the user.
func commandsIn(text string) []string {
	return slices.DeleteFunc(advisable.FindAllString(text, -1), func(command string) bool { return strings.Contains(command, "--restore") })
}

// followFirstTrouble types the commands of all troubles that only read, and then the first other one.
func (h *history) followFirstTrouble() (followed bool) {
	var list []api.Trouble
	h.at(h.entry(), 2*time.Second, func(ctx context.Context, c *client.Client) (err error) {
		list, err = c.Troubles(ctx)
		return err
	})

	var advised []string
	for _, trouble := range list {
		if line := strings.TrimPrefix(trouble.Command, "ganglion "); onlyReads(line) {
			h.read(line)
		}
		advised = append(advised, commandsIn(trouble.Command)...)
	}
	return h.followFirst(advised)
}

func onlyReads(line string) bool {
	return slices.ContainsFunc(readingCommands, func(command string) bool { return strings.HasPrefix(line+" ", command+" ") })
}

// read types a command that changes nothing. It may fail, but not for its words.
func (h *history) read(line string) (output string) {
	agent := h.world.agent(h.entry())
	if agent == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(h.t.Context(), 10*time.Second)
	defer cancel()
	exit, output := clitest.Run(ctx, agent, strings.Fields(line)...)
	if exit == exitUsage {
		h.t.Errorf("ganglion %s is refused: %s", line, output)
	}
	return output
}

// followWhy types the first command that why advises. The events below its verdict quote the advice of the past.
func (h *history) followWhy(app string) (followed bool) {
	if _, ok := h.declared(app); !ok {
		return false
	}
	verdict, _, _ := strings.Cut(h.read("why "+app), "\n\n")
	return h.followFirst(commandsIn(verdict))
}

// followRefusal types the first command that a refusal advises.
func (h *history) followRefusal(refusal error) { h.followFirst(commandsIn(refusal.Error())) }

// followFirst types the first of some commands, and reports whether it has succeeded. A user gives up only a host that is off.
func (h *history) followFirst(advised []string) (followed bool) {
	if len(advised) == 0 {
		return false
	}
	if w := strings.Fields(advised[0]); w[1] == "remove" && (h.world.agent(w[2]) != nil || h.members() < len(hosts)) || strings.Contains(advised[0], rival) {
		return false
	}
	return errOf(h.follow(advised[0])) == nil
}

// followRemedies types the first command on data that the status of each app offers, and reports whether there was one. A user
// without a backup takes the next, which may be in the refusal.
func (h *history) followRemedies() (some bool) {
	for _, s := range h.shapes {
		if h.status() != nil {
			return some
		}
		var text []string
		for _, st := range h.seen {
			if !slices.Contains(s.names(), st.App) {
				continue
			}
			if st.Group != nil {
				text = append(text, st.Group.Why)
			}
			for _, c := range st.Copies {
				text = append(text, c.Why)
			}
		}
		all := strings.Join(text, "\n")
		if missing.MatchString(all) && !h.mayLackData() {
			h.t.Errorf("data is missing, and no fault has taken it: %s", all)
		}

		for offers := commandsOnData(all); len(offers) > 0; offers = offers[1:] {
			_, err := h.follow(offers[0])
			if some = true; err == nil || api.CodeOf(err) != api.CodeNotFound {
				break
			}
			offers = append(offers, commandsOnData(err.Error())...)
		}
	}
	return some
}

func commandsOnData(text string) []string {
	return slices.DeleteFunc(commandsIn(text), func(command string) bool {
		return !strings.HasPrefix(command, "ganglion move ") && !strings.Contains(command, " restore ")
	})
}

// mayLackData reports whether a fault or a user has taken data from its home.
func (h *history) mayLackData() bool {
	return slices.ContainsFunc(h.faults, func(f *fault) bool { return f.kind == diskLoss || f.forced }) ||
		slices.ContainsFunc(h.permits, func(p permit) bool { return p.kind == anyData })
}

// follow types an advised command. The mesh must not refuse it, unless a fault is too new for the advice. The command must take
// no older data than the mesh can reach.
func (h *history) follow(command string) (taken api.RecoverResponse, err error) {
	h.say("advice: %s", command)
	words := strings.Fields(command)[1:]
	hasGap := len(words) > 2 && strings.HasSuffix(words[2], "HOST")
	if hasGap {
		words[2] = h.entry()
	}

	var reachable []savedData
	empty := slices.Contains(words, "--empty")
	switch {
	case empty, slices.Contains(words, "--from-mirror"):
		reachable = h.reachableData(words[1], empty)
	case strings.HasPrefix(command, "ganglion backup restore"): // the files of kept data are dated in real time
		reachable = h.reachableData(words[2], false)
	}

	current := !hasGap && !slices.ContainsFunc(h.faults, func(f *fault) bool { return min(time.Since(f.from), time.Since(f.to)) < unnoticed })
	before := h.manner
	h.manner.advised, h.manner.declines = words, true
	taken, err = h.runAdvised(words)
	h.manner = before

	// Advice accepts no risk for the user. acceptRisks has checked that a rollback can have this one.
	asksAboutRisk := words[0] == "rollback" && len(kindsIn(err)) > 0
	if current && refused(err) && !errors.Is(err, errNoAgent) && !h.findsNoBackup(words, err) && !asksAboutRisk {
		h.t.Errorf("the advised command %s is refused: %v", command, err)
	}

	for _, data := range reachable {
		if (err == nil || taken.Copy != "") && data.written.After(taken.Taken.Add(slack)) {
			h.t.Errorf("the advice %s has passed over %s, with the write of %s", command, data.place, h.clock(data.written))
		}
	}
	return taken, err
}

// findsNoBackup reports whether a restore was refused because the repository has no backup of its copy. The leader does not
// read the repository for its advice.
func (h *history) findsNoBackup(words []string, err error) bool {
	return words[0] == "backup" && words[1] == "restore" && api.CodeOf(err) == api.CodeNotFound &&
		!slices.ContainsFunc(h.snapshots(), func(s restic.Snapshot) bool { return s.Name == words[2] && s.MeshID != otherMesh })
}

// runAdvised calls the operation that some words stand for, so that the judge learns what it announces.
func (h *history) runAdvised(w []string) (taken api.RecoverResponse, err error) {
	has := func(flag string) bool { return slices.Contains(w, flag) }
	value := func(flag string) string {
		if i := slices.Index(w, flag); i >= 0 {
			return w[i+1]
		}
		return ""
	}
	verb := w[0]
	if verb == "backup" || verb == "volume" {
		verb, w = verb+" "+w[1], w[1:]
	}
	if len(w) > 1 && w[1] == project+"/" {
		switch verb {
		case "move":
			return taken, h.moveProject(administrator, w[2], has("--from-mirror"))
		case "rollback":
			return taken, h.rollBackProject(administrator, has("--yes"))
		}
	}

	switch verb {
	case "backup restore":
		return h.recover(w[1], api.RecoverRequest{Host: value("--host"), Backup: &api.BackupChoice{ID: value("--id")}})
	case "volume restore":
		return h.recover(w[1], api.RecoverRequest{Host: value("--host"), Kept: w[2]})
	case "move":
		if has("--from-mirror") {
			return h.recover(w[1], api.RecoverRequest{Host: w[2]})
		}
		err = h.move(w[1], api.MoveRequest{Host: w[2], Empty: has("--empty")})
	case "backup now":
		err = h.backUp(w[1], time.Minute)
	case "backup verify":
		err = h.prove(w[1])
	case "backup check":
		err = h.checkTarget()
	case "start", "restart":
		err = h.control(client.Verb(verb), w[1])
	case "rollback":
		err = h.rollBackTo(w[1], value("--to"))
	case "scale":
		count, _ := strconv.Atoi(w[2])
		err = h.scale(w[1], count)
	case "dismiss":
		err = h.dismiss(w[1])
	case "drain":
		err = h.drain(w[1], api.DrainRequest{MoveData: has("--move-data"), Stop: has("--yes")}, time.Minute)
	case "undrain":
		err = h.undrain(w[1])
	case "remove":
		err = h.remove(w[1], has("--force"), time.Minute)
	case "thaw":
		err = h.thaw()
	case "reboot":
		err = h.cancelReboot()
	default:
		h.t.Fatalf("no history can run ganglion %s", verb)
	}
	return taken, err
}

// savedData is a mirror or a backup.
type savedData struct {
	place   string
	written time.Time // of its last write
}

// reachableData returns the mirrors on sound hosts that have the present data of a copy. A start without data affects the
// copy's whole group, and must also pass over no backup.
func (h *history) reachableData(copy string, forEmptyStart bool) (list []savedData) {
	if copy == project+"/" { // its command prints no single time
		return nil
	}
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
