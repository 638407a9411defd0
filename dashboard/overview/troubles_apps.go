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

func (v Verdicts) appTroubles(now time.Time) (out []Trouble) {
	for _, st := range v.in.Apps {
		out = append(out, v.troublesOf(st, now)...)
	}
	return append(out, appNotes(v.in.Apps)...)
}

// troublesOf returns the troubles of one app, apart from its notes.
func (v Verdicts) troublesOf(st topology.AppStatus, now time.Time) (out []Trouble) {
	for _, t := range v.faults(st) {
		if t.Level != Notice {
			t = v.explain(st, t)
		}
		out = append(out, t)
	}
	out = append(out, lateData(st, now)...)
	out = append(out, certificateTroubles(st, now)...)
	if AppLevel(st) == Well {
		if text, last := v.follow(st); text != "" && AppLevel(last) == Well { // an app that is down has a trouble of its own
			out = append(out, v.explain(st, Trouble{Level: Notice, App: st.App, Text: "App " + st.App + " may not work."}))
		}
		out = append(out, restartedCopies(st, v.in.History, now)...)
	}
	for _, d := range st.Data {
		if d.Loss != "" {
			out = append(out, Trouble{Level: Notice, App: st.App, Copy: d.Copy, Text: d.Copy + " may have lost writes.", Why: sentence(d.Loss), Advice: "Check its data."})
		}
	}
	if st.OneHost != "" {
		out = append(out, Trouble{
			Level: Notice, App: st.App, Text: "All copies of " + st.App + " run on " + st.OneHost + ".", Why: "The app is down for a while if that host fails, and other hosts have room.",
			Advice: "Let the mesh spread them:", Command: command("mesh", "set", "rebalance=on"),
		})
	}
	return out
}

// faults returns the failed version and the missing copies of an app, with their own causes.
func (v Verdicts) faults(st topology.AppStatus) (out []Trouble) {
	f, failed := FailureOf(st)
	if failed {
		out = append(out, v.failedVersion(st, f))
	}
	if AppLevel(st) != Well && (!failed || st.State == topology.AppDegraded) {
		out = append(out, v.shortApp(st))
	}
	return out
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
		out = append(out, Trouble{Level: Notice, App: names[0], Text: "Some connections to or from " + list(names) + " may fail.", Why: note + "."})
	}
	return out
}

// failedVersion reports a version that is held, is being rolled back, or was rolled back.
func (v Verdicts) failedVersion(st topology.AppStatus, f Failure) Trouble {
	version := "Version " + f.Version + " of " + st.App
	t := Trouble{
		Level: AppLevel(st), App: st.App, Copy: f.Copy, Why: sentence(f.Reason), Output: v.in.Outputs[f], key: appKey(st.App),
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
func (v Verdicts) shortApp(st topology.AppStatus) Trouble {
	t := Trouble{Level: AppLevel(st), App: st.App, Why: sentence(st.Why), Advice: "See what led to it:", Command: command("why", st.App), key: appKey(st.App)}
	switch {
	case st.State == topology.AppHeld && st.AwaitedJob != "":
		t.Text = "Version " + st.Version + " of " + st.App + " is held by job " + st.AwaitedJob + "; " + readyOf(st) + "."
		t.Advice, t.Command = "Mend the job and apply it again. Its output:", command("logs", st.AwaitedJob)
		if slices.ContainsFunc(v.in.Apps, func(job topology.AppStatus) bool { return job.App == st.AwaitedJob && job.State == topology.AppStopped }) {
			t.Advice, t.Command = "Start the job:", command("start", st.AwaitedJob)
		}
		return t
	case st.Skipped > 0:
		t.Text = "Job " + st.App + " hangs, or runs longer than its schedule allows."
		t.Advice, t.Command = "End this run and begin another:", command("restart", st.App, "--detach")
		return t
	case isJob(st):
		t.Text = "Job " + st.App + " failed or cannot run."
	case t.Level == Critical:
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
	if c.HostNote != "" && c.State != topology.CopyLost {
		t.Why = sentences(t.Why, sentence("Host "+c.Host+": "+c.HostNote))
	}
	t.Advice, t.Command = v.remedy(st, c)
	return t
}

// restartedCopies reports the copies of an app that exited a moment ago and run again.
func restartedCopies(st topology.AppStatus, h *History, now time.Time) []Trouble {
	var ids []string
	var last restart
	times, t := 0, Trouble{Level: Notice, App: st.App}
	for _, c := range st.Copies {
		recent := h.ownRestarts(c.ID, now.Add(-recently))
		if len(recent) == 0 || isJob(st) {
			continue
		}
		ids, times = append(ids, c.ID), times+len(recent)
		if r := recent[len(recent)-1]; r.at.After(last.at) {
			last, t.Copy = r, c.ID
			t.Advice, t.Command = exitRemedy(st.App, c)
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
	t.Why = last.exit
	return []Trouble{t}
}

func appPath(app, verb string) string { return "/v1/apps/" + url.PathEscape(app) + "/" + verb }
