package pairs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
	"github.com/ganglion-mesh/ganglion/internal/data/restic"
)

// drawDamage is draw with damage to mirrors and to the repository, and with many backups and checks.
func (h *history) drawDamage() {
	backUp := step{do: func(h *history, on subject) { h.backUp(on.app(), time.Minute) }}
	ops := slices.Concat(someOf(h.rng, operations)[:3], []step{backUp}, someOf(h.rng, damages)[:3])
	h.drawFrom(ops, someOf(h.rng, faultKinds))
	h.checkTarget()
}

var damages = []step{
	{weight: 3, do: func(h *history, on subject) {
		if holder := h.damageMirror(on); holder != "" && on.coin() {
			h.move(on.copy, api.MoveRequest{Host: holder})
		}
	}},
	{weight: 3, do: func(h *history, on subject) { // the backups fork
		h.saveDisks()
		h.wait(2 * mirrorEvery)
		h.backUp(on.app(), time.Minute)
		if home := h.dataOf(on.copy).Host; home != "" {
			h.putBack(home)
		}
		h.wait(20 * time.Second)
		h.backUp(on.app(), time.Minute)
		h.checkTarget()
	}},
	{weight: 4, do: (*history).proveAndSupersede},
	{weight: 2, do: (*history).backUpAsAnotherMesh},
	{weight: 2, do: (*history).misdateBackup},
	{weight: 2, do: (*history).loseSnapshots},
	{weight: 1, do: (*history).restoreFromDamagedPacks},
	{weight: 2, do: func(h *history, on subject) { h.restoreRenamedVolume(on) }},
}

// damageMirror changes or deletes a seal in a mirror of the copy, and returns its holder.
func (h *history) damageMirror(on subject) (holder string) {
	for _, host := range hosts {
		for _, path := range h.glob(host, ".data/*/mirrors", strings.ReplaceAll(on.copy, "/", ".")+".*", "data/volumes/*/*"+ledger.SealSuffix) {
			replace := on.coin()
			// A move compares the mirror once. Later damage is like damage to the live volume, which the mesh cannot detect.
			if moving := h.dataOf(on.copy).Moving; moving != nil && moving.To == host {
				return host
			}

			h.say("fault: damage in the mirror of %s on %s", on.copy, host)
			if h.damaged.IsZero() {
				h.damaged = time.Now()
			}
			if os.Remove(path); replace {
				os.WriteFile(path, []byte(strings.ToUpper(ledger.Seal)), 0o644)
			}
			return host
		}
	}
	return ""
}

// damagedMirrors names a ledger without its seal in a mirror.
func (h *history) damagedMirrors() error {
	for _, host := range hosts {
		for _, path := range h.glob(host, ".data/*/mirrors/*/data/volumes/*/*"+ledger.Suffix) {
			if !ledger.Sealed(path) {
				return fmt.Errorf("%s has no seal", path)
			}
		}
	}
	return nil
}

// judgeSeals allows damaged data only where the copy had to start from a mirror, or from data that a
// user chose. The caller holds the book's mu.
func (h *history) judgeSeals() {
	for _, u := range h.book.unsealed {
		chosen := slices.ContainsFunc(h.permits, func(p permit) bool { return p.kind != noData && p.at.Before(u.at) })
		failedOver := h.shapeOf(u.app()).failsOver() && slices.ContainsFunc(hosts, func(host string) bool { return h.troubled(host, h.damaged, u.at) })
		if h.damaged.IsZero() || !chosen && !failedOver {
			h.t.Errorf("damaged data: %s has no seal on %s at %s", u.ledgerID, u.host, h.clock(u.at))
		}
	}
}

func (h *history) snapshots() []restic.Snapshot {
	if h.repository.Location == "" {
		return nil
	}
	list, err := h.repository.Snapshots(h.t.Context())
	must(h.t, err)
	return list
}

// otherMesh is the identity of the data of a second mesh, which has the same name.
const otherMesh = "ffff"

