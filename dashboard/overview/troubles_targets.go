package overview

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// choreTroubles reports each failed or late chore of a backup target.
func choreTroubles(chores []api.BackupChore) (out []Trouble) {
	for _, c := range chores {
		if !c.Trouble() {
			continue
		}
		what := "The backup of the mesh to " + c.Target
		t := Trouble{Level: Warning, Advice: "The leader tries again by itself. See when:", Command: command("backup", "list", "--target", c.Target)}
		if c.Kind == topology.ChoreCheck {
			what = "The check of backup target " + c.Target
			t.Advice, t.Command = "No old backup is removed until a check succeeds. Run one now:", command("backup", "check", c.Target)
		}
		switch {
		case c.Why != "":
			t.Text, t.Why = what+" has failed.", sentence(c.Why)
		case c.Done.IsZero():
			t.Text, t.Why = what+" is late.", "It has never succeeded."
		default:
			t.Text, t.Why = what+" is late.", "It last succeeded at "+c.Done.UTC().Format(time.DateTime)+" UTC."
		}
		out = append(out, t)
	}
	return out
}
