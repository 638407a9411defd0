package agent

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// declare applies reflexes outside of apps.
func (h *host) declare(t *testing.T, list ...intent.Reflex) {
	t.Helper()
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Reflexes: list}}, nil); err != nil {
		t.Fatal(err)
	}
}

// told returns the events that match filter, oldest first.
func (h *host) told(t *testing.T, filter string) (out []events.Event) {
	t.Helper()
	err := h.Stream(t.Context(), "/v1/local/events", url.Values{"since": {"1h"}, "filter": {filter}}, func(line []byte) bool {
		var e events.Event
		if err := json.Unmarshal(line, &e); err != nil {
			t.Error(err)
		}
		out = append(out, e)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// fired waits for the first event that a rule fired and returns its data.
func (h *host) fired(t *testing.T, rule string) (data events.ReflexFired) {
	t.Helper()
	waittest.For(t, rule+" fired", func() error {
		list := h.told(t, "reflex."+rule+".*.fired")
		if len(list) == 0 {
			var rules []api.LocalReflex
			err := h.Get(t.Context(), "/v1/local/reflexes", nil, &rules)
			return fmt.Errorf("not yet: %+v, %v; all that was told: %s", rules, err, texts(h.told(t, "reflex.>")))
		}
		return json.Unmarshal(list[0].Data, &data)
	})
	return data
}

func texts(list []events.Event) string {
	var out strings.Builder
	for _, e := range list {
		fmt.Fprintf(&out, "\n%s %s %s", e.Type, e.Subject, e.Data)
	}
	return out.String()
}

// sickly returns an app and a function that marks a process as sick. The check then fails,
// without restarting the copy. A new process passes once it has written its pid.
func sickly(t *testing.T, name string) (intent.App, func(pid int)) {
	t.Helper()
	dir, err := os.MkdirTemp("", "sick")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	no, one := false, 1
	app := intent.App{
		Name: name, Count: &one,
		Run: intent.Run{Command: []string{"sh", "-c", "echo $$ > " + dir + "/new; mv " + dir + "/new " + dir + "/pid; exec sleep 1000"}},
		Checks: []intent.Check{{
			Type: intent.CheckExec, Command: []string{"sh", "-c", "test -e " + dir + "/pid && test ! -e " + dir + "/sick.$(cat " + dir + "/pid)"},
			Every: intent.Duration(100 * time.Millisecond),
			Grace: intent.Duration(time.Millisecond), Failures: 2, Live: &no, Timeout: 30 * intent.Second,
		}},
	}
	return app, func(pid int) {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("sick.%d", pid)), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// another waits until the only copy of this host is ready with another process
// than pid.
func (h *host) another(t *testing.T, pid int) (c topology.CopyStatus) {
	t.Helper()
	waittest.For(t, "another process", func() error {
		var list []topology.AppStatus
		if err := h.Get(t.Context(), "/v1/local/status", nil, &list); err != nil {
			return err
		}
		if len(list) != 1 || list[0].Ready != 1 || list[0].Copies[0].Pid == pid {
			return fmt.Errorf("%+v", list)
		}
		c = list[0].Copies[0]
		return nil
	})
	return c
}

// TestReflexRestartsAnUnhealthyCopy: a running copy fails its check. The rule of its app restarts it
// once, through the supervisor, and events record each part.
func TestReflexRestartsAnUnhealthyCopy(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	app, sicken := sickly(t, "web")
	app.Reflexes = []intent.Reflex{
		{
			Name: "heal", When: "app.running && check.failures >= 3", Act: []intent.Action{
				{Op: "restart"}, {Op: "emit", Target: "gave-up", Args: map[string]string{"severity": "critical"}},
			},
		},
		{Name: "watch", When: "check.failures >= 3", Act: []intent.Action{{Op: "stop"}}, Mode: intent.ModeObserve},
	}
	h.apply(t, app)
	before := h.another(t, 0)
	sicken(before.Pid)
	fired := h.fired(t, "heal")
	after := h.another(t, before.Pid)
	if before.Pid == after.Pid || fired.Result != "ok" || fired.App != "web" || fired.Target != "copy:web/0" || string(fired.Facts["app.running"]) != "true" {
		t.Errorf("pid %d, then %d; fired: %+v", before.Pid, after.Pid, fired)
	}
	waittest.For(t, "the rule that only watches", func() error {
		if list := h.told(t, "reflex.watch.*.observed"); len(list) == 0 {
			return errors.New("told nothing")
		}
		return nil
	})
	stopped := h.told(t, "app.web.0.stopped")
	if len(stopped) != 1 || !strings.Contains(string(stopped[0].Data), "reflex web/heal (act 1)") {
		t.Errorf("stopped: %s", texts(stopped))
	}
	if list := h.told(t, "reflex.*.*.fired"); len(list) != 1 || list[0].CauseID == "" || list[0].ID != stopped[0].CauseID {
		t.Errorf("fired: %s; stopped because of %q", texts(list), stopped[0].CauseID)
	}
}

// TestReflexStopsACopy: a copy that a rule has stopped stays down until a user starts it.
func TestReflexStopsACopy(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	app, sicken := sickly(t, "web")
	app.Reflexes = []intent.Reflex{{Name: "quit", When: "check.failures >= 3", Act: []intent.Action{{Op: "stop"}}}}
	h.apply(t, app)
	before := h.another(t, 0)
	sicken(before.Pid)
	if fired := h.fired(t, "quit"); fired.Result != "ok" || fired.Action != "stop()" {
		t.Errorf("fired: %+v", fired)
	}
	waittest.For(t, "the stop", func() error {
		var list []topology.AppStatus
		if err := h.Get(t.Context(), "/v1/local/status", nil, &list); err != nil {
			return err
		}
		if len(list) != 1 || list[0].Copies[0].State != topology.CopyStopped {
			return fmt.Errorf("%+v", list)
		}
		return nil
	})
	if err := syscall.Kill(before.Pid, 0); err == nil {
		t.Errorf("process %d goes on", before.Pid)
	}
	if err := h.Post(t.Context(), "/v1/local/apps/web/start", nil, nil, nil); err != nil {
		t.Fatal(err)
	}
	h.another(t, before.Pid)
}

// TestCopyExitTriggersRules: the exit of a copy triggers rules. The built-in restart works as usual,
// and the rule finds its goal already met.
func TestCopyExitTriggersRules(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	app := sleeper("web", 1)
	app.Reflexes = []intent.Reflex{
		{Name: "again", When: `exit.signal == "SIGKILL"`, Act: []intent.Action{{Op: "restart"}}},
		{
			Name: "say", When: `exit.code == -1 && exit.ran_seconds < 600.0`,
			Act: []intent.Action{{Op: "emit", Target: "died", Args: map[string]string{"severity": "warning"}}},
		},
	}
	h.apply(t, app)
	pid := h.another(t, 0).Pid
	awaitRules(t, h, 2)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	again, say := h.fired(t, "again"), h.fired(t, "say")
	if again.Result != "ok" || say.Result != "ok" || len(say.Emits) != 1 || say.Emits[0] != (events.ReflexEmit{Name: "died", Severity: "warning"}) {
		t.Errorf("fired: %+v, %+v", again, say)
	}
	st := h.another(t, pid)
	if st.Restarts != 1 {
		t.Errorf("after one kill: %d restarts", st.Restarts)
	}
	if exits := h.told(t, "app.web.0.exited"); len(exits) != 1 {
		t.Errorf("exits: %s", texts(exits))
	}
	// A stop that a user asks for is no reason to act.
	if err := h.Post(t.Context(), "/v1/apps/web/restart", nil, nil, nil); err != nil {
		t.Fatal(err)
	}
	h.another(t, st.Pid)
	if list := h.told(t, "reflex.*.*.fired"); len(list) != 2 {
		t.Errorf("fired: %s", texts(list))
	}
}

// TestFreezeSuppressesRuleActions: during a freeze (S8) a rule reports that it is suppressed. It acts
// after the thaw.
func TestFreezeSuppressesRuleActions(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	app, sicken := sickly(t, "web")
	app.Reflexes = []intent.Reflex{{Name: "heal", When: "check.failures >= 3", Act: []intent.Action{{Op: "restart"}}}}
	h.apply(t, app)
	before := h.another(t, 0)
	awaitRules(t, h, 1)
	if err := h.Post(t.Context(), "/v1/freeze", nil, api.FreezeRequest{Apps: []string{"web"}}, nil); err != nil {
		t.Fatal(err)
	}
	sicken(before.Pid)
	waittest.For(t, "the freeze", func() error {
		for _, e := range h.told(t, "reflex.heal.*.suppressed") {
			if strings.Contains(string(e.Data), `"reason":"frozen`) {
				return nil
			}
		}
		return errors.New(texts(h.told(t, "reflex.>")))
	})
	if list := h.told(t, "reflex.heal.*.fired"); len(list) != 0 {
		t.Errorf("fired while frozen: %s", texts(list))
	}
	if err := h.Post(t.Context(), "/v1/thaw", nil, api.ThawRequest{}, nil); err != nil {
		t.Fatal(err)
	}
	h.fired(t, "heal")
	h.another(t, before.Pid)
}

// awaitRules waits until a host has n rules that have a target.
func awaitRules(t *testing.T, h *host, n int) (list []api.LocalReflex) {
	t.Helper()
	waittest.For(t, "rules", func() error {
		if err := h.Get(t.Context(), "/v1/local/reflexes", nil, &list); err != nil {
			return err
		}
		ready := 0
		for _, l := range list {
			if len(l.Targets) > 0 {
				ready++
			}
		}
		if ready != n {
			return fmt.Errorf("%d of %d: %+v", ready, n, list)
		}
		return nil
	})
	return list
}

// TestHostLevelRuleActsOnLocalCopies: a rule outside of apps acts on the copies of its host, reports if there
// are none, and can be deleted. Unsupported or meaningless rules are refused.
func TestHostLevelRuleActsOnLocalCopies(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	h.apply(t, sleeper("web", 1))
	before := h.another(t, 0)
	limit := func(r intent.Reflex) intent.Reflex {
		r.Cooldown, r.Limit = intent.Hour, "1/1h"
		return r
	}
	h.declare(t,
		limit(intent.Reflex{Name: "shed", When: "host.memory.available_ratio < 0.9999", Act: []intent.Action{{Op: "restart", Target: "web"}}}),
		limit(intent.Reflex{Name: "none", When: "host.cpu.count < 4096", Act: []intent.Action{{Op: "restart", Target: "cache"}}}))
	if got := h.fired(t, "shed"); got.Result != "ok" {
		t.Errorf("shed: %+v", got)
	}
	waittest.For(t, "none is skipped", func() error {
		if told := texts(h.told(t, "reflex.none.>")); !strings.Contains(told, "this host has nothing to act on") {
			return fmt.Errorf("all that was told: %s", told)
		}
		return nil
	})
	h.another(t, before.Pid)
	for _, name := range []string{"shed", "none"} {
		if err := h.Delete(t.Context(), "/v1/reflexes/"+name, nil); err != nil {
			t.Fatal(err)
		}
	}
	awaitRules(t, h, 0)
	for want, r := range map[string]intent.Reflex{
		"needs a limit and a cooldown": {Name: "x", When: "host.cpu.count > 0", Act: []intent.Action{{Op: "evict", Target: "web"}}},
		"a unit is on its host alone": limit(intent.Reflex{
			Name: "x", When: "unit.failures > 0", Scope: "unit:x.service", Cooldown: intent.Second, Act: []intent.Action{{Op: "evict"}},
		}),
		"throttle() of a unit needs its name": {
			Name: "x", When: "unit.failures > 0", Scope: "unit:*.service",
			Act: []intent.Action{{Op: "throttle", Args: map[string]string{"cpu": "50%"}}}, Cooldown: intent.Minute, Limit: "1/30m",
		},
		"restart() of a unit needs its name": limit(intent.Reflex{
			Name: "x", When: "unit.failures > 0", Scope: "unit:*", Cooldown: intent.Second, Act: []intent.Action{{Op: "restart"}},
		}),
		"did you mean host.cpu.count": {Name: "x", When: "host.cpu.cont > 0", Act: []intent.Action{{Op: "emit", Target: "x"}}},
		"it holds whatever happens":   limit(intent.Reflex{Name: "x", When: "host.cpu.count > 0", Act: []intent.Action{{Op: "restart", Target: "web"}}}),
		"it can never hold":           {Name: "x", When: "host.memory.available_ratio > 1.5", Act: []intent.Action{{Op: "emit", Target: "x"}}},
	} {
		err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{r}}}, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", r, err, want)
		}
	}
}

// TestConflictingRulesCauseAWarning: apply accepts a new rule that conflicts with an existing one, and warns
// about it.
func TestConflictingRulesCauseAWarning(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	rule := func(name, when, op string) intent.Reflex {
		return intent.Reflex{Name: name, When: when, Act: []intent.Action{{Op: op, Target: "web"}}, Cooldown: intent.Hour, Limit: "1/1h"}
	}
	declare := func(r intent.Reflex) []reflexes.Finding {
		var resp api.ApplyResponse
		if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Reflexes: []intent.Reflex{r}}}, &resp); err != nil {
			t.Fatal(err)
		}
		if w := resp.Warnings; len(w) == 0 || w[0].Kind != reflexes.LintUnknown {
			t.Errorf("about an app that there is not: %+v", w)
		}
		return slices.DeleteFunc(resp.Warnings, func(f reflexes.Finding) bool { return f.Kind == reflexes.LintUnknown })
	}
	if got := declare(rule("a", "host.memory.available_ratio < 0.001", "restart")); len(got) != 0 {
		t.Errorf("alone: %+v", got)
	}
	got := declare(rule("b", "host.swap.used_ratio > 0.999", "stop"))
	if len(got) != 1 || got[0].Kind != reflexes.LintFight || got[0].Rule != "b" && got[0].Other != "b" {
		t.Errorf("beside one that restarts what it stops: %+v", got)
	}
	if got := declare(rule("a", "host.memory.available_ratio < 0.001", "stop")); len(got) != 0 {
		t.Errorf("declared anew so that both stop: %+v", got)
	}
}

