package top

import (
	"cmp"
	"slices"

	tea "charm.land/bubbletea/v2"

	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
)

// agentRequests are the requests that a key press can make to the agent. No method blocks.
type agentRequests interface {
	showLogs(p *pager, target string)
	showCausingEvents(p *pager, target string)
	showRuleStates(p *pager, rule string)
	closePager()
	runAction(troubles.Action)
}

// actionResult is the result of an action, as a sentence for the footer.
type actionResult string

// model is the state of the screen.
type model struct {
	agent         agentRequests
	width, height int
	mesh          *overview.Overview // nil: not read yet

	rows     []row
	selected string // key of the selected row, so that the selection follows a row that moves
	openApp  string // the app whose copies are listed

	pager    *pager           // nil: the overview is shown
	question *troubles.Action // the action that waits for confirmation with y
	message  string           // replaces the key help in the footer until the next key press
}

func (m *model) Init() tea.Cmd { return nil }

func (m *model) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case tea.WindowSizeMsg:
		m.width, m.height = msg.Width, msg.Height
	case overview.Overview:
		m.mesh = &msg
		m.rebuildRows()
	case pagerLines:
		msg.to.add(msg.lines)
	case actionResult:
		m.message = string(msg)
	case tea.KeyPressMsg:
		if m.handleKey(msg.String()) {
			return m, tea.Quit
		}
	}
	return m, nil
}

// rebuildRows rebuilds the rows from the overview. If the selected row is gone, its neighbour is selected.
func (m *model) rebuildRows() {
	before := m.cursor()
	m.rows = rowsOf(m.mesh, m.openApp)
	if !slices.ContainsFunc(m.rows, func(r row) bool { return r.key == m.selected }) {
		m.moveTo(before)
	}
}

func (m *model) cursor() int {
	return max(slices.IndexFunc(m.rows, func(r row) bool { return r.key == m.selected }), 0)
}

func (m *model) moveTo(i int) {
	if len(m.rows) > 0 {
		m.selected = m.rows[min(max(i, 0), len(m.rows)-1)].key
	}
}

// handleKey handles a key press, and reports whether it ends the program.
func (m *model) handleKey(key string) (quit bool) {
	m.message = ""
	switch {
	case key == "ctrl+c":
		return true
	case m.question != nil:
		if m.message = "Nothing was changed."; key == "y" || key == "Y" {
			m.message = "Asking the leader..."
			m.agent.runAction(*m.question)
		}
		m.question = nil
	case m.pager != nil && (key == "q" || key == "esc"):
		m.agent.closePager()
		m.pager = nil
	case m.pager != nil:
		m.pager.scroll(scrollDistance(key, m.height-2), m.width, m.height-2)
	case key == "q":
		return true
	case key == "?":
		m.pager = &pager{title: "Keys", lines: help}
	case len(m.rows) > 0:
		m.handleKeyOnRow(m.rows[m.cursor()], key)
	}
	return false
}

// toEnd is a scroll distance that is longer than any list.
const toEnd = 1 << 30

// scrollDistance returns by how many rows a key moves down; a negative result moves up.
func scrollDistance(key string, page int) int {
	return map[string]int{
		"down": 1, "j": 1, "up": -1, "k": -1, "pgdown": page, "space": page, "pgup": -page, "end": toEnd, "G": toEnd, "home": -toEnd, "g": -toEnd,
	}[key]
}

func (m *model) handleKeyOnRow(r row, key string) {
	about := cmp.Or(r.target, r.host)
	switch {
	case key == "tab": // jump to the next section, wrapping around to the first
		m.moveTo(slices.IndexFunc(m.rows, func(next row) bool { return next.section > r.section }))
	case key == "enter" && r.details != nil:
		m.pager = &pager{title: r.title, lines: r.details}
		if r.rule != "" {
			m.agent.showRuleStates(m.pager, r.rule)
		}
	case key == "enter":
		if m.openApp == r.app() {
			m.openApp = ""
		} else {
			m.openApp = r.app()
		}
		m.rebuildRows()
	case key == "l" && r.target != "":
		m.pager = &pager{title: "Output of " + r.target, followEnd: true}
		m.agent.showLogs(m.pager, r.target)
	case key == "w" && about != "":
		m.pager = &pager{title: "Why " + about, followEnd: true}
		m.agent.showCausingEvents(m.pager, about)
	case key == "e":
		lines := m.mesh.Story.Last(maxPagerLines, r.app(), r.host)
		slices.Reverse(lines)
		m.pager = &pager{title: "Events of " + cmp.Or(r.app(), r.host, "the mesh"), lines: formatEventLines(lines), followEnd: true}
	case key == "r" && r.target != "":
		m.question = new(overview.Restart(r.target))
	case key == "a" && r.action != nil:
		m.question = r.action
	case key == "l" || key == "w" || key == "r":
		m.message = "Select an app or a copy first."
	default:
		m.moveTo(m.cursor() + scrollDistance(key, 10))
	}
}

var help = []string{
	"up, down, j, k   select a trouble, app, host or reflex; also PgUp, PgDn, Home, End",
	"tab              go to the next section",
	"enter            list the copies of an app; show all of any other row",
	"l                follow the output of an app or a copy",
	"w                show the events that led to the present state",
	"e                show the recent events of an app or a host",
	"r                restart an app or a copy, after a question",
	"a                take the action that a trouble offers, after a question",
	"q                go back, or quit",
	"",
	"Copies: # ready, ~ waiting, x failed, . stopped. CPU of apps: 100% is one core.",
}