// checkTarget runs backup check, and judges what it has removed.
func (h *history) checkTarget() (err error) {
	before := h.snapshots()
	for _, s := range before {
		h.lastWritesIn(s)
	}
	err = h.do(request{
		line: "backup check " + target, route: "POST /v1/backup-targets/" + target + "/check", poll: pollCheck,
		send: func(ctx context.Context, c *client.Client) (waitFunc, error) {
			chore, err := c.CheckBackupTarget(ctx, target, api.CheckRequest{})
			return nil, cmp.Or(err, errorOf(chore.Why))
		},
	}).err

	after, kept := h.snapshots(), []int{}
	for _, s := range h.provedBackups(before) {
		if !slices.Contains(after, s) {
			h.t.Errorf("keep has removed backup %s, the last that has passed its proof", s.ID)
		}
	}
	for _, s := range after {
		kept = append(kept, h.lastWritesIn(s)...)
	}
	h.book.mu.Lock()
	defer h.book.mu.Unlock()
	for _, s := range before {
		if slices.Contains(after, s) {
			continue
		}
		if s.MeshID == otherMesh { // not by lineage, which this mesh inherits if it restores such a backup
			h.t.Errorf("keep has removed backup %s of another mesh", s.ID)
		}
		for _, n := range h.saved[s.ID] {
			if h.book.writes[n].acked && !slices.ContainsFunc(kept, func(last int) bool { return h.book.includes(last, n) }) {
				h.t.Errorf("keep has removed backup %s, the last with the write of %s to %s", s.ID, h.clock(h.book.writes[n].at), h.book.writes[n].run.ledgerID)
			}
		}
	}
	return err
}

// pollCheck asks over HTTP whether the check of a target has ended.
func pollCheck(answer []byte, call httpFunc) (done bool, _ error) {
	var mesh api.Mesh
	before, err := decoded[api.BackupChore](answer), call("GET /v1/mesh", nil, &mesh)
	for _, now := range mesh.BackupChores {
		if now.Kind == before.Kind && !now.Running && (now.Successes != before.Successes || now.Failures != before.Failures) {
			return true, errorOf(now.Why)
		}
	}
	return false, err
}

// lastWritesIn returns the last write of each ledger in a backup.
func (h *history) lastWritesIn(s restic.Snapshot) []int {
	if last, read := h.saved[s.ID]; read {
		return last
	}
	h.saved[s.ID] = nil
	h.eachLedger(func(of shape, l ledgerID) error {
		var content bytes.Buffer
		if l.owner() != s.Name || h.repository.Dump(h.t.Context(), s.ID, of.pathInBackup(l), &content) != nil {
			return nil
		}
		if writes := ledger.Parse(content.Bytes()); len(writes) > 0 {
			h.saved[s.ID] = append(h.saved[s.ID], writes[len(writes)-1])
		}
		return nil
	})
	return h.saved[s.ID]
}

// restic runs plain restic on the repository.
func (h *history) restic(dir string, args ...string) ([]byte, error) {
	cmd := exec.Command("restic", append([]string{"--no-cache", "--repo=" + h.repository.Location}, args...)...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "TZ=UTC", "RESTIC_PASSWORD="+h.repository.Password)
	return cmd.Output()
}

// plainBackup is a backup as restic lists it. A test may unpack it, change it and save it again.
type plainBackup struct {
	ID      string
	ShortID string `json:"short_id"`
	Time    time.Time
	Tags    []string

	dir string
}

// backupsOf lists the backups of a copy, the oldest first.
func (h *history) backupsOf(copy string) (list []plainBackup) {
	out, err := h.restic("", "snapshots", "--json", "--no-lock", "--tag=subject="+copy)
	must(h.t, errors.Join(err, json.Unmarshal(out, &list)))
	return list
}

// unpack restores a backup into a new directory.
func (h *history) unpack(b *plainBackup) error {
	b.dir = h.t.TempDir()
	return errOf(h.restic(b.dir, "restore", "--no-lock", "--target=.", b.ID))
}

// saveBackup returns the short id of the new backup, or "" if the repository is locked.
func (h *history) saveBackup(b plainBackup) (id string) {
	args := []string{"backup", "--time=" + b.Time.UTC().Format(time.DateTime), "volumes"}
	for _, tag := range b.Tags {
		args = append(args, "--tag="+tag)
	}
	out, _ := h.restic(b.dir, args...)
	if saved := regexp.MustCompile(`snapshot (\w+) saved`).FindSubmatch(out); saved != nil {
		return string(saved[1])
	}
	return ""
}

// copyBackup saves the oldest backup of a copy again, with another time and changed tags.
func (h *history) copyBackup(copy string, at time.Time, retag func(tag string) string) {
	list := h.backupsOf(copy)
	if len(list) == 0 || h.unpack(&list[0]) != nil {
		return
	}
	b := list[0]
	b.Time = at
	for i, tag := range b.Tags {
		b.Tags[i] = retag(tag)
	}
	if id := h.saveBackup(b); id != "" {
		h.redated[id] = cmp.Or(h.redated[b.ShortID], list[0].Time)
	}
}

