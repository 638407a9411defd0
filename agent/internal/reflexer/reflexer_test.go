package reflexer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/reflexes"
)

// box is a source of facts.
type box struct {
	mu    sync.Mutex
	inbox *reflexes.ReadingBuffer
	ready chan struct{}
	rules []*reflexes.Rule
	need  []reflexes.VarID // in addition to those that the rules read
}

func (b *box) Ready() <-chan struct{} { return b.ready }

func (b *box) Take(to []reflexes.Reading) []reflexes.Reading {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append(to, b.inbox.Take()...)
}

func (b *box) NeedFor(rules []*reflexes.Rule, vars []reflexes.VarID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.rules, b.need = rules, vars
}

func (b *box) put(facts ...reflexes.Reading) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inbox.Put(facts...)
	select {
	case b.ready <- struct{}{}:
	default:
	}
}

// life is one run of an agent on a directory, in virtual time.
type life struct {
	*engineLoop
	box    *box
	cancel context.CancelFunc
	done   chan error
	begun  time.Time

	mu    sync.Mutex
	acts  []ApprovedAction
	told  []ruleOutcome
	doing func(ctx context.Context, o ApprovedAction) error
}

// clock returns the boot clock of a host that booted at l.begun.
func (l *life) clock() (string, time.Duration) {
	return "boot of " + l.begun.UTC().Format(time.RFC3339Nano), time.Since(l.begun)
}

// begin starts an agent on dir with rules.
func begin(t *testing.T, dir string, begun time.Time, rules ...intent.Reflex) *life {
	t.Helper()
	return beginWith(t, dir, begun, nil, rules...)
}

// beginWith starts an agent that calls leader for each permit; nil: there is no leader.
func beginWith(t *testing.T, dir string, begun time.Time, leader func(context.Context) error, rules ...intent.Reflex) *life {
	t.Helper()
	l := &life{box: &box{inbox: reflexes.NewReadingBuffer(), ready: make(chan struct{}, 1)}, done: make(chan error, 1), begun: begun}
	var err error
	l.engineLoop, err = newEngineLoop(engineLoopConfig{
		Dir: dir, Host: "h1", Senses: l.box, Clock: l.clock,
		Authority: func(reflexes.Firing) reflexes.SafeguardInputs {
			return reflexes.SafeguardInputs{Permitted: leader != nil}
		},
		Act: func(ctx context.Context, o ApprovedAction) (string, error) {
			if o.Class == reflexes.ClassB {
				if err := leader(ctx); err != nil {
					return "", err
				}
			}
			l.mu.Lock()
			l.acts = append(l.acts, o)
			doing := l.doing
			l.mu.Unlock()
			if doing == nil {
				return "did it", nil
			}
			return "", doing(ctx, o)
		},
		Emit: func(o ruleOutcome) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.told = append(l.told, o)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	c, err := reflexes.NewCompiler()
	if err != nil {
		t.Fatal(err)
	}
	var list []*reflexes.Rule
	for _, r := range rules {
		rule, err := c.Compile(r, "web")
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, rule)
	}
	l.SetRules(list)
	var ctx context.Context
	ctx, l.cancel = context.WithCancel(t.Context())
	go func() { l.done <- l.Run(ctx) }()
	synctest.Wait()
	return l
}

func (l *life) end(t *testing.T) {
	t.Helper()
	l.cancel()
	if err := <-l.done; err != nil {
		t.Error(err)
	}
}

// sick sets the number of consecutive failures of the copy's check.
func (l *life) sick(failures int64) {
	_, now := l.clock()
	l.box.put(
		reflexes.Reading{Var: reflexes.AppReady, Target: reflexes.CopyTarget("web/0"), Value: reflexes.Bool(failures == 0), At: now},
		reflexes.Reading{Var: reflexes.CheckFailures, Target: reflexes.CopyTarget("web/0"), Value: reflexes.Int(failures), At: now})
	synctest.Wait()
}

func (l *life) acted() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acts)
}

// did returns the actions so far.
func (l *life) did() []ApprovedAction {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.acts)
}

// last returns the last outcome, with its reason.
func (l *life) last() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.told) == 0 {
		return ""
	}
	o := l.told[len(l.told)-1]
	return o.Kind.String() + " " + o.Reason.String() + " (" + o.Detail + ")"
}

// kinds returns the kinds of all outcomes, in one line.
func (l *life) kinds() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []string
	for _, o := range l.told {
		word := o.Kind.String()
		if o.Kind == reflexes.Suppressed {
			word += " (" + o.Reason.String() + ")"
		}
		if o.Kind == reflexes.Finished && !o.OK {
			word += " (" + o.Detail + ")"
		}
		out = append(out, word)
	}
	return strings.Join(out, ", ")
}

