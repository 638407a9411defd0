//go:build linux

package peers

import (
	"fmt"
	"strings"
	"testing"
)

// side names a sub-benchmark and its column.
type side string

const (
	processSide side = "process"
	systemdSide side = "systemd"
	releaseSide side = "release"
	swarmSide   side = "swarm"
	nomadSide   side = "nomad"
)

var sides = []side{systemdSide, processSide, releaseSide, swarmSide, nomadSide}

type (
	column map[row]float64
	table  map[side]column
)

// drift is the share by which the speed of an idle machine may differ between two sides.
const drift = 0.2

// healsWithin bounds the seconds from a partial fault to the last failed request.
const healsWithin = 15

// losses lists the figures that exceed their bounds. A bound applies if both sides have the figure.
func (t table) losses() (losses []string) {
	hold := func(ours, theirs side, r row, share float64) {
		other, measured := t[theirs][r]
		if bound := other*(1+share) + r.noise; measured && t[ours][r] > bound {
			losses = append(losses, fmt.Sprintf("%s: %s has %s and %s has %s; the bound is %.4g", r.label, ours, r.format(t[ours][r]), theirs, r.format(other), bound))
		}
	}
	for _, ours := range []side{systemdSide, processSide} {
		hold(ours, swarmSide, stopFirstRows.all, 0)
		hold(ours, swarmSide, stopFirstRows.command, 0)
		if failed := t[ours][stopFirstRequests.failed]; failed > 0 {
			losses = append(losses, fmt.Sprintf("%s: %s has %.0f; the bound is 0", stopFirstRequests.failed.label, ours, failed))
		}
		for _, r := range []row{followerRows.late, leaderRows.late} {
			if late := t[ours][r]; late > 0 {
				losses = append(losses, fmt.Sprintf("%s: %s has %.0f; the bound is 0", r.label, ours, late))
			}
		}
	}
	for _, rows := range []partialRows{followerCutRows, leaderCutRows, inboundRows, overlayRows, hangRows, errorRows} {
		if took := t[systemdSide][rows.healed]; took > healsWithin {
			losses = append(losses, fmt.Sprintf("%s: %s has %s; the bound is %d", rows.healed.label, systemdSide, rows.healed.format(took), healsWithin))
		}
	}
	for _, r := range allRows {
		hold(processSide, releaseSide, r, drift)
	}
	return losses
}

// String returns the table in Markdown, with the ratios of the process driver to the release and to Swarm.
func (t table) String() string {
	lines := make([]string, 2+len(allRows))
	add := func(title string, cell func(row) string) {
		lines[0] += "| " + title + " "
		lines[1] += "|---"
		for i, r := range allRows {
			lines[2+i] += "| " + cell(r) + " "
		}
	}
	add("", func(r row) string { return r.label })
	for _, s := range sides {
		if t[s] != nil {
			add(string(s), t[s].cell)
		}
	}
	for _, s := range []side{releaseSide, swarmSide} {
		if t[processSide] != nil && t[s] != nil {
			add(string(processSide+" ÷ "+s), func(r row) string { return t[processSide].ratio(t[s], r) })
		}
	}
	return strings.Join(lines, "|\n") + "|\n"
}

func (c column) cell(r row) string {
	if value, ok := c[r]; ok {
		return r.format(value)
	}
	return "not measured"
}

func (c column) ratio(other column, r row) string {
	if value, ok := c[r]; ok && other[r] > 0 && max(value, other[r]) < notHealed {
		return fmt.Sprintf("%.2f", value/other[r])
	}
	return ""
}

func TestBenchmarkLossesAreComputed(t *testing.T) {
	for _, c := range []struct {
		row          row
		ours, theirs side
		our, their   float64
		lost         bool
	}{
		{stopFirstRows.all, systemdSide, swarmSide, 19, 18, false},
		{stopFirstRows.all, systemdSide, swarmSide, 19.1, 18, true},
		{stopFirstRows.command, processSide, swarmSide, 19.1, 18, true},
		{stopFirstRequests.failed, systemdSide, swarmSide, 1, 5, true},
		{updateRows.command, processSide, swarmSide, 23, 18, false},
		{updateRows.command, processSide, releaseSide, 33, 26, true},
		{voting, processSide, swarmSide, 20, 5, false},
		{voting, processSide, releaseSide, 7.9, 5, false},
		{voting, processSide, releaseSide, 8.1, 5, true},
		{updateRequests.failed, processSide, releaseSide, 1, 0, true},
		{hangRows.healed, systemdSide, swarmSide, 14, 5, false},
		{hangRows.healed, systemdSide, swarmSide, notHealed, notHealed, true},
		{leaderRows.replaced, processSide, releaseSide, overLimit, 7, true},
	} {
		if losses := (table{c.ours: {c.row: c.our}, c.theirs: {c.row: c.their}}).losses(); (len(losses) > 0) != c.lost {
			t.Errorf("%+v: the losses are %q", c, losses)
		}
	}
}

func TestBenchmarkTableShowsAFailedCompetitor(t *testing.T) {
	const want = `|  | process | swarm | process ÷ swarm |
|---|---|---|---|
| start: s until all have joined | 1.0 | 4.0 | 0.25 |
| start: s until all vote | 5.0 | not measured |  |
`
	if got := (table{processSide: {joined: 1, voting: 5}, swarmSide: {joined: 4}}).String(); !strings.HasPrefix(got, want) {
		t.Errorf("got:\n%swant it to begin with:\n%s", got, want)
	}
}
