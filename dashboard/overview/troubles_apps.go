package overview

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// recently is for how long the restart of a copy stays a notice.
const recently = 5 * time.Minute

// appLevel is Well for an app that is as declared, or on its way there without an obstacle.
func appLevel(st topology.AppStatus) Level {
	switch st.State {
	case topology.AppSteady, topology.AppStopped:
		return Well
	case topology.AppPending, topology.AppRolling:
		if st.Rollout.Failed == "" && st.Rollout.Waits == 0 && !slices.ContainsFunc(st.Copies, stuck) {
			return Well
		}
	}
	if st.Ready == 0 && st.Want > 0 && !isJob(st) {
		return Critical
	}
	return Warning
}

// stuck reports whether a copy is failing or has no host, as opposed to starting.
func stuck(c topology.CopyStatus) bool {
	return c.NoPlace != "" || c.State == topology.CopyBackoff || c.State == topology.CopyFailed || c.State == topology.CopyLost
}

// Failure identifies a failed version of an app.
type Failure struct {
	App, Version string
	Copy         string // the copy that failed first; empty: not known
	Reason       string
}

// FailureOf returns the version of an app that is held or was rolled back.
func FailureOf(st topology.AppStatus) (Failure, bool) {
	f := Failure{App: st.App, Version: st.Rollout.Failed, Copy: st.FailedCopy, Reason: st.Rollout.Reason}
	if st.State == topology.AppHeld {
		f.Version = cmp.Or(f.Version, st.Version)
	}
	return f, f.Version != "" && f.Reason != "" && st.State != topology.AppStopped
}

func appTroubles(in Input, now time.Time) (out []Trouble) {
	causes := newCauses(in)
	for _, st := range in.Apps {
		level := appLevel(st)
		f, failed := FailureOf(st)
		if failed {
			out = append(out, causes.explain(st, failedVersion(st, f, in.Outputs[f])))
		}
		switch {
		case level != Well && (!failed || st.State == topology.AppDegraded):
			out = append(out, causes.explain(st, shortApp(st, level, in.Hosts)))
		case level == Well:
			out = append(out, restartedCopies(st, in.History, now)...)
		}
		for _, d := range st.Data {
			if d.Loss != "" {
				out = append(out, Trouble{Level: Notice, App: st.App, Copy: d.Copy, Text: d.Copy + " may have lost writes.", Why: sentence(d.Loss), Advice: "Check its data."})
			}
		}
	}
	return append(out, appNotes(in.Apps)...)
}

// appNotes reports the limits on how apps are reached or reach others, each note once.
func appNotes(apps []topology.AppStatus) (out []Trouble) {
	byNote := map[string][]string{}
	for _, st := range apps {
		for _, note := range st.Notes {
			byNote[note] = append(byNote[note], st.App)
		}
	}
	for _, note := range slices.Sorted(maps.Keys(byNote)) {
		names := byNote[note]
		out = append(out, Trouble{Level: Notice, App: names[0], Text: "Some connections to or from " + list(names) + " may fail.", Why: sentence(note)})
	}
	return out
}

// failedVersion reports a version that is held, is being rolled back, or was rolled back.
func failedVersion(st topology.AppStatus, f Failure, output []string) Trouble {
	version := "Version " + f.Version + " of " + st.App
	t := Trouble{
		Level: appLevel(st), App: st.App, Copy: f.Copy, Why: sentence(f.Reason), Output: output,
		Advice: "Mend it and apply it again. Its output:", Command: command("logs", st.App, "--version", f.Version),
	}
	switch {
	case st.State == topology.AppHeld:
		t.Text = fmt.Sprintf("%s failed and is held; %s.", version, readyOf(st))
		if to := st.Rollout.From; to != "" && to != st.Version {
			t.Advice, t.Command = "Mend it and apply it again, or go back:", command("rollback", st.App)
			t.Action = &Action{
				Label: "Roll back", Question: "Roll " + st.App + " back to version " + to + "?",
				Path: appPath(st.App, "rollback"), Body: api.RollbackRequest{To: to},
			}
		}
	case st.Rollout.Outcome == "":
		t.Text = version + " failed and is being rolled back."
	default:
		t.Level, t.Text = Notice, version+" failed and was rolled back to "+st.Version+"."
	}
	return t
}

