package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/testkit/waittest"
	"github.com/ganglion-mesh/ganglion/internal/wire"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// fileRepair declares a sense that notes each of its runs in dir/sensed and fails without dir/file, and a local repair that
// creates that file in two actions. The first action also fails.
func fileRepair(t *testing.T) (in intent.Intents, dir string) {
	dir = anybodysDir(t)
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	shell := func(script string) intent.Action {
		return intent.Action{Op: "run", Target: "/bin/sh", Args: map[string]string{"1": "-c", "2": "cd " + dir + "; " + script}}
	}
	second := shell("mv draft file")
	second.WithPrevious = true

	return intent.Intents{
		Senses: []intent.Sense{{Name: "has-file", Command: []string{"/bin/sh", "-c", "cd " + dir + "; touch sensed; ls file"}, Every: intent.Second}},
		Reflexes: []intent.Reflex{{
			Name: "make-file", When: "!sense.has-file.ok", LocalRepair: true,
			Act: []intent.Action{shell("touch draft; exit 3"), second, {Op: "emit", Target: "no-file", Args: map[string]string{"severity": "critical"}}},
		}},
	}, dir
}

func fileExists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

func TestPermissionForOneRepairRuleDoesNotRunCommandsOfOtherRules(t *testing.T) {
	t.Parallel()
	h := startHost(t, "h1", func(c *Config) { c.AllowHostBlocks = true })
	h.init(t)
	in, dir := fileRepair(t)
	in.Senses = append(in.Senses, intent.Sense{Name: "other", Command: []string{"/usr/bin/touch", dir + "/other"}, Every: intent.Second})
	in.Reflexes = append(in.Reflexes, intent.Reflex{Name: "other", When: "sense.other.ok", Act: []intent.Action{{Op: "emit", Target: "so"}}})
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil); err != nil {
		t.Fatal(err)
	}

	fired := h.fired(t, "make-file")
	if !fileExists(dir, "file") || !strings.Contains(fired.Result, "status 3") || string(fired.Facts["sense.has-file.ok"]) != "false" {
		t.Errorf("the file exists: %v, after %+v", fileExists(dir, "file"), fired)
	}
	if fileExists(dir, "other") {
		t.Error("the sense of another rule has run")
	}
}

func TestRepairRuleThatTheHostForbidsIsReportedWithAdvice(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		edit   func(*Config)
		advice string
	}{
		"no host blocks":    {func(*Config) {}, "allow_host_blocks = true"},
		"agent.hcl refuses": {func(c *Config) { c.AllowHostBlocks, c.OwnKeys = true, []string{"allow_run"} }, "allow_run in this host's"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := startHost(t, "h1", c.edit)
			h.init(t)
			in, dir := fileRepair(t)
			in.Reflexes[0].When = "host.name == 'h1'"
			if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil); err != nil {
				t.Fatal(err)
			}

			if fired := h.fired(t, "make-file"); len(fired.Emits) != 1 || fileExists(dir, "draft") || fileExists(dir, "file") {
				t.Errorf("the rule has done more or less than its emit: %+v", fired)
			}
			waittest.For(t, "a critical trouble", func() error {
				var hosts []api.Host
				if err := h.Get(t.Context(), "/v1/hosts", nil, &hosts); err != nil {
					return err
				}
				if list := hosts[0].Reflexes; len(list) != 1 || list[0].State != reflexes.TroubleBlocked ||
					list[0].Severity != intent.SeverityCritical || !strings.Contains(list[0].Why, c.advice) {
					return fmt.Errorf("the troubles are %+v", list)
				}
				return nil
			})
		})
	}
}