func heal(limit string) intent.Reflex {
	return intent.Reflex{
		Name: "heal", When: "check.failures >= 3", Act: []intent.Action{{Op: "restart"}},
		Limit: limit, Cooldown: intent.Duration(time.Millisecond),
	}
}

// eased returns an edge-triggered rule whose limit is never reached.
func eased() intent.Reflex {
	return intent.Reflex{Name: "ease", When: "oom.count > 0", Act: []intent.Action{{Op: "restart"}}, Limit: "100/1h", Cooldown: intent.Duration(time.Millisecond)}
}

// killed sets the number of out-of-memory kills in the copy.
func (l *life) killed(times int64) {
	_, now := l.clock()
	l.box.put(reflexes.Reading{Var: reflexes.OOMCount, Target: reflexes.CopyTarget("web/0"), Value: reflexes.Int(times), At: now})
	synctest.Wait()
}

// TestActionIsJournaledBeforeItRuns: the journal has an action before it begins, and the outcome
// has the rule's facts.
func TestActionIsJournaledBeforeItRuns(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := begin(t, dir, time.Now(), heal("5/1h"))
		defer l.end(t)
		var at string
		l.doing = func(context.Context, ApprovedAction) error {
			files, _ := filepath.Glob(filepath.Join(dir, journalPrefix+"*"))
			for _, f := range files {
				b, _ := os.ReadFile(f)
				at += string(b)
			}
			return errors.New("no room")
		}
		l.sick(3)
		if !strings.Contains(at, `"kind":"intent","act":1`) || strings.Contains(at, `"result"`) {
			t.Errorf("the journal at the time of the act: %s", at)
		}
		if got := l.kinds(); got != "fired, finished (no room)" {
			t.Errorf("told: %s", got)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if o := l.told[1]; len(o.Facts) != 1 || o.Facts[0].Value != reflexes.Int(3) || o.Acted < o.Sensed {
			t.Errorf("finished: %+v", o)
		}
	})
}

// TestCrashDuringAnActionDoesNotRepeatIt: the agent dies during an action. Its next run neither repeats
// the action nor regains the spent limit, and reports the result as unknown.
func TestCrashDuringAnActionDoesNotRepeatIt(t *testing.T) {
	for _, stored := range []bool{false, true} { // whether a snapshot came between
		dir, copied := t.TempDir(), t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			l := begin(t, dir, begun, heal("1/1h"))
			l.doing = func(ctx context.Context, _ ApprovedAction) error { <-ctx.Done(); return ctx.Err() }
			l.sick(3)
			if stored {
				time.Sleep(snapshotEvery + time.Second)
				synctest.Wait()
			}
			if _, err := os.Stat(filepath.Join(dir, stateFile)); stored != (err == nil) {
				t.Errorf("stored %t: %v", stored, err)
			}
			// A kill -9 leaves only the files as they are now.
			if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
				t.Fatal(err)
			}
			l.end(t)
			next := begin(t, copied, begun, heal("1/1h"))
			defer next.end(t)
			next.sick(3)
			time.Sleep(20 * time.Minute)
			next.sick(4)
			if next.acted() != 0 || l.acted() != 1 {
				t.Errorf("stored %t: %d acts before the death, %d after", stored, l.acted(), next.acted())
			}
			if got := next.kinds(); !strings.Contains(got, "finished (the agent ended before it was known)") || strings.Contains(got, "fired") {
				t.Errorf("stored %t: told: %s", stored, got)
			}
			for _, o := range next.told {
				if o.Kind == reflexes.Finished && (!o.Lost || len(o.Facts) != 1 || o.Facts[0].Value != reflexes.Int(3)) {
					t.Errorf("stored %t: told without its evidence: %+v", stored, o)
				}
				if o.Chain != o.Rule {
					t.Errorf("stored %t: %s of %s is told with the chain %q", stored, o.Kind, o.Rule, o.Chain)
				}
			}
		})
	}
}

