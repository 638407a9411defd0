package reflexes

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
)

// ReplayEntry is one timed line of a script for Replay. It holds either readings, or a command such as "freeze" or
// "reboot".
type ReplayEntry struct {
	At    Uptime
	Facts []Reading
	Do    string   // the line's command, such as "freeze"; "" for a line of readings
	Args  []string // the arguments that follow the keyword

	repeated bool // this entry is one of a series, such as "3s..9s every 500ms" expands to
}

// ParseReplayScript parses a script for Replay. Each line says what happens at one time:
//
//	1.5s  host host.memory.available_ratio = 0.04
//	2s    copy:web/1 app.ready = false by deploy
//	2s    sense:db sense.count = 3 by chain db-slow,web/shed
//	2s    exit web/1 signal SIGKILL ran 3s
//	3s..9s every 500ms  host host.memory.available_ratio = 0.04
//	4s    freeze [hard] [APP] | thaw | gate shut | gate open | permit
//	4s    lend 3 for 5m | mute [TARGET] for 10m | deploying TARGET for 10m
//	4s    others RULE 3 | failing RULE | working RULE
//	5s    restart-agent | crash-agent | reboot
//	1m    end
//
// Each "exit" line increments its copy's exit count. Text after # is ignored. The entries are returned sorted by time.
func ParseReplayScript(text string) ([]ReplayEntry, error) {
	var out []ReplayEntry
	exits := map[string]int64{}
	for n, line := range strings.Split(text, "\n") {
		line, _, _ = strings.Cut(line, "#")
		words := splitWords(line)
		if len(words) == 0 {
			continue
		}
		entries, err := parseScriptLine(words, exits)
		if err != nil {
			return nil, fmt.Errorf("line %d of the story: %w", n+1, err)
		}
		out = append(out, entries...)
	}
	slices.SortStableFunc(out, func(a, b ReplayEntry) int { return int(min(max(a.At-b.At, -1), 1)) })
	return out, nil
}

// RepeatSampledValues keeps the polled values in a replay script from expiring. It repeats each one, as a real sense would, until the
// script sets another value or ends. Lines that already repeat are left as written. If the script has no "end" line, one is
// added at the last entry's time plus extraTime.
func RepeatSampledValues(script []ReplayEntry, extraTime time.Duration) []ReplayEntry {
	if len(script) == 0 {
		return script
	}

	out, end := slices.Clone(script), script[len(script)-1].At+extraTime
	if i := slices.IndexFunc(script, func(m ReplayEntry) bool { return m.Do == "end" }); i >= 0 {
		end = script[i].At
	} else {
		out = append(out, ReplayEntry{At: end, Do: "end"})
	}

	for i, m := range script {
		if m.repeated || len(m.Facts) != 1 || !m.Facts[0].Var.Info().Sampled() {
			continue
		}
		f := m.Facts[0]
		until := end
		for _, later := range script[i+1:] {
			if slices.ContainsFunc(later.Facts, func(o Reading) bool { return o.Var == f.Var && o.Target == f.Target }) {
				until = min(until, later.At)
				break
			}
		}
		step := max(f.Var.Info().MaxAge/2, (until-m.At)/10000)
		for at := m.At + step; at < until; at += step {
			f.At = at
			out = append(out, ReplayEntry{At: at, Facts: []Reading{f}, repeated: true})
		}
	}
	slices.SortStableFunc(out, func(a, b ReplayEntry) int { return cmp.Compare(a.At, b.At) })
	return out
}

// splitWords splits a line into words. A quoted string counts as one word.
func splitWords(line string) []string {
	var out []string
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimSpace(line) {
		if line[0] == '"' {
			if q, err := strconv.QuotedPrefix(line); err == nil {
				out = append(out, q)
				line = line[len(q):]
				continue
			}
		}
		i := strings.IndexAny(line, " \t")
		if i < 0 {
			i = len(line)
		}
		out = append(out, line[:i])
		line = line[i:]
	}
	return out
}

func parseScriptLine(words []string, exitCounts map[string]int64) ([]ReplayEntry, error) {
	from, to, repeated := strings.Cut(words[0], "..")
	at, err := intent.ParseDuration(from)
	if err != nil || at < 0 {
		return nil, fmt.Errorf("%q is not a time such as 1.5s", words[0])
	}

	times := []Uptime{at}
	rest := words[1:]
	if repeated {
		if len(rest) < 2 || rest[0] != "every" {
			return nil, fmt.Errorf("want %s every 500ms, followed by a fact or an event", words[0])
		}
		end, err1 := intent.ParseDuration(to)
		step, err2 := intent.ParseDuration(rest[1])
		if err1 != nil || err2 != nil || step <= 0 || end < at || (end-at)/step > 100000 {
			return nil, fmt.Errorf("%s every %s is not a series of at most 100000 times", words[0], rest[1])
		}
		for t := at + step; t <= end; t += step {
			times = append(times, t)
		}
		rest = rest[2:]
	}

	if len(rest) == 0 {
		return nil, fmt.Errorf("nothing happens")
	}
	var out []ReplayEntry
	for _, t := range times {
		m, err := parseReplayEntry(t, rest, exitCounts)
		if err != nil {
			return nil, err
		}
		m.repeated = repeated
		out = append(out, m)
	}
	return out, nil
}