func TestSenseReadsLinesOnlyWithTheConsentOfACommand(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		edit     func(*Config)
		isRepair bool
		refusal  string
	}{
		"allow_run":         {func(c *Config) { c.AllowRun = true }, false, ""},
		"local_repair":      {func(c *Config) { c.AllowHostBlocks = true }, true, ""},
		"no consent":        {func(c *Config) { c.AllowHostBlocks = true }, false, "write local_repair = true"},
		"agent.hcl refuses": {func(c *Config) { c.AllowHostBlocks, c.OwnKeys = true, []string{"allow_run"} }, true, "allow_run in this host's"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := startHost(t, "h1", c.edit)
			h.init(t)
			log, err := os.Create(filepath.Join(t.TempDir(), "log"))
			if err != nil {
				t.Fatal(err)
			}
			defer log.Close()
			in := intent.Intents{
				Senses:   []intent.Sense{{Name: "oom", Files: []string{log.Name()}, Match: "OutOfMemory"}},
				Reflexes: []intent.Reflex{{Name: "oom", When: "sense.oom.count_1m > 0", LocalRepair: c.isRepair, Act: []intent.Action{{Op: "emit", Target: "oom"}}}},
			}

			var trial api.Trial
			if err := h.Post(t.Context(), "/v1/reflexes/try", nil, admit.TrialOf(in), &trial); err != nil || len(trial.Hosts) != 1 {
				t.Fatalf("%+v, %v", trial, err)
			}
			if got := trial.Hosts[0].Rules[0].Targets[0]; (got.Verdict == api.VerdictWell) != (c.refusal == "") || !strings.Contains(fmt.Sprint(got.Facts), c.refusal) {
				t.Errorf("the trial: %+v", got)
			}

			if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil); err != nil {
				t.Fatal(err)
			}
			waittest.For(t, "the rule to fire, or to report the refusal", func() error {
				var hosts []api.Host
				_, err := log.WriteString("OutOfMemoryError hunter2\n")
				if err = errors.Join(err, h.Get(t.Context(), "/v1/hosts", nil, &hosts)); err != nil {
					return err
				}
				fired, list := len(h.told(t, "reflex.oom.*.fired")) > 0, hosts[0].Reflexes
				if fired != (c.refusal == "") || !fired && (len(list) != 1 || !strings.Contains(list[0].Why, c.refusal)) {
					return fmt.Errorf("fired: %v; the troubles are %+v", fired, list)
				}
				return nil
			})
			if all := texts(h.told(t, "reflex.>")); strings.Contains(all, "hunter2") {
				t.Errorf("an event has text of the log: %s", all)
			}
		})
	}
}

func TestOnlyAdministratorsMayEnableLocalRepairs(t *testing.T) {
	t.Parallel()
	h := startStar(t, 1)[0]
	writer := h.login(t, operatorToken("writer", topology.CanWrite)).at(t, h)
	apply := func(c *wire.Client, in intent.Intents) error {
		return c.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil)
	}
	isDenied := func(err error) bool {
		refusal, ok := errors.AsType[*api.Error](err)
		return ok && refusal.Code == api.CodeDenied
	}

	in, dir := fileRepair(t)
	inApp := sleeper("web", 0)
	inApp.Reflexes = in.Reflexes
	if err := apply(writer, in); !isDenied(err) {
		t.Errorf("a new rule: %v", err)
	}
	if err := errors.Join(apply(h.Client, in), apply(writer, in)); err != nil {
		t.Fatalf("an administrator's rule, and the same again with a token: %v", err)
	}

	changedRule, changedSense := in.Reflexes[0], in.Senses[0]
	changedRule.When, changedSense.User = "sense.has-file.ok", "root"
	for name, change := range map[string]intent.Intents{
		"another condition":         {Reflexes: []intent.Reflex{changedRule}},
		"another user of its sense": {Senses: []intent.Sense{changedSense}},
		"a pattern as its sense":    {Senses: []intent.Sense{{Name: changedSense.Name, Files: []string{dir + "/log"}, Match: "a"}}},
		"the rule in an app":        {Apps: []intent.App{inApp}},
	} {
		if err := apply(writer, change); !isDenied(err) {
			t.Errorf("%s: %v", name, err)
		}
	}

	forged := state.New().ToRestoreCommand()
	forged.Reflexes = []state.Reflex{{Spec: intent.Intents{Reflexes: []intent.Reflex{changedRule}}.Normalize().Reflexes[0]}}
	if err := writer.Post(t.Context(), "/v1/restore", nil, wire.RestoreRequest{Restore: forged, Check: true}, nil); !isDenied(err) {
		t.Errorf("a snapshot with another rule: %v", err)
	}
}

