package top

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// The sections of the screen, from the top. The events section (story) has no selectable rows.
const (
	sectionTroubles = iota
	sectionApps
	sectionHosts
	sectionRules
	sectionEvents
	sectionCount
)

// row is a line that can be selected.
type row struct {
	section int
	key     string
	level   troubles.Level
	cells   []string // the table cells, or paragraphs of text if the row describes a trouble
	heading string   // a line above the row, if the row is the first of a project

	target  string // the app or the copy that it is about
	host    string
	rule    string
	action  *troubles.Action
	title   string   // title of the details page
	details []string // lines of the details page; nil for an app's row
}

func (r row) app() string {
	app, _, _ := strings.Cut(r.target, "/")
	return app
}

// The columns, the most important first: a narrow screen drops the last ones.
var (
	appColumns  = []string{"APP", "READY", "COPIES", "STATE", "VERSION", "CPU", "MEMORY", "ADDRESS", "WHY"}
	hostColumns = []string{"HOST", "STATE", "ROLE", "COPIES", "CPU", "MEMORY", "DISK", "CPU, 30 MIN", "ADDRESS", "LABELS"}
)

func rowsOf(o *overview.Overview, openApp string) (rows []row) {
	for _, t := range o.Troubles {
		rows = append(rows, troubleRow(t))
	}

	project := ""
	for _, a := range o.Apps {
		heading := ""
		if a.Project != project {
			if project, heading = a.Project, "project "+a.Project; project == "" {
				heading = "no project"
			}
		}
		rows = append(rows, row{
			section: sectionApps, key: "app " + a.Name, level: a.Level, target: a.Name, heading: heading,
			cells: []string{
				a.Name, fmt.Sprintf("%d/%d", a.Ready, a.Want), strings.TrimSpace(copyStatusSymbols(a.Copies) + " " + a.Roles), a.State,
				a.Version, formatCPU(a.CPU), formatBytes(a.Memory), strings.TrimSpace(a.Address.Text + "  " + a.Traffic), a.Why,
			},
		})
		if a.Name == openApp {
			for _, c := range a.Copies {
				rows = append(rows, copyRow(c))
			}
		}
	}

	for _, h := range o.Hosts {
		rows = append(rows, hostRow(h))
	}
	for _, r := range o.Rules {
		rows = append(rows, ruleRow(r))
	}
	return rows
}

// maxEffects bounds how many effects are listed below a trouble. The trouble's details page lists all.
const maxEffects = 3

func troubleRow(t troubles.Trouble) row {
	advice := strings.TrimSpace(t.Advice + " " + t.Command)
	if t.Action != nil {
		advice += " (or press a)"
	}
	var effects []string
	for _, e := range t.Effects {
		text := "- " + e.Text
		if e.Command != t.Command {
			text = strings.TrimSpace(text + " " + e.Advice + " " + e.Command)
		}
		effects = append(effects, text)
	}

	details := slices.Concat([]string{t.Text, "", t.Why, ""}, t.Output, []string{"", advice, ""}, effects)
	return row{
		section: sectionTroubles, key: "trouble " + t.Text, level: t.Level, target: cmp.Or(t.Copy, t.App), action: t.Action,
		cells: slices.DeleteFunc(append([]string{t.Text, t.Why, advice}, effects[:min(len(effects), maxEffects)]...), func(s string) bool { return s == "" }),
		title: "Trouble", details: slices.Compact(details),
	}
}

func copyRow(c overview.Copy) row {
	r := row{
		section: sectionApps, key: "copy " + c.ID, level: troubles.Well, target: c.ID, title: "Copy " + c.ID,
		cells: []string{
			"  " + c.ID, "", strings.TrimSpace(marks[c.Mark] + " " + c.Host), c.State,
			c.Version, formatCPU(c.CPU), formatBytes(c.Memory), c.Address.Text, c.Why,
		},
	}
	restarts := 0
	for _, n := range c.Restarts {
		restarts += n
	}
	r.details = []string{
		"State:    " + c.State, "Host:     " + c.Host, "Version:  " + c.Version,
		"Address:  " + c.Address.Text, fmt.Sprintf("Restarts: %d in the last hour", restarts),
	}
	if c.Mirror != "" {
		r.details = append(r.details, "Mirror:   "+c.Mirror)
	}
	if c.Backup != "" {
		r.details = append(r.details, "Backup:   "+c.Backup)
	}
	r.details = append(r.details, "", c.Why)
	return r
}

func hostRow(h overview.Host) row {
	labels, ids := strings.Join(h.Labels, " "), make([]string, len(h.Copies))
	for i, c := range h.Copies {
		ids[i] = c.ID
	}
	return row{
		section: sectionHosts, key: "host " + h.Name, level: h.Level, host: h.Name, title: "Host " + h.Name,
		cells: []string{
			h.Name, h.State, h.Role, fmt.Sprint(len(h.Copies)), formatGauge(h.CPU),
			formatGauge(h.Memory), formatGauge(h.Disk), sparkline(h.CPU.Hour), h.Addr, labels,
		},
		details: []string{"State:   " + h.State, "Address: " + h.Addr, "Labels:  " + labels, "Copies:  " + strings.Join(ids, " "), "", h.Note},
	}
}

var marks = map[overview.CopyCondition]string{overview.MarkReady: "#", overview.MarkWaiting: "~", overview.MarkFailed: "x", overview.MarkStopped: "."}

const maxMarks = 12

// copyStatusSymbols draws one status character for each copy, such as "##x". If there are too many copies for that, it shows
// totals instead, such as "97# 3x".
func copyStatusSymbols(copies []overview.Copy) string {
	var all strings.Builder
	for _, c := range copies {
		all.WriteString(marks[c.Mark])
	}
	if len(copies) <= maxMarks {
		return all.String()
	}
	var counts []string
	for _, mark := range []string{"#", "~", "x", "."} {
		if n := strings.Count(all.String(), mark); n > 0 {
			counts = append(counts, fmt.Sprint(n, mark))
		}
	}
	return strings.Join(counts, " ")
}

func formatCPU(cpu *float64) string {
	if cpu == nil {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100**cpu)
}

func formatBytes(bytes int64) string {
	if bytes == 0 {
		return "-"
	}
	return bytesize.Binary(bytes)
}

func formatGauge(g overview.Gauge) string {
	if g.Now == overview.Unknown {
		return "-"
	}
	return fmt.Sprint(g.Now, "%")
}

// sparkline draws the last 30 values of a gauge as bars.
func sparkline(values []int) string {
	bars, out := []rune("▁▂▃▄▅▆▇█"), []rune{}
	for _, v := range values[max(0, len(values)-30):] {
		if v == overview.Unknown {
			out = append(out, ' ')
		} else {
			out = append(out, bars[v*(len(bars)-1)/100])
		}
	}
	return string(out)
}

func formatEventLines(lines []overview.EventSummary) []string {
	texts := make([]string, len(lines))
	for i, l := range lines {
		texts[i] = formatTime(l.Time) + "  " + l.Text
	}
	return texts
}

func formatTime(t time.Time) string {
	if time.Since(t) > 12*time.Hour {
		return t.Local().Format(time.DateTime)
	}
	return t.Local().Format(time.TimeOnly)
}