// TestRulesSurviveAgentRestartWithoutALeader: the rules of the last assignments stay in force without a leader
// and after a restart of the agent. Their spent limits stay spent.
func TestRulesSurviveAgentRestartWithoutALeader(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	app, sicken := sickly(t, "web")
	app.Reflexes = []intent.Reflex{{
		Name: "heal", When: "check.failures >= 3", Act: []intent.Action{{Op: "restart"}}, Limit: "1/1h", Cooldown: intent.Duration(time.Millisecond),
	}}
	h.apply(t, app)
	first := h.another(t, 0)
	sicken(first.Pid)
	h.fired(t, "heal")
	second := h.another(t, first.Pid)
	h.stop(t)
	h.run(t)
	st := h.another(t, 0)
	if st.Pid != second.Pid {
		t.Errorf("pid %d, then %d: the agent's restart did it", second.Pid, st.Pid)
	}
	if list := awaitRules(t, h, 1); list[0].Targets[0].Left != 0 {
		t.Errorf("after the restart: %+v", list)
	}
	sicken(st.Pid)
	waittest.For(t, "the limit", func() error {
		for _, e := range h.told(t, "reflex.heal.*.suppressed") {
			if strings.Contains(string(e.Data), "limit is used up") {
				return nil
			}
		}
		return errors.New(texts(h.told(t, "reflex.>")))
	})
	var now []topology.AppStatus
	if err := h.Get(t.Context(), "/v1/local/status", nil, &now); err != nil || now[0].Copies[0].Pid != st.Pid {
		t.Errorf("pid %d, then %+v, %v", st.Pid, now, err)
	}
	if list := h.told(t, "reflex.heal.*.fired"); len(list) != 1 {
		t.Errorf("fired: %s", texts(list))
	}
}