// TestTriggerFiresOnceAcrossAgentCrashes: however the agent ends during an action, its next run does not repeat
// the action for the same edge, even if the limit would allow it.
func TestTriggerFiresOnceAcrossAgentCrashes(t *testing.T) {
	cut := func(ctx context.Context, _ ApprovedAction) error { <-ctx.Done(); return ctx.Err() }
	for name, c := range map[string]struct {
		doing  func(ctx context.Context, o ApprovedAction) error
		killed bool
	}{
		"kill -9":                        {cut, true},
		"an orderly stop":                {cut, false},
		"one that the act outlasts":      {func(ctx context.Context, _ ApprovedAction) error { <-ctx.Done(); return nil }, false},
		"one that ends the copies first": {func(context.Context, ApprovedAction) error { return fmt.Errorf("restart web/0: %w", context.Canceled) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir, copied := t.TempDir(), t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				begun := time.Now()
				l := begin(t, dir, begun, eased())
				l.doing = c.doing
				l.killed(1)
				if c.killed {
					if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
						t.Fatal(err)
					}
				}
				l.end(t)
				if !c.killed {
					copied = dir
				}
				next := begin(t, copied, begun, eased())
				defer next.end(t)
				next.sick(0) // the copy is there
				time.Sleep(20 * time.Minute)
				synctest.Wait()
				if l.acted() != 1 || next.acted() != 0 {
					t.Errorf("%d acts before the end, %d after", l.acted(), next.acted())
				}
				next.killed(1) // senses count from 0 in each run
				time.Sleep(time.Minute)
				synctest.Wait()
				if next.acted() != 1 {
					t.Errorf("another edge: %d acts", next.acted())
				}
			})
		})
	}
}

// TestLongActionBlocksFurtherActions: a copy may take as long as it needs to stop. No other action begins
// meanwhile, and the real result is emitted at the end.
func TestLongActionBlocksFurtherActions(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := begin(t, dir, time.Now(), heal("100/1h"))
		defer l.end(t)
		l.doing = func(context.Context, ApprovedAction) error { time.Sleep(20 * time.Minute); return nil }
		for range 19 {
			l.sick(3)
			time.Sleep(time.Minute)
		}
		if got := l.kinds(); l.acted() != 1 || got != "fired" {
			t.Errorf("%d acts in 19 minutes; told: %s", l.acted(), got)
		}
		l.sick(0)
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if got := l.kinds(); l.acted() != 1 || got != "fired, finished, cleared" {
			t.Errorf("%d acts; told: %s", l.acted(), got)
		}
	})
}

// TestRateLimitsSurviveAgentRestarts: a spent limit survives any number of restarts of the agent. A
// torn line at the end of a journal changes nothing.
func TestRateLimitsSurviveAgentRestarts(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		begun, acts := time.Now(), 0
		for i := range 4 {
			l := begin(t, dir, begun, heal("2/1h"))
			l.sick(3)
			time.Sleep(2 * time.Minute)
			l.sick(0)
			time.Sleep(2 * time.Minute)
			l.end(t)
			acts += l.acted()
			torn := filepath.Join(dir, journalPrefix+string(rune('0'+i)))
			if err := os.WriteFile(torn, []byte(`{"kind":"intent","act":9`), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if acts != 2 {
			t.Errorf("%d acts in four lives, want the 2 that the limit allows", acts)
		}
	})
}

// TestCorruptReflexStateCountsAllRateLimitsAsExhausted: an agent that cannot read its state treats all limits as spent.
func TestCorruptReflexStateCountsAllRateLimitsAsExhausted(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, stateFile), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		l := begin(t, dir, time.Now(), heal("1/1h"))
		defer l.end(t)
		time.Sleep(2 * time.Minute)
		l.sick(3)
		if l.acted() != 0 || !strings.Contains(l.kinds(), reflexes.ReasonLimit.String()) && !strings.Contains(l.kinds(), "exhausted") {
			t.Errorf("%d acts; told: %s", l.acted(), l.kinds())
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if l.acted() == 0 {
			t.Error("it never acts again")
		}
	})
}

// TestNoActionRunsIfItCannotBeJournaled: no action runs if its record cannot be saved, whether the file
// cannot be written or cannot be created.
func TestNoActionRunsIfItCannotBeJournaled(t *testing.T) {
	for name, spoil := range map[string]func(l *life, dir string) error{
		"written": func(l *life, _ string) error { return l.journal.file.Close() },
		"made": func(l *life, dir string) error {
			l.journal.rotate()
			return os.RemoveAll(dir)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				l := begin(t, dir, time.Now(), heal("5/1h"))
				if err := spoil(l, dir); err != nil {
					t.Fatal(err)
				}
				l.sick(3)
				if l.acted() != 0 || !strings.Contains(l.last(), "suppressed it could not be done (its record could not be written") {
					t.Errorf("%d acts; told: %s", l.acted(), l.last())
				}
				l.cancel()
				<-l.done // it may fail, because the state cannot be saved
			})
		})
	}
}

// flushing makes f the journal's flush function.
func (l *life) flushing(f func(*os.File) error) {
	l.journal.mu.Lock()
	defer l.journal.mu.Unlock()
	l.journal.flush = f
}

