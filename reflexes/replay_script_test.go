package reflexes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/intent/hcl"
)

// compile compiles the reflexes of a text in HCL, those in apps too.
func compile(t testing.TB, text string) []*Rule {
	t.Helper()
	in, err := hcl.Parse("rules.hcl", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	var out []*Rule
	add := func(r intent.Reflex, app string) {
		rule, err := c.Compile(r, app)
		if err != nil {
			t.Fatalf("reflex %s: %v", r.Name, err)
		}
		out = append(out, rule)
	}
	for _, a := range in.Apps {
		for _, r := range a.Reflexes {
			add(r, a.Name)
		}
	}
	for _, r := range in.Reflexes {
		add(r, "")
	}
	return out
}

// One value is enough to replay a rule that waits for a minute. If the value is not held,
// the output says what the rule waits for.
func TestReplayCanRepeatASampledValueOverTime(t *testing.T) {
	rules := compile(t, `reflex "full" {
  scope = "disk:/"
  when  = "disk.free_ratio < 0.1"
  for   = "1m"
  act   = [emit("full")]
}`)
	story, err := ParseReplayScript("1s disk:/ disk.free_ratio = 0.05\n2m disk:/ disk.free_ratio = 0.5")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		story []ReplayEntry
		want  []string
	}{
		{RepeatSampledValues(story[:1], 2*time.Minute), []string{"61.000s  full disk:/: fired", "121.000s  end: 1 acts; 1 cooling"}},
		{RepeatSampledValues(story, time.Minute), []string{"61.000s  full disk:/: fired", "120.000s  full disk:/: cleared", "180.000s  end"}},
		{story[:1], []string{"0 acts; 1 pending", "its condition has held for 15s of 1m0s; disk.free_ratio is not known any more"}},
	} {
		got, err := Replay(rules, c.story, ReplayOptions{})
		for _, want := range c.want {
			if err != nil || !strings.Contains(got, want) {
				t.Errorf("%v; want %q in\n%s", err, want, got)
			}
		}
	}
}

// TestRuleReplaysMatchTheirTranscripts replays the transcripts in testdata. A file holds the rules, the input and
// the engine's output, separated by lines of dashes.
func TestRuleReplaysMatchTheirTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no stories: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			parts := strings.SplitN(string(b), "\n----\n", 3)
			if len(parts) < 2 {
				t.Fatal("want rules, a line of dashes, a story")
			}
			story, err := ParseReplayScript(parts[1])
			if err != nil {
				t.Fatal(err)
			}
			got, err := Replay(compile(t, parts[0]), story, ReplayOptions{Config: Config{Seed: 1}})
			if err != nil {
				t.Fatal(err)
			}
			want := parts[0] + "\n----\n" + strings.TrimRight(parts[1], "\n") + "\n----\n" + got
			if *update {
				if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if want != string(b) {
				t.Errorf("it goes otherwise now; look at the difference after -update:\n%s", got)
			}
		})
	}
}

func TestReplayScriptRefusesAnUnknownMassFailureGateState(t *testing.T) {
	if _, err := ParseReplayScript("1s gate closed"); err == nil || !strings.Contains(err.Error(), "want gate shut or gate open") {
		t.Errorf("gate closed: %v", err)
	}
}

func TestReplayInputAcceptsTheSameSizeUnitsAsRules(t *testing.T) {
	for value, want := range map[string]int64{"3GiB": 3 << 30, "1.5MB": 1_500_000, "2048": 2048} {
		reading, err := parseReading([]string{"copy:web/0", "app.mem_bytes", "=", value})
		if wanted, _ := Int(want).Convert(reading.Var.Info().Type); err != nil || reading.Value != wanted {
			t.Errorf("%s: %v, %v", value, reading.Value, err)
		}
	}
	if _, err := ParseReplayScript("1s copy:web/0 app.mem_bytes = much"); err == nil || !strings.Contains(err.Error(), "a size such as 3GiB") {
		t.Errorf("much: %v", err)
	}
}