// TestRuleVariablesAreListedWithLiveValues: with live values, though no rule reads them.
func TestRuleVariablesAreListedWithLiveValues(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	h.apply(t, sleeper("web", 1))
	h.awaitReady(t, "web", 1)
	waittest.For(t, "values", func() error {
		var list []api.ReflexVar
		if err := h.Get(t.Context(), "/v1/local/reflexes/vars", nil, &list); err != nil {
			t.Fatal(err)
		}
		known := map[string]string{}
		for _, v := range list {
			for _, x := range v.Values {
				known[v.Name+" "+x.Target] = x.Value.String()
			}
		}
		for _, want := range []string{
			"host.memory.available_ratio host", "app.running copy:web/0", "app.mem_bytes copy:web/0",
			"peers.alive host", "leader.self host", "exit.count_1m copy:web/0",
		} {
			if known[want] == "" || known[want] == "?" {
				return fmt.Errorf("%s is not known among %v", want, known)
			}
		}
		return nil
	})
}

// TestReflexesWithImpossibleActionsAreRefused: evict is refused for copies that cannot move, and an app's rule
// may not drain a host that other apps share.
func TestReflexesWithImpossibleActionsAreRefused(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	for want, change := range map[string]func(a *intent.App, r *intent.Reflex){
		"has no other host to go to":   func(a *intent.App, r *intent.Reflex) { a.PerHost, r.Act = true, []intent.Action{{Op: "evict"}} },
		"(once) has no other host":     func(a *intent.App, r *intent.Reflex) { a.Once, r.Act = true, []intent.Action{{Op: "evict"}} },
		"drain_self empties the whole": func(_ *intent.App, r *intent.Reflex) { r.Act = []intent.Action{{Op: "drain_self"}} },
	} {
		r := intent.Reflex{Name: "x", When: "check.failures > 3", Limit: "1/1h", Cooldown: intent.Second}
		a := intent.App{Name: "web", Run: intent.Run{Command: []string{"sleep", "1000"}}}
		change(&a, &r)
		a.Reflexes = []intent.Reflex{r}
		err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: intent.Intents{Apps: []intent.App{a}}}, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", a, err, want)
		}
	}
}