// TestRuleRunsItsCommandOnlyAfterTheActionIsRecordedOnDisk: a command begins only when its record is on disk, and never if the
// flush fails. A restart does not wait for the disk.
func TestRuleRunsItsCommandOnlyAfterTheActionIsRecordedOnDisk(t *testing.T) {
	hook := heal("5/1h")
	hook.Act = []intent.Action{{Op: "run", Target: "/bin/true"}}
	for name, c := range map[string]struct {
		rule          intent.Reflex
		fails         error
		before, after int
	}{
		"a hook": {hook, nil, 0, 1}, "a hook, on a disk that fails": {hook, errors.New("input/output error"), 0, 0}, "a restart": {heal("5/1h"), nil, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				l := begin(t, dir, time.Now(), c.rule)
				defer l.end(t)
				flushed := make(chan struct{})
				l.flushing(func(*os.File) error { <-flushed; return c.fails })
				l.sick(3)
				if l.acted() != c.before {
					t.Errorf("%d acts before the flush", l.acted())
				}
				close(flushed)
				synctest.Wait()
				if l.acted() != c.after {
					t.Errorf("%d acts after it; told: %s", l.acted(), l.last())
				}
				l.flushing((*os.File).Sync)
			})
		})
	}
}

// A restart does not wait for the flush of its record, which still begins at once.
func TestActionJournalStartsAFlushRightAfterAnAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, err := openActionJournal(t.TempDir(), slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		defer j.close()
		flushes := 0
		j.flush = func(*os.File) error { flushes++; return nil }
		defer close(newJournalFlusher(j).jobs)
		synctest.Wait()
		before := flushes
		_, err = j.append([]reflexes.JournalRecord{{}})
		if synctest.Wait(); err != nil || flushes == before {
			t.Errorf("no flush: %v", err)
		}
	})
}

// TestRecordInARotatedJournalIsFlushed: a record in a rotated file is still flushed, until a snapshot
// that includes it is on disk.
func TestRecordInARotatedJournalIsFlushed(t *testing.T) {
	j, err := openActionJournal(t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	flushed := 0
	j.flush = func(f *os.File) error { flushed++; return f.Sync() }
	k := &journalFlusher{journal: j}
	file, err := j.append([]reflexes.JournalRecord{{Kind: reflexes.RecordIntent, Act: 1}})
	if err != nil {
		t.Fatal(err)
	}
	store := k.snapshotJob([]byte("{}")) // the file is rotated, the snapshot not yet written
	if err := j.sync(file); err != nil || flushed != 1 {
		t.Errorf("flushed %d times: %v", flushed, err)
	}
	store()
	if err := j.sync(file); err != nil {
		t.Errorf("the snapshot has it: %v", err)
	}
	if file, err = j.append([]reflexes.JournalRecord{{Kind: reflexes.RecordIntent, Act: 2}}); err != nil {
		t.Fatal(err)
	}
	store = k.snapshotJob([]byte("{}"))
	if err := os.RemoveAll(j.dir); err != nil {
		t.Fatal(err)
	}
	j.flush = func(*os.File) error { return errors.New("input/output error") }
	store()
	if err := j.sync(file); err == nil {
		t.Error("neither the file nor a snapshot is on the disk, and nobody says so")
	}
}

// TestJournalFileIsPreallocated: an action waits for its record, but not for the creation of a
// file. That also holds after a snapshot, which rotates the file.
func TestJournalFileIsPreallocated(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := begin(t, dir, time.Now(), heal("5/1h"))
		defer l.end(t)
		made := func(n uint64) {
			t.Helper()
			l.journal.mu.Lock()
			defer l.journal.mu.Unlock()
			if l.journal.file == nil || l.journal.number != n {
				t.Errorf("file %d, made %t; want %d made", l.journal.number, l.journal.file != nil, n)
			}
		}
		made(1)
		l.sick(3)
		time.Sleep(snapshotEvery + time.Second)
		synctest.Wait()
		made(2)
	})
}

// TestHostWithoutRulesMeasuresNothing: a host without rules senses nothing.
func TestHostWithoutRulesMeasuresNothing(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := begin(t, dir, time.Now(), heal(""))
		defer l.end(t)
		if len(l.box.rules) != 1 || len(l.box.need) == 0 {
			t.Errorf("needed: %v and %v", l.box.rules, l.box.need)
		}
		l.SetRules(nil)
		synctest.Wait()
		if len(l.box.rules)+len(l.box.need) != 0 {
			t.Errorf("needed: %v and %v", l.box.rules, l.box.need)
		}
	})
}