func readyOf(st topology.AppStatus) string {
	return fmt.Sprintf("%d of %s %s ready", st.Ready, count(st.Want, "copy", "copies"), plural(cmp.Or(st.Ready, st.Want), "is", "are"))
}

// shortApp reports an app that lacks copies, or a job whose run failed.
func shortApp(st topology.AppStatus, level Level, hosts []api.Host) Trouble {
	t := Trouble{Level: level, App: st.App, Why: sentence(st.Why), Advice: "See what led to it:", Command: command("why", st.App)}
	switch {
	case st.State == topology.AppHeld && st.AwaitedJob != "":
		t.Text = "Version " + st.Version + " of " + st.App + " is held by job " + st.AwaitedJob + "; " + readyOf(st) + "."
		t.Advice, t.Command = "Mend the job and apply it again. Its output:", command("logs", st.AwaitedJob)
		return t
	case st.Skipped > 0:
		t.Text = "Job " + st.App + " hangs, or runs longer than its schedule allows."
	case isJob(st):
		t.Text = "Job " + st.App + " failed or cannot run."
	case level == Critical:
		t.Text = "App " + st.App + " is down: no copy is ready."
	case st.Ready < st.Want:
		t.Text = "App " + st.App + " is below its count: " + readyOf(st) + "."
	default:
		t.Text = "App " + st.App + " is not as declared."
	}
	i := slices.IndexFunc(st.Copies, stuck)
	if i < 0 {
		i = slices.IndexFunc(st.Copies, func(c topology.CopyStatus) bool { return !c.Ready && c.State != topology.CopyStopped })
	}
	if i < 0 {
		return t
	}
	c := st.Copies[i]
	t.Copy = c.ID
	if !isJob(st) {
		t.Why = topology.CopyReason(c.ID, c.Host, strings.TrimSuffix(cmp.Or(c.Why, c.NoPlace, "not ready yet"), ".")) + "."
	}
	switch {
	case slices.ContainsFunc(hosts, func(h api.Host) bool { return h.Name == c.WaitsFor && h.Status == hostAlive && drained(h) }):
		t.Advice, t.Command = "Let host "+c.WaitsFor+" take copies again:", command("undrain", c.WaitsFor)
	case c.State == topology.CopyLost || c.WaitsFor != "":
		t.Advice, t.Command = "Bring host "+cmp.Or(c.WaitsFor, c.Host)+" back. The copies:", command("status", st.App)
	case c.DataWait != "":
		t.Advice = "Its host is gone for good. Move it with --restore if you have a backup, or else with --empty. The hosts:"
		t.Command = command("hosts")
	case c.NoPlace != "":
		t.Advice, t.Command = "Join a host that fits, or ask for less. The copies:", command("status", st.App)
	case c.State == topology.CopyFailed && c.Restarts == 0 && !isJob(st):
		t.Advice, t.Command = "Mend the cause; then apply the app again, or run:", command("restart", c.ID)
	case c.Host != "":
		t.Advice, t.Command = "Read its output:", command("logs", c.ID)
	}
	return t
}

func drained(h api.Host) bool {
	return h.Drain == topology.DrainDraining || h.Drain == topology.DrainDrained
}

// restartedCopies reports the copies of an app that exited a moment ago and run again.
func restartedCopies(st topology.AppStatus, h *History, now time.Time) []Trouble {
	var ids []string
	var last restart
	times, t := 0, Trouble{Level: Notice, App: st.App}
	for _, c := range st.Copies {
		recent := slices.DeleteFunc(slices.Clone(h.restartsSince(c.ID, now.Add(-recently))), func(r restart) bool { return r.former })
		if len(recent) == 0 || isJob(st) {
			continue
		}
		ids, times = append(ids, c.ID), times+len(recent)
		if r := recent[len(recent)-1]; r.at.After(last.at) {
			last, t.Copy = r, c.ID
		}
	}
	if times == 0 {
		return nil
	}
	t.Text = fmt.Sprintf("%s exited and %s restarted", list(ids), plural(len(ids), "was", "were"))
	if times > len(ids) {
		t.Text += fmt.Sprintf(", %d times", times)
	}
	t.Text += fmt.Sprintf(" in the last %.0f minutes.", recently.Minutes())
	t.Why, t.Advice, t.Command = last.exit, "Read its output:", command("logs", t.Copy)
	return []Trouble{t}
}

func appPath(app, verb string) string { return "/v1/apps/" + url.PathEscape(app) + "/" + verb }