// An operator can mute a host's reflexes for a time, across restarts of the agent, and reset a
// rule that has turned itself off.
func TestReflexesAreMutedAndReset(t *testing.T) {
	h := startHost(t, "h1", nil)
	h.init(t)
	app, sicken := sickly(t, "web")
	app.Reflexes = []intent.Reflex{{Name: "heal", When: "check.failures >= 3", Act: []intent.Action{{Op: "restart"}}}}
	h.apply(t, app)
	about := func(path string, body any, code api.Code) {
		t.Helper()
		err := h.Post(t.Context(), "/v1/local/reflexes/"+path, nil, body, nil)
		var e *api.Error
		if errors.As(err, &e); err != nil && (e == nil || e.Code != code) || err == nil && code != "" {
			t.Fatalf("%s %+v: %v, want %q", path, body, err, code)
		}
	}
	about("mute", api.ReflexMute{ReflexAbout: api.ReflexAbout{Name: "nix"}, ForMS: 1000}, api.CodeNotFound)
	about("mute", api.ReflexMute{ReflexAbout: api.ReflexAbout{On: "nix"}, ForMS: 1000}, api.CodeInvalid)
	about("mute", api.ReflexMute{ForMS: 1e12}, api.CodeInvalid)
	about("reset", api.ReflexAbout{}, api.CodeInvalid)
	awaitRules(t, h, 1)
	about("mute", api.ReflexMute{ReflexAbout: api.ReflexAbout{Name: "web/heal"}, ForMS: 3_600_000}, "")
	h.stop(t)
	h.run(t)
	sicken(h.another(t, 0).Pid)
	waittest.For(t, "muted", func() error {
		var list []api.LocalReflex
		if err := h.Get(t.Context(), "/v1/local/reflexes", nil, &list); err != nil {
			return err
		}
		if told := h.told(t, "reflex.heal.*.suppressed"); len(told) == 0 || !strings.Contains(string(told[0].Data), "muted for maintenance") {
			return fmt.Errorf("told %s; %+v", texts(told), list)
		}
		if why := list[0].Targets[0].Why; !strings.Contains(why, "muted for maintenance for another 59m") {
			return fmt.Errorf("why: %q", why)
		}
		return nil
	})
	about("reset", api.ReflexAbout{Name: "heal", On: "copy:web/0"}, "")
	about("mute", api.ReflexMute{ReflexAbout: api.ReflexAbout{Name: "web/heal"}}, "")
	if fired := h.fired(t, "heal"); fired.Result != "ok" {
		t.Errorf("unmuted: %+v", fired)
	}
}

