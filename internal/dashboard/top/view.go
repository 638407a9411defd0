package top

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// The smallest screen that fits a line of each section.
const minWidth, minHeight = 40, 12

// ANSI style codes. A style must never carry information that the text lacks, because bubbletea drops styles for NO_COLOR
// and plain terminals.
const (
	bold    = "1"
	reverse = "7"
)

var levels = map[troubles.Level]struct{ word, style string }{
	troubles.Critical: {"CRIT", "31"},
	troubles.Warning:  {"WARN", "33"},
	troubles.Notice:   {"note", ""},
	troubles.Well:     {"OK", ""},
}

// line is one line of the screen. Its text is made printable and cut to the width when it is drawn.
type line struct {
	text, style string
	selected    bool
}

func (m *model) View() tea.View {
	lines := m.lines()
	texts := make([]string, len(lines))
	for i, l := range lines {
		if texts[i] = ansi.Truncate(phrase.Printable(l.text), m.width, "…"); l.style != "" {
			texts[i] = "\x1b[" + l.style + "m" + texts[i] + "\x1b[m"
		}
	}
	return tea.View{Content: strings.Join(texts, "\n"), AltScreen: true}
}

func (m *model) lines() (lines []line) {
	foot := "enter open  l logs  w why  e events  r restart  ? keys  q quit"
	switch {
	case m.width < minWidth || m.height < minHeight:
		return []line{{text: fmt.Sprintf("Needs %dx%d; q quits", minWidth, minHeight)}}
	case m.pager != nil:
		lines, foot = []line{{text: m.pager.title, style: bold}}, "up, down scroll  q back"
		for _, text := range m.pager.view(m.width, m.height-2) {
			lines = append(lines, line{text: text})
		}
	case m.mesh == nil:
		lines = []line{{text: "Asking the agent..."}}
	default:
		lines = m.overviewLines()
	}

	if foot = cmp.Or(m.message, foot); m.question != nil {
		foot = m.question.Question + " [y/N]"
	}
	footer := wrap(foot, m.width)
	footer = footer[:min(len(footer), 4)]
	lines = append(lines, make([]line, m.height)...)[:m.height-len(footer)]
	for _, text := range footer {
		lines = append(lines, line{text: fmt.Sprintf("%-*s", m.width, text), style: reverse})
	}
	return lines
}

// block is one section of the screen: its heading, and its lines, of which not all may fit.
type block struct {
	head  []line
	lines []line
}

func (m *model) overviewLines() []line {
	o := m.mesh
	lines := []line{{text: "ganglion top: mesh " + o.Mesh + ", through " + o.Agent}}
	for _, text := range wrap(o.Headline, m.width) {
		lines = append(lines, line{text: text, style: bold})
	}

	blocks := [sectionCount]block{
		m.renderTroublesSection(), m.renderTableSection(sectionApps, appColumns),
		m.renderTableSection(sectionHosts, hostColumns), m.renderRulesSection(), {head: []line{{text: "  EVENTS", style: bold}}},
	}
	for _, text := range formatEventLines(o.Story.Last(m.height, "", "")) {
		blocks[sectionEvents].lines = append(blocks[sectionEvents].lines, line{text: "  " + text})
	}

	freeLines := m.height - 1 - len(lines)
	for i := range blocks {
		if m.height >= 36 && len(blocks[i].lines) > 0 {
			blocks[i].head = slices.Insert(blocks[i].head, 0, line{})
		}
		freeLines -= len(blocks[i].head)
	}
	for i, height := range distributeHeight(freeLines, blocks) {
		lines = slices.Concat(lines, blocks[i].head, visibleLines(blocks[i].lines, height, i != sectionEvents))
	}
	return lines
}

