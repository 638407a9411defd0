package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/internal/admit"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// maxStoryBytes is the size limit of the --story input.
const maxStoryBytes = 16 << 20

// reflexTestCmd holds the flags of one run of ganglion reflex test.
type reflexTestCmd struct {
	cli      *cli
	story    string
	facts    []string
	recorded time.Duration
	tail     time.Duration
}

func reflexTestCommand(c *cli) *cobra.Command {
	r := &reflexTestCmd{cli: c}
	cmd := &cobra.Command{
		Use: "test PATH | NAME", Short: "Run reflexes over recorded or given facts, and print what they would do",
		Long: `Runs the reflexes that PATH declares, or the declared one named NAME (or
APP/NAME), over a story, with the engine that runs on hosts but in virtual
time. No action is taken. The story is a file (--story), facts (--fact), or this
host's recorded events of copies (--recorded). A story has a line for
each moment:

    1.5s  host host.memory.available_ratio = 0.04
    2s..9s every 500ms  copy:web/0 check.failures = 3
    3s    exit web/0 signal SIGKILL ran 3s
    4s    freeze | thaw | restart-agent | crash-agent | reboot
    1m    end

A value of --fact holds until another --fact changes it; one of a story is as old as
its line. docs/reflexes/stories.md lists all that a line can say.`,
		Args: checkArgs(cobra.ExactArgs(1)),
	}

	cmd.Flags().StringVar(&r.story, "story", "", "file with the story; - is standard input")
	cmd.Flags().StringArrayVar(&r.facts, "fact", nil, "a line of a story; may be repeated")
	cmd.Flags().Var((*longDuration)(&r.recorded), "recorded", "replay this host's events of copies from this far back, such as 1h")
	durationFlag(cmd, &r.tail, "tail", 0, "how long to go on after the last moment (default: a minute more than the longest for)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return r.run(cmd.Context(), args[0]) }
	return cmd
}

func (r *reflexTestCmd) run(ctx context.Context, pathOrName string) error {
	given := 0
	for _, isSet := range []bool{r.story != "", len(r.facts) > 0, r.recorded > 0} {
		if isSet {
			given++
		}
	}
	if given != 1 {
		return usagef("reflex test: want one of --story FILE, --fact LINE and --recorded 1h")
	}

	rules, err := r.compileRules(ctx, pathOrName)
	if err != nil {
		return err
	}
	story, err := r.readTestTimeline(ctx)
	if err != nil {
		return err
	}

	if len(r.facts) > 0 {
		story = reflexes.RepeatSampledValues(story, r.tail)
	}
	text, err := reflexes.Replay(rules, story, reflexes.ReplayOptions{Tail: r.tail})
	fmt.Fprint(r.cli.out, text)
	return usageError(err)
}

// compileRules compiles the reflex rules to test. The argument is either a path to their declarations, or the name of a rule
// that is already deployed. It also sets the default of --tail.
func (r *reflexTestCmd) compileRules(ctx context.Context, pathOrName string) (out []*reflexes.Rule, err error) {
	judge, err := admit.NewJudge()
	if err != nil {
		return nil, err
	}

	var list []api.Reflex
	if _, err := os.Stat(pathOrName); err == nil || pathOrName == "-" {
		d, err := r.cli.mesh().LoadWith(ctx, pathOrName, client.LoadOptions{Offline: true})
		if err != nil {
			return nil, err
		}
		in := d.Intents
		for _, x := range in.Reflexes {
			list = append(list, admit.ShowReflex(x, ""))
		}
		for _, a := range in.Apps {
			for _, x := range a.Reflexes {
				list = append(list, admit.ShowReflex(x, a.Name))
			}
		}
		if len(list) == 0 {
			return nil, usagef("reflex test %s: it declares no reflex", pathOrName)
		}
	} else if pathOrName, err = r.cli.expandReflexName(ctx, pathOrName); err != nil {
		return nil, err
	} else if list, err = r.fetchReflexesNamed(ctx, pathOrName); err != nil {
		return nil, err
	}

	longest := time.Duration(0)
	for _, x := range list {
		longest = max(longest, x.Declared.For.Std())
		rule, err := judge.Rule(x.Declared, x.App)
		if err != nil {
			return nil, usagef("reflex %s: %w", admit.RuleName(x.Name, x.App), err)
		}
		out = append(out, rule)
	}
	if r.tail == 0 {
		r.tail = time.Minute + longest
	}
	return out, nil
}

// fetchReflexesNamed returns the mesh's reflexes that match name, which has the form NAME or APP/NAME.
func (r *reflexTestCmd) fetchReflexesNamed(ctx context.Context, name string) (out []api.Reflex, err error) {
	list, err := r.cli.mesh().Reflexes(ctx)
	if err != nil {
		return nil, fmt.Errorf("reflex test %s: there is no such file, and the mesh cannot be asked: %w", name, err)
	}
	for _, x := range list {
		if x.Name == name || admit.RuleName(x.Name, x.App) == name {
			out = append(out, x)
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("reflex test %s: there is neither such a file nor such a reflex; see ganglion reflex list", name)
	}
	return out, nil
}

// readTestTimeline returns the timeline of readings to replay, from --story, --fact or --recorded.
func (r *reflexTestCmd) readTestTimeline(ctx context.Context) ([]reflexes.ReplayEntry, error) {
	if r.recorded > 0 {
		return r.readRecordedTimeline(ctx)
	}

	text := strings.Join(r.facts, "\n")
	if r.story != "" {
		in := r.cli.stdin()
		if r.story != "-" {
			file, err := os.Open(r.story)
			if err != nil {
				return nil, usagef("reflex test: read the story: %w", err)
			}
			defer file.Close()
			in = file
		}
		b, err := io.ReadAll(io.LimitReader(in, maxStoryBytes+1))
		switch {
		case err != nil:
			return nil, fmt.Errorf("reflex test: read the story: %w", err)
		case len(b) > maxStoryBytes:
			return nil, usagef("reflex test: the story has more than %d bytes", maxStoryBytes)
		}
		text = string(textfile.Decode(b))
	}

	story, err := reflexes.ParseReplayScript(text)
	return story, usageError(err)
}

// readRecordedTimeline builds a timeline of readings from this host's recorded events.
func (r *reflexTestCmd) readRecordedTimeline(ctx context.Context) ([]reflexes.ReplayEntry, error) {
	var list []events.Event
	for e, err := range r.cli.mesh().Local().Events(ctx, client.EventOptions{Filter: "app.>", Since: r.recorded}) {
		if err != nil {
			return nil, fmt.Errorf("reflex test: read recorded events: %w", err)
		}
		list = append(list, e.Event)
	}

	story, err := timelineFromEvents(list)
	if err == nil && len(story) == 0 {
		err = fmt.Errorf("reflex test: this host recorded nothing of copies in the last %s", r.recorded)
	}
	return story, err
}

// timelineFromEvents turns recorded starts, exits and health changes of copies into a timeline against which rules can be
// tested. Time starts at the first event.
func timelineFromEvents(list []events.Event) ([]reflexes.ReplayEntry, error) {
	var text strings.Builder
	for _, e := range list {
		words := strings.Split(e.Subject, "/")
		if len(words) != 3 {
			continue
		}

		copy := words[1] + "/" + words[2]
		at := e.Time.Sub(list[0].Time)
		add := func(format string, args ...any) {
			fmt.Fprintf(&text, "%s "+format+"\n", append([]any{max(at, 0)}, args...)...)
		}
		switch strings.TrimPrefix(e.Type, "dev.ganglion.app.") {
		case "started", "restarted":
			add("copy:%s app.running = true", copy)
		case "ready":
			add("copy:%s app.ready = true", copy)
			add("copy:%s check.failures = 0", copy)
		case "unhealthy":
			var d events.AppUnhealthy
			if err := json.Unmarshal(e.Data, &d); err != nil {
				return nil, fmt.Errorf("read event %s: %w", e.ID, err)
			}
			add("copy:%s app.ready = false", copy)
			add("copy:%s check.failures = %d", copy, d.Failures)
		case "exited":
			var d events.AppExited
			if err := json.Unmarshal(e.Data, &d); err != nil {
				return nil, fmt.Errorf("read event %s: %w", e.ID, err)
			}
			how := " code -1"
			if d.Code != nil {
				how = " code " + strconv.Itoa(*d.Code)
			}
			if d.Signal != "" {
				how = " signal " + d.Signal
			}
			if d.OutOfMemory {
				how += " oom"
			}
			add("exit %s%s ran %s", copy, how, time.Duration(d.RanMS)*time.Millisecond)
			add("copy:%s app.ready = false", copy)
			add("copy:%s check.failures = 0", copy)
		case "stopped", "fenced":
			add("exit %s by requested", copy)
			add("copy:%s app.ready = false by requested", copy)
			add("copy:%s check.failures = 0 by requested", copy)
		}
	}
	return reflexes.ParseReplayScript(text.String())
}