func TestRuleDryRunRunsCommandsOnlyIfPermitted(t *testing.T) {
	t.Parallel()
	h := startHost(t, "h1", func(c *Config) { c.AllowHostBlocks = true })
	h.init(t)
	in, dir := fileRepair(t)
	try := func(c *wire.Client) api.TargetTrial {
		t.Helper()
		var trial api.Trial
		if err := c.Post(t.Context(), "/v1/reflexes/try", nil, admit.TrialOf(in), &trial); err != nil || len(trial.Hosts) != 1 {
			t.Fatalf("%+v, %v", trial, err)
		}
		return trial.Hosts[0].Rules[0].Targets[0]
	}

	for _, can := range []topology.Can{topology.CanRead, topology.CanWrite} {
		if got := try(h.login(t, operatorToken(string(can), can)).at(t, h)); got.Verdict != api.VerdictUnknown {
			t.Errorf("the trial of a token that may %s: %+v", can, got)
		}
	}
	if err := h.Post(t.Context(), "/v1/plan", nil, api.ApplyRequest{Intents: in}, nil); err != nil || fileExists(dir, "sensed") {
		t.Fatalf("a token or a plan has run the sense; the plan's error is %v", err)
	}

	got := try(h.Client)
	var facts []string
	for _, f := range got.Facts {
		facts = append(facts, f.Var+" = "+f.Value.String())
	}
	saysWhy := slices.ContainsFunc(facts, func(f string) bool { return strings.HasPrefix(f, `sense.has-file.error = "ls: `) })
	if got.Verdict != api.VerdictActs || !slices.Contains(facts, "sense.has-file.status = 2") || !saysWhy {
		t.Errorf("the trial of an administrator says %s, with %q", got.Verdict, facts)
	}
	if fileExists(dir, "draft") {
		t.Error("the trial has acted")
	}
}

func TestPlanWarnsOfARuleThatWouldActAtOnceOrIsMisspelt(t *testing.T) {
	t.Parallel()
	h := startHost(t, "box1", nil)
	h.init(t)
	emit := []intent.Action{{Op: "emit", Target: "so", Args: map[string]string{"severity": "critcal"}}}
	in := intent.Intents{Reflexes: []intent.Reflex{
		{Name: "here", When: "host.name == 'box1'", Act: emit},
		{Name: "there", When: "host.name == 'bxo1'", Act: []intent.Action{{Op: "run", Target: "/bin/true"}}},
	}}

	waittest.For(t, "the warnings", func() error { // a loaded host may answer too late
		var plan topology.Preview
		if err := h.Post(t.Context(), "/v1/plan", nil, api.ApplyRequest{Intents: in}, &plan); err != nil {
			return err
		}
		warnings := strings.Join(plan.Warnings, "\n")
		for _, want := range []string{"here: its condition holds now on box1", "did you mean critical?", `no host "bxo1"`, "there can act on no host"} {
			if !strings.Contains(warnings, want) {
				return fmt.Errorf("%q is not among\n%s", want, warnings)
			}
		}
		if strings.Contains(warnings, "there: its condition holds") {
			return errors.New(warnings)
		}
		return nil
	})
}

func TestEventTriggeredRuleRecordsTheEventAsCause(t *testing.T) {
	t.Parallel()
	h := startStar(t, 1)[0]
	in := intent.Intents{
		Senses:   []intent.Sense{{Name: "orders", Events: []string{"user.go.>"}}},
		Reflexes: []intent.Reflex{{Name: "obey", When: "sense.orders.count > 0", Act: []intent.Action{{Op: "emit", Target: "done"}}}},
	}
	if err := h.Post(t.Context(), "/v1/apply", nil, api.ApplyRequest{Intents: in}, nil); err != nil {
		t.Fatal(err)
	}
	awaitValue(t, h, "sense.count", "sense:orders", "0")

	var emitted api.Emitted
	if err := h.Post(t.Context(), "/v1/local/events", nil, api.EmitRequest{Name: "go"}, &emitted); err != nil {
		t.Fatal(err)
	}
	h.fired(t, "obey")
	if cause := h.told(t, "reflex.obey.*.fired")[0].CauseID; cause != emitted.ID {
		t.Errorf("the cause is %q, want %q", cause, emitted.ID)
	}
}