// restoreRenamedVolume restores a backup in which the volume with the ledger has another name, and reports whether the
// restore began. The ledgers show what the copy gets.
func (h *history) restoreRenamedVolume(on subject) (began bool) {
	h.backUp(on.app(), time.Minute)
	list := h.backupsOf(on.copy)
	if len(list) == 0 {
		return false
	}
	b := list[len(list)-1]
	if h.unpack(&b) != nil || os.Rename(filepath.Join(b.dir, "volumes", "data"), filepath.Join(b.dir, "volumes", "former")) != nil {
		return false
	}
	id := h.saveBackup(b)
	if id == "" {
		return false
	}

	h.say("fault: a volume of %s was renamed after backup %s", on.copy, id)
	h.wait(3 * slack) // the judge must be able to tell an empty volume from one of the backup's time
	resp, _ := h.recover(on.copy, api.RecoverRequest{Backup: &api.BackupChoice{ID: id}})
	began = resp.Copy != ""
	if taken, redated := h.redated[b.ShortID]; redated && began { // the mesh can only announce the false date
		h.permits[len(h.permits)-1].taken = taken
	}
	h.wait(20 * time.Second)

	// The judgement of keep looks for ledgers under their present names.
	paths, _ := filepath.Glob(filepath.Join(h.repository.Location, "snapshots", id+"*"))
	for _, path := range paths {
		must(h.t, os.Remove(path))
	}
	return began
}

func (h *history) backUpAsAnotherMesh(on subject) {
	h.say("fault: another mesh of this name backs up %s", on.copy)
	for range 2 {
		h.wait(time.Second)
		h.copyBackup(on.copy, time.Now(), func(tag string) string {
			switch key, _, _ := strings.Cut(tag, "="); key {
			case "lineage":
				return fmt.Sprintf("lineage=%s:%[1]s.%x", otherMesh, len(h.story))
			case "mesh_id":
				return "mesh_id=" + otherMesh
			}
			return tag
		})
	}
	h.checkTarget()
}

func (h *history) misdateBackup(on subject) {
	h.say("fault: a backup of %s is dated next year", on.copy)
	h.copyBackup(on.copy, time.Now().AddDate(1, 0, 0), func(tag string) string { return tag })
	h.backUp(on.app(), time.Minute)
	h.checkTarget()
}

// loseSnapshots takes all snapshots out of the repository, and runs a check.
func (h *history) loseSnapshots(on subject) {
	if h.backUp(on.app(), time.Minute) == nil {
		h.checkWithoutSnapshots(h.takeSnapshotsAway())
	}
}

// takeSnapshotsAway moves all snapshots of the repository into a new directory, and returns it.
func (h *history) takeSnapshotsAway() (aside string) {
	h.say("fault: the repository loses its snapshots")
	aside = h.t.TempDir()
	h.moveFiles(filepath.Join(h.repository.Location, "snapshots"), aside)
	return aside
}

// checkWithoutSnapshots runs a check, and then puts the snapshots back. They stay lost if the check has
// found a new backup, because it has then pruned their data.
func (h *history) checkWithoutSnapshots(aside string) {
	// Without a leader's memory of the report, or with a new backup, the check has nothing to miss.
	sound := !slices.ContainsFunc(hosts, func(host string) bool { return h.troubled(host, time.Now(), time.Now()) })
	passed := h.checkTarget() == nil
	if passed && len(h.snapshots()) > 0 {
		return
	}
	if passed && sound {
		h.t.Error("a check has passed a repository without backups")
	}
	h.moveFiles(aside, filepath.Join(h.repository.Location, "snapshots"))
}

func (h *history) moveFiles(from, to string) {
	paths, _ := filepath.Glob(filepath.Join(from, "*"))
	for _, path := range paths {
		must(h.t, os.Rename(path, filepath.Join(to, filepath.Base(path))))
	}
}

// restoreFromDamagedPacks changes a byte in each part of all packs for the time of a restore. The
// ledgers show what the copy gets.
func (h *history) restoreFromDamagedPacks(on subject) {
	h.say("fault: the packs of the repository are damaged")
	paths, _ := filepath.Glob(filepath.Join(h.repository.Location, "data", "*", "*"))
	for _, path := range paths {
		content, err := os.ReadFile(path)
		must(h.t, err)
		wrong := slices.Clone(content)
		for i := 0; i < len(wrong); i += 32 {
			wrong[i]++
		}
		must(h.t, errors.Join(os.Chmod(path, 0o600), os.WriteFile(path, wrong, 0o600)))
		defer os.WriteFile(path, content, 0o600)
	}
	h.recover(on.copy, api.RecoverRequest{Backup: &api.BackupChoice{}})
	h.wait(10 * time.Second)
}