// distributeHeight divides freeLines among the blocks, round-robin. Troubles and apps get two lines per round.
func distributeHeight(freeLines int, blocks [sectionCount]block) (heights [sectionCount]int) {
	for before := 0; before != freeLines; {
		before = freeLines
		for _, i := range []int{sectionTroubles, sectionApps, sectionHosts, sectionRules, sectionEvents, sectionTroubles, sectionApps} {
			if freeLines > 0 && heights[i] < len(blocks[i].lines) {
				heights[i], freeLines = heights[i]+1, freeLines-1
			}
		}
	}
	return heights
}

// visibleLines returns at most height lines, scrolled so that the selected ones show. With showHiddenCount, the last line
// says how many are left out.
func visibleLines(lines []line, height int, showHiddenCount bool) []line {
	if len(lines) <= height {
		return lines
	}
	var note []line
	if showHiddenCount && height > 1 {
		height--
		note = []line{{text: fmt.Sprintf("  ... %d more lines; the arrow keys scroll", len(lines)-height)}}
	}
	first := max(slices.IndexFunc(lines, func(l line) bool { return l.selected }), 0)
	end := first
	for end < len(lines) && lines[end].selected {
		end++
	}
	first = min(first, max(end-height, 0))
	return slices.Concat(lines[first:first+height], note)
}

// lineOf returns the screen line for a row. It marks the selected row with ">" too, for terminals without styles.
func (m *model) lineOf(r row, text string) line {
	if r.key == m.selected {
		return line{text: "> " + text, style: strings.TrimSuffix(bold+";"+levels[r.level].style, ";"), selected: true}
	}
	return line{text: "  " + text, style: levels[r.level].style}
}

func (m *model) renderTroublesSection() (b block) {
	for _, r := range m.rows {
		if r.section != sectionTroubles {
			break
		}
		first := m.lineOf(r, levels[r.level].word+" "+r.cells[0])
		b.lines = append(b.lines, first)
		for _, text := range r.cells[1:] {
			b.lines = append(b.lines, line{text: "       " + text, selected: first.selected})
		}
	}
	return b
}

// maxName bounds the width of the first column, so that one long name leaves space for the other columns.
const maxName = 28

func (m *model) renderTableSection(section int, columns []string) (b block) {
	rows := slices.DeleteFunc(slices.Clone(m.rows), func(r row) bool { return r.section != section })
	widths := columnWidths(columns, rows, m.width)
	b.head = []line{{text: "  " + padCells(columns, widths), style: bold}}
	if section == sectionApps && m.mesh.Leaderless {
		b.head[0].text = "  APPS, AS THE REACHABLE HOSTS KNOW THEM"
	} else if section == sectionApps && m.mesh.Stale {
		b.head[0].text = "  APPS, AS LAST SEEN"
	}
	for _, r := range rows {
		if r.heading != "" {
			b.lines = append(b.lines, line{text: "  [" + r.heading + "]"})
		}
		b.lines = append(b.lines, m.lineOf(r, padCells(r.cells, widths)))
	}
	return b
}

// columnWidths returns the widths of the columns that fit on the screen.
func columnWidths(columns []string, rows []row, screen int) []int {
	widths := make([]int, len(columns))
	for _, r := range append(rows, row{cells: columns}) {
		for i, cell := range r.cells {
			widths[i] = max(widths[i], ansi.StringWidth(cell))
		}
	}
	last := len(columns) - 1
	widths[0], widths[last] = min(widths[0], maxName), len(columns[last]) // only the last column's heading must fit; its cells are cut at the screen's edge
	used := 0
	for i, width := range widths {
		if used += 2 + width; used > screen {
			return widths[:i]
		}
	}
	return widths
}

// padCells joins the first len(widths) cells, each padded to its width.
func padCells(cells []string, widths []int) string {
	var text strings.Builder
	for i, width := range widths {
		cell := cells[i]
		if i == 0 {
			cell = ansi.Truncate(cell, maxName, "…")
		}
		text.WriteString(cell + strings.Repeat(" ", max(width-ansi.StringWidth(cell), 0)+2))
	}
	return strings.TrimRight(text.String(), " ")
}
