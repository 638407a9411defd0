package top

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"
	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/dashboard/overview"
	"github.com/ganglion-mesh/ganglion/internal/troubles"
	"github.com/ganglion-mesh/ganglion/internal/troubles/troublestest"
)

// recorder notes the paths of actions.
type recorder struct{ acts []string }

func (*recorder) showLogs(*pager, string)          {}
func (*recorder) showCausingEvents(*pager, string) {}
func (*recorder) showRuleStates(*pager, string)    {}
func (*recorder) closePager()                      {}
func (r *recorder) runAction(a troubles.Action)    { r.acts = append(r.acts, a.Path) }

func meshOf(text string, count int, apps ...string) overview.Overview {
	o := overview.Overview{Summary: overview.Summary{Headline: text}, Story: overview.EventLog{{Text: text}}}
	for i := range count {
		o.Troubles = append(o.Troubles, troubles.Trouble{Level: troubles.Warning, Text: fmt.Sprint(i, text), Why: text, App: "a0"})
	}
	for _, name := range apps {
		o.Apps = append(o.Apps, overview.App{Name: name, Why: text, Copies: []overview.Copy{{ID: name + "/0", Why: text}}})
		o.Hosts = append(o.Hosts, overview.Host{Name: "host-" + name, Labels: []string{text}})
		o.Rules = append(o.Rules, overview.Rule{Name: name + "/rule", When: text, Outcomes: []overview.RuleLine{{Text: text, Detail: text}}})
	}
	return o
}

// On every screen and after any keys, the view fits, shows the selection, and has no control
// characters of users. Nothing is changed without y.
func TestTopViewFitsEveryTerminalSizeAfterAnyKeys(t *testing.T) {
	keys := rapid.SampledFrom(strings.Fields("up down pgup pgdown home end tab enter esc l w e r a ? n"))
	texts := rapid.StringMatching("(a|界| |\n|\t|\x1b\\]0;x\a|\u009b|long-long-long-long-long){0,12}")
	rapid.Check(t, func(t *rapid.T) {
		agent := &recorder{}
		m := &model{agent: agent}
		resize := func(t *rapid.T) {
			m.Update(tea.WindowSizeMsg{Width: rapid.IntRange(1, 200).Draw(t, "width"), Height: rapid.IntRange(1, 60).Draw(t, "height")})
		}
		resize(t)
		t.Repeat(map[string]func(*rapid.T){
			"resize": resize,
			"key":    func(t *rapid.T) { m.handleKey(keys.Draw(t, "key")) },
			"mesh": func(t *rapid.T) {
				apps := rapid.SliceOfDistinct(rapid.StringMatching("a[0-9]{1,2}"), rapid.ID).Draw(t, "apps")
				m.Update(meshOf(texts.Draw(t, "text"), rapid.IntRange(0, 9).Draw(t, "troubles"), apps...))
			},
			"output": func(t *rapid.T) {
				if m.pager != nil {
					m.Update(pagerLines{m.pager, rapid.SliceOf(texts).Draw(t, "lines")})
				}
			},
			"": func(t *rapid.T) {
				screen := m.View().Content
				lines := strings.Split(ansi.Strip(screen), "\n")
				unfit := func(l string) bool {
					return ansi.StringWidth(l) > m.width || strings.ContainsFunc(l, unicode.IsControl)
				}
				if len(lines) > m.height || slices.ContainsFunc(lines, unfit) || strings.Contains(screen, "\x1b]") || len(agent.acts) > 0 {
					t.Fatalf("%dx%d, %v:\n%q", m.width, m.height, agent.acts, lines)
				}
				selects := m.width >= 80 && m.height >= 24 && m.pager == nil && len(m.rows) > 0
				if selects && !slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, "> ") }) {
					t.Fatalf("%q is not shown:\n%s", m.selected, screen)
				}
			},
		})
	})
}

func TestConfirmationKeepsItsTargetWhileRowsMove(t *testing.T) {
	agent := &recorder{}
	m := &model{agent: agent, width: 80, height: 24}
	m.Update(meshOf("", 0, "db", "web"))
	m.handleKey("down")
	m.Update(meshOf("", 2, "web", "db"))
	m.handleKey("r")
	m.Update(meshOf("", 0, "db"))
	if m.handleKey("y"); !slices.Equal(agent.acts, []string{"/v1/apps/web/restart"}) {
		t.Errorf("got %v", agent.acts)
	}
}

func TestThePagerStaysWhereItWasScrolled(t *testing.T) {
	p := &pager{followEnd: true}
	p.add(strings.Fields("1 2 3 4"))
	p.scroll(-1, 80, 2)
	p.add([]string{"5"})
	held := p.view(80, 2)
	p.scroll(toEnd, 80, 2)
	p.add([]string{"6"})
	if got := fmt.Sprint(held, p.view(80, 2)); got != "[2 3] [5 6]" {
		t.Error(got)
	}
}

func TestProjectsHaveHeadings(t *testing.T) {
	o := meshOf("", 0, "db", "web", "mail")
	o.Apps[0].Project, o.Apps[1].Project = "shop", "shop"
	m := &model{agent: &recorder{}}
	m.Update(tea.WindowSizeMsg{Width: 80, Height: 30})
	m.Update(o)
	var got []string
	for _, l := range m.renderTableSection(sectionApps, appColumns).lines {
		got = append(got, strings.Fields(strings.TrimPrefix(l.text, ">"))[0])
	}
	if want := []string{"[project", "db", "web", "[no", "mail"}; !slices.Equal(got, want) {
		t.Errorf("the lines begin with %q, want %q", got, want)
	}
}

func TestEachHealthProblemIsOnTheScreen(t *testing.T) {
	now := time.Now()
	troublestest.Each(t, now, func(t *testing.T, in troubles.Input, want troubles.Trouble) {
		history := overview.NewHistory()
		for host := range in.Past.Boots {
			history.Add(events.Event{Source: "/hosts/" + host, Type: events.TypePrefix + "host.booted", Time: now, Data: []byte("{}")})
		}
		for id := range in.Past.Restarts {
			history.Add(events.Event{Subject: "app/" + id, Type: events.TypePrefix + "app.restarted", Time: now})
		}
		o := overview.Build(overview.Input{Mesh: in.Mesh, Hosts: in.Hosts, Apps: in.Apps, Fault: in.Fault, History: history}, now)
		m := &model{agent: &recorder{}}
		m.Update(tea.WindowSizeMsg{Width: 200, Height: 60})
		m.Update(o)
		page, _ := json.Marshal(o.Summary)
		if screen := ansi.Strip(m.View().Content); !strings.Contains(screen, want.Text) || !strings.Contains(string(page), want.Text) {
			t.Errorf("want %q in\n%s\n%s", want.Text, screen, page)
		}
		if want.Level == troubles.Critical && strings.HasSuffix(o.Headline, " is well.") {
			t.Error(o.Headline)
		}
	})
}

func TestAppRowShowsWhichCopyIsPrimary(t *testing.T) {
	o := meshOf("", 0, "db")
	o.Apps[0].Roles = "primary: db/0"
	if cells := rowsOf(&o, "")[0].cells; !slices.Contains(cells, "primary: db/0") {
		t.Errorf("%q", cells)
	}
}