// A rule knows the name and the labels of its host. Its webhook posts a body of its own, and the
// event of a refusal has the receiver's answer.
func TestRuleWebhookPostsACustomBodyAndReportsARefusal(t *testing.T) {
	bodies := make(chan string, 1)
	chat := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- r.Header.Get("Content-Type") + " " + string(body)
		http.Error(w, "channel_not_found", http.StatusNotFound)
	}))
	defer chat.Close()
	h := startHost(t, "h1", func(c *Config) { c.Labels = map[string]string{"role": "db", "rack": "7,8"} })
	h.init(t)
	tell := []intent.Action{{Op: "webhook", Target: chat.URL, Args: map[string]string{"text": "\"${reflex.name}\" on ${host.name}:\n${reflex.facts}"}}}
	h.declare(t,
		intent.Reflex{Name: "other", When: "host.labels['role'] == 'web' || host.labels['zone'] != '' || host.name == 'h2'", Act: tell},
		intent.Reflex{Name: "mine", When: "host.labels['rack'] == '7,8' && host.name == 'h1'", Act: tell})
	h.fired(t, "mine")
	want := `application/json {"text":"\"mine\" on h1:\nhost.labels = \"rack=7,,8,role=db\", host.name = \"h1\""}`
	if got := <-bodies; got != want {
		t.Errorf("posted %s, want %s", got, want)
	}
	waittest.For(t, "the event of the refusal", func() error {
		var all string
		err := h.Stream(t.Context(), "/v1/local/events", nil, func(line []byte) bool { all += string(line); return true })
		if err == nil && (!strings.Contains(all, `404 Not Found: \"channel_not_found\"`) || strings.Contains(all, `"rule":"other"`)) {
			err = errors.New(all)
		}
		return err
	})
}