// keywordArgCounts maps each command of a replay script to its minimum and maximum number of arguments.
var keywordArgCounts = map[string][2]int{
	"freeze": {0, 2}, "thaw": {0, 0}, "gate": {1, 1}, "permit": {0, 0}, "lend": {3, 3}, "mute": {2, 3}, "deploying": {3, 3},
	"others": {2, 2}, "failing": {1, 1}, "working": {1, 1}, "restart-agent": {0, 0}, "crash-agent": {0, 0}, "reboot": {0, 0}, "end": {0, 0},
}

func parseReplayEntry(at Uptime, words []string, exitCounts map[string]int64) (ReplayEntry, error) {
	if words[0] == "exit" {
		return parseExitEntry(at, words[1:], exitCounts)
	}
	if n, ok := keywordArgCounts[words[0]]; ok {
		if len(words)-1 < n[0] || len(words)-1 > n[1] {
			return ReplayEntry{}, fmt.Errorf("%s: too few or too many words", words[0])
		}
		if words[0] == "gate" && words[1] != "shut" && words[1] != "open" {
			return ReplayEntry{}, fmt.Errorf("gate %q: want gate shut or gate open", words[1])
		}
		return ReplayEntry{At: at, Do: words[0], Args: words[1:]}, nil
	}
	f, err := parseReading(words)
	f.At = at
	return ReplayEntry{At: at, Facts: []Reading{f}}, err
}

// parseExitEntry reads WEB/1 [signal S] [code N] [ran D] [oom] [by CAUSE].
func parseExitEntry(at Uptime, words []string, exitCounts map[string]int64) (ReplayEntry, error) {
	if len(words) == 0 || !strings.Contains(words[0], "/") {
		return ReplayEntry{}, fmt.Errorf("exit: want the copy, as in exit web/1")
	}

	exitCounts[words[0]]++
	e := Exit{Copy: words[0], Count: exitCounts[words[0]], At: at}
	for i := 1; i < len(words); i++ {
		var err error
		word, arg := words[i], ""
		if word != "oom" {
			if i++; i == len(words) {
				return ReplayEntry{}, fmt.Errorf("exit: %s needs a value", word)
			}
			arg = words[i]
		}
		switch word {
		case "oom":
			e.OOM = true
		case "signal":
			e.Signal, e.Code = arg, -1
		case "code":
			e.Code, err = strconv.ParseInt(arg, 10, 64)
		case "ran":
			e.Ran, err = intent.ParseDuration(arg)
		case "by":
			e.Cause, err = parseCause(words[i:])
			i = len(words)
		default:
			err = fmt.Errorf("exit: %q is not known", word)
		}
		if err != nil {
			return ReplayEntry{}, err
		}
	}
	return ReplayEntry{At: at, Facts: e.AppendReadings(nil)}, nil
}

// parseReading parses the output of Reading.String.
func parseReading(words []string) (Reading, error) {
	if len(words) < 4 || words[2] != "=" {
		return Reading{}, fmt.Errorf("want TARGET VARIABLE = VALUE, as in host host.memory.available_ratio = 0.04")
	}

	var f Reading
	if err := f.Target.UnmarshalText([]byte(words[0])); err != nil {
		return f, err
	}
	if err := f.Var.UnmarshalText([]byte(words[1])); err != nil {
		return f, err
	}
	var size intent.Bytes
	switch word := []byte(words[3]); {
	case words[3] == "?", json.Unmarshal(word, &f.Value) == nil:
	case size.UnmarshalText(word) == nil:
		f.Value = Int(int64(size))
	default:
		return f, fmt.Errorf("the value %q is not a number, a size such as 3GiB, true, false, a text in double quotes, or ?", word)
	}

	v := f.Var.Info()
	value, ok := f.Value.Convert(v.Type)
	if !ok || v.Window > 0 || v.Scope != f.Target.Scope {
		return f, fmt.Errorf("%s is a %s of a %s that senses report", v.Name, v.Type, v.Scope)
	}
	f.Value = value

	if len(words) == 4 {
		return f, nil
	}
	if words[4] != "by" {
		return f, fmt.Errorf("%q after the value is not known", words[4])
	}
	var err error
	f.Cause, err = parseCause(words[5:])
	return f, err
}

func parseCause(words []string) (Cause, error) {
	if len(words) == 1 {
		for i, n := range causeNames {
			if n == words[0] && i > 0 && CauseKind(i) < CauseAct {
				return Cause{Kind: CauseKind(i)}, nil
			}
		}
	}
	if len(words) == 2 && words[0] == "act" {
		n, err := strconv.ParseUint(words[1], 10, 63)
		return Cause{Kind: CauseAct, Act: ActionID(n)}, err
	}
	if len(words) == 2 && words[0] == "chain" {
		return Cause{Kind: CauseChain, Chain: words[1]}, nil
	}
	return Cause{}, fmt.Errorf("by %s: want requested, deploy, act N or chain RULE,RULE", strings.Join(words, " "))
}
