package expr

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/ganglion-mesh/ganglion/internal/testkit/tiertest"
)

var testVars = []Var{
	{"host.memory.available_ratio", FloatType}, {"app.restarts", IntType}, {"exit.signal", StringType}, {"link.up", BoolType},
	{"host.psi.memory.full_10s", FloatType}, {"exit.code", IntType}, {"unit.state", StringType}, {"disk.read_only", BoolType},
}

// given are values of testVars, in their order.
type given []Value

func (g given) Value(i int) Value {
	if i < len(g) {
		return g[i]
	}
	return Value{}
}

func newVars(t testing.TB) *Vars {
	t.Helper()
	v, err := NewVars(testVars)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestConditionsEvaluateToTheExpectedResults(t *testing.T) {
	values := given{Float(0.04), Int(4), String("SIGKILL"), Bool(false), Value{}, Int(-1), String("failed")}
	cases := []struct {
		src    string
		want   Truth
		direct bool
	}{
		{"host.memory.available_ratio < 0.05 && app.restarts > 3", True, true},
		{"host.memory.available_ratio < 5", True, true},
		{"app.restarts >= 3.5", True, true},
		{"app.restarts <= 4.0 && 4 == app.restarts", True, true},
		{"exit.signal == 'SIGKILL' || exit.code != 0", True, true},
		{"exit.signal in ['SIGTERM', 'SIGKILL']", True, true},
		{"exit.code in [1, 2]", False, true},
		{"exit.code == -1", True, true},
		{"!link.up", True, true},
		{"link.up == false", True, true},
		{"exit.signal.startsWith('SIG') && unit.state.endsWith('ed')", True, true},
		{"exit.signal.contains('KILL')", True, false},
		{"exit.signal.matches('^SIG(KILL|SEGV)$')", True, false},
		{"app.restarts * 2 > 7", True, false},
		{"app.restarts % 2 == 0 ? link.up : !link.up", False, false},
		{"size(exit.signal) == 7", True, false},
		{"host.psi.memory.full_10s > 0.2", Unknown, true},
		{"host.psi.memory.full_10s > 0.2 && link.up", False, true},
		{"link.up && host.psi.memory.full_10s > 0.2", False, true},
		{"host.psi.memory.full_10s > 0.2 || !link.up", True, true},
		{"!(host.psi.memory.full_10s > 0.2)", Unknown, true},
		{"host.psi.memory.full_10s * 2.0 > 0.2", Unknown, false},
		{"host.psi.memory.full_10s * 2.0 > 0.2 || !link.up", True, false},
		{"10 / (app.restarts - 4) > 1", Unknown, false}, // an evaluation error has no truth value
		{"link.up && 10 / (app.restarts - 4) > 1", False, false},
		{"true", True, true},
	}
	vars := newVars(t)
	for _, c := range cases {
		cond, err := vars.Compile(c.src)
		if err != nil {
			t.Errorf("%s: %v", c.src, err)
			continue
		}
		got := cond.Eval(values)
		if got.Truth != c.want || (cond.direct != nil) != c.direct {
			t.Errorf("%s: %v (direct %v), want %v (%v)", c.src, got, cond.direct != nil, c.want, c.direct)
		}
		if by := cond.evalWithCEL(values); by.Truth != got.Truth {
			t.Errorf("%s: %v, but %v by cel", c.src, got, by)
		}
		if got.Truth == Unknown && got.Err == nil && got.Missing != 4 {
			t.Errorf("%s: does not name what is missing: %v", c.src, got)
		}
		if (got.Err != nil) != strings.Contains(c.src, "10 /") && got.Truth == Unknown {
			t.Errorf("%s: error %v", c.src, got.Err)
		}
	}
}

func TestConditionListsTheVariablesThatItReads(t *testing.T) {
	c, err := newVars(t).Compile("exit.code != 0 && (link.up || exit.code > 3) && exit.signal.contains(unit.state)")
	if err != nil {
		t.Fatal(err)
	}
	if got := c.Reads(); !reflect.DeepEqual(got, []int{2, 3, 5, 6}) {
		t.Errorf("reads %v", got)
	}
	c, err = newVars(t).Compile("exit.code != 0 && 3 < exit.code && (link.up || app.restarts > exit.code) && unit.state in ['a', 'b']")
	if err != nil {
		t.Fatal(err)
	}
	if consts, all := c.ConstantsComparedWith(5); !reflect.DeepEqual(consts, []Value{Int(0), Int(3)}) || all {
		t.Errorf("exit.code is compared with %v, %v", consts, all)
	}
	if consts, all := c.ConstantsComparedWith(6); len(consts) != 2 || !all {
		t.Errorf("unit.state is compared with %v, %v", consts, all)
	}
}

func TestInvalidConditionIsRefusedWithItsPosition(t *testing.T) {
	cases := []struct {
		src, why string
		column   int
	}{
		{"host.memory.availible_ratio < 0.05", "there is no variable host.memory.availible_ratio; did you mean host.memory.available_ratio?", 1},
		{"link.up && psi.memory.full_10s > 0.2", "did you mean host.psi.memory.full_10s?", 12},
		{"exit.sig == 'x'", "did you mean exit.signal?", 1},
		{"nonsense > 3", "there is no variable nonsense; names begin with ", 1},
		{"host.furnace.temperature_celsius > 3", "there is no variable host.furnace.temperature_celsius; the nearest that begins with host is host.", 1},
		{"host.memory > 3", "there is no variable host.memory; did you mean host.memory.available_ratio?", 1},
		{"exit.signal.foo == 'x'", "field", 0},
		{"exit.signal > 3", "> cannot be applied to (string, int)", 13},
		{"link.up > 0.5", "cannot be applied", 0},
		{"app.restarts", "yields a int; want true or false", 0},
		{"exit.signal == 'x", "", 0},
		{"now() > 3", "there is no function now in conditions", 0},
		{"timestamp('2020-01-01T00:00:00Z').getHours('Europe/Berlin') == 1", "there is no function", 0},
		{"[1, 2].exists(x, x > app.restarts)", "", 0},
		{"has(exit.signal)", "there is no function has", 0},
		{"{'a': 1}['a'] == 1", "", 0},
		{"type(app.restarts) == int", "", 0},
		{"app.restarts = 3", "compare with ==", 0},
		{"", "required", 0},
		{strings.Repeat("app.restarts > 3 && ", 200) + "link.up", "2048", 0},
		{strings.Repeat("(", 100) + "link.up" + strings.Repeat(")", 100), "", 0},
		{"(" + strings.TrimSuffix(strings.Repeat("exit.signal+", 40), "+") + ").matches('(a|b|c)*d(e|f)*')", "may cost", 0},
	}
	vars := newVars(t)
	for _, c := range cases {
		cond, err := vars.Compile(c.src)
		var e *Error
		if cond != nil || !errors.As(err, &e) {
			t.Errorf("%.60s: %v, %v", c.src, cond, err)
			continue
		}
		if !strings.Contains(e.Why, c.why) || c.column != 0 && (e.Line != 1 || e.Column != c.column) {
			t.Errorf("%.60s: at %d:%d: %s; want %q at %d", c.src, e.Line, e.Column, e.Why, c.why, c.column)
		}
		if s := e.Error(); strings.Contains(s, "\n") || len(s) > 400 {
			t.Errorf("%.60s: not one short line: %q", c.src, s)
		}
	}
}

// An accepted condition evaluates quickly for any values: a hostile rule is refused or cut
// off. 5 ms is a hundred times the cost limit. The fastest of several tries counts, because
// the machine may be busy.
func TestExpensiveConditionTerminates(t *testing.T) {
	tiertest.Heavy(t, "has a bound in real time")
	vars := newVars(t)
	long := String(strings.Repeat("a", MaxText))
	values := given{Float(1), Int(1), long, Bool(true), Float(1), Int(1), long, Bool(true)}
	accepted := 0
	for n := 1; n < 64; n++ {
		for _, shape := range []string{
			"(%s).matches('(a*)*(a|b|c|d)+x')", "(%s).contains(exit.signal)", "size(%s) > 3", "(%s) == unit.state", "int(%s) == 3",
		} {
			src := fmt.Sprintf(shape, strings.TrimSuffix(strings.Repeat("exit.signal+", n), "+"))
			c, err := vars.Compile(src)
			if err != nil {
				continue
			}
			accepted++
			best := time.Hour
			for i := 0; i < 200 && best > 5*time.Millisecond; i++ {
				start := time.Now()
				c.Eval(values)
				best = min(best, time.Since(start))
			}
			if best > 5*time.Millisecond {
				t.Errorf("%.60s: took %s", src, best)
			}
		}
	}
	if accepted < 5 {
		t.Errorf("only %d of the hostile conditions were accepted: nothing was tested", accepted)
	}
	// A text longer than the cost estimate assumes is not evaluated.
	c, err := vars.Compile("exit.signal.contains('b')")
	if err != nil {
		t.Fatal(err)
	}
	if got := c.Eval(given{2: String(strings.Repeat("a", MaxText+1))}); got.Truth != Unknown || got.Missing != 2 {
		t.Errorf("a long text: %v", got)
	}
}

// randomCondition writes a condition that compiles.
func randomCondition(t *rapid.T, depth int) string {
	pick := func(list ...string) string { return rapid.SampledFrom(list).Draw(t, "word") }
	cmp := func() string { return pick("<", "<=", ">", ">=", "==", "!=") }
	if depth > 0 && rapid.Bool().Draw(t, "join") {
		switch pick("and", "or", "not", "if") {
		case "and":
			return "(" + randomCondition(t, depth-1) + " && " + randomCondition(t, depth-1) + ")"
		case "or":
			return "(" + randomCondition(t, depth-1) + " || " + randomCondition(t, depth-1) + ")"
		case "not":
			return "!(" + randomCondition(t, depth-1) + ")"
		default:
			return "(" + randomCondition(t, depth-1) + " ? " + randomCondition(t, depth-1) + " : " + randomCondition(t, depth-1) + ")"
		}
	}
	numbers := []string{"host.memory.available_ratio", "app.restarts", "exit.code", "0", "1", "-1", "0.5", "1.0", "9223372036854775807", "1e300", "-1e300"}
	texts := []string{"exit.signal", "unit.state", "'failed'", "'SIGKILL'", "''"}
	switch pick("number", "text", "bool", "in", "start", "plain") {
	case "number":
		return pick(numbers...) + " " + cmp() + " " + pick(numbers...)
	case "text":
		return pick(texts...) + " " + cmp() + " " + pick(texts...)
	case "bool":
		return "link.up " + cmp() + " " + pick("true", "false", "disk.read_only")
	case "in":
		return pick("app.restarts in [0, 1]", "exit.signal in ['', 'SIGKILL']", "exit.signal in []")
	case "start":
		return "exit.signal." + pick("startsWith", "endsWith") + "(" + pick(texts...) + ")"
	}
	return pick("link.up", "disk.read_only", "true")
}

// Our own evaluation and cel's agree on every condition that both can evaluate,
// known values or not.
func TestFastEvaluatorAgreesWithCEL(t *testing.T) {
	vars := newVars(t)
	direct := 0
	rapid.Check(t, func(t *rapid.T) {
		src := randomCondition(t, 3)
		c, err := vars.Compile(src)
		if err != nil {
			var e *Error
			if errors.As(err, &e) && (strings.Contains(e.Why, "may cost") || strings.Contains(e.Why, "cannot be applied")) {
				return // cel rejects 1 == 0.5, for example
			}
			t.Fatalf("%s: %v", src, err)
		}
		values := make(given, len(testVars))
		for i, v := range testVars {
			if rapid.IntRange(0, 3).Draw(t, "known") == 0 {
				continue
			}
			switch v.Type {
			case BoolType:
				values[i] = Bool(rapid.Bool().Draw(t, "b"))
			case IntType:
				values[i] = Int(rapid.SampledFrom([]int64{-1, 0, 1, 1 << 62, -1 << 63}).Draw(t, "i"))
			case FloatType:
				values[i] = rapid.SampledFrom([]Value{Float(0), Float(0.5), Float(1), Float(1e300), Int(1)}).Draw(t, "f")
			case StringType:
				values[i] = String(rapid.SampledFrom([]string{"", "failed", "SIGKILL", "SIG"}).Draw(t, "s"))
			}
		}
		a, b := c.Eval(values), c.evalWithCEL(values)
		if c.direct != nil {
			direct++
		}
		if a.Truth != b.Truth || (a.Missing >= 0) != (b.Missing >= 0) {
			t.Fatalf("%s over %v: %v, but %v by cel", src, values, a, b)
		}
	})
	if direct < 30 {
		tiertest.TooFew(t, "%d of the conditions were ours: nothing was compared", direct)
	}
}

func FuzzCondition(f *testing.F) {
	for _, s := range []string{
		"link.up", "exit.code in [1,2.0]", "a.b.c", "exit.signal.matches('((a*)*)*')", "!(app.restarts/0 == 1)",
		"{'a': b}", "\"\\x00\" == exit.signal", "`a`", "int(exit.signal) == 1 || link.up",
	} {
		f.Add(s, "x", int64(3), 0.5)
	}
	vars := newVars(f)
	f.Fuzz(func(t *testing.T, src, text string, i int64, fl float64) {
		c, err := vars.Compile(src)
		if err != nil {
			var e *Error
			if !errors.As(err, &e) || strings.Contains(err.Error(), "\n") {
				t.Fatalf("%T: %v", err, err)
			}
			return
		}
		for _, values := range []given{nil, {Float(fl), Int(i), String(text), Bool(i > 0), Float(fl), Int(-i), String(text), Bool(true)}} {
			a, b := c.Eval(values), c.evalWithCEL(values)
			if a.Truth != b.Truth || a.Truth != Unknown && (a.Err != nil || a.Missing >= 0) {
				t.Fatalf("%s over %v: %v, then %v", src, values, a, b)
			}
		}
	})
}

func TestConditionIsSharedByGoroutines(t *testing.T) {
	vars := newVars(t)
	for _, src := range []string{"exit.code == 1", "exit.code * 2 == 2"} {
		c, err := vars.Compile(src)
		if err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		for i := range int64(8) {
			wg.Go(func() {
				for range 200 {
					if got := c.Eval(given{5: Int(i % 2)}); (got.Truth == True) != (i%2 == 1) {
						t.Errorf("%s of %d: %v", src, i%2, got)
					}
				}
			})
		}
		wg.Wait()
	}
}

func TestFastEvaluatorAllocatesNothing(t *testing.T) {
	tiertest.Slow(t, "measures memory, which the race detector changes")
	c, err := newVars(t).Compile("exit.signal == 'SIGKILL' && host.memory.available_ratio < 0.05 && app.restarts in [1, 2, 3]")
	if err != nil {
		t.Fatal(err)
	}
	var in VariableValues = &given{Float(0.01), Int(3), String("SIGKILL")}
	if n := testing.AllocsPerRun(100, func() { c.Eval(in) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkCondition(b *testing.B) {
	vars := newVars(b)
	var in VariableValues = &given{Float(0.01), Int(4), String("SIGKILL"), Bool(true), Float(0.3), Int(1), String("failed")}
	for _, c := range []struct{ name, src string }{
		{"small", "host.memory.available_ratio < 0.05 && app.restarts > 3"},
		{
			"big", "host.memory.available_ratio < 0.05 && app.restarts > 3 && exit.signal.startsWith('SIG') && unit.state in ['failed', " +
				"'x'] && host.psi.memory.full_10s > 0.2",
		},
		{"arithmetic", "host.memory.available_ratio * 2.0 < 0.05 && app.restarts > 3"},
	} {
		cond, err := vars.Compile(c.src)
		if err != nil {
			b.Fatal(err)
		}
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				cond.Eval(in)
			}
		})
		b.Run(c.name+"/cel", func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				cond.evalWithCEL(in)
			}
		})
	}
}

func BenchmarkCompileCondition(b *testing.B) {
	vars := newVars(b)
	for b.Loop() {
		if _, err := vars.Compile("host.memory.available_ratio < 0.05 && app.restarts > 3"); err != nil {
			b.Fatal(err)
		}
	}
}

func TestConditionsCanReadHostLabels(t *testing.T) {
	vars, err := NewVars([]Var{{HostLabels, StringType}})
	if err != nil {
		t.Fatal(err)
	}
	labels := given{String(JoinLabels(map[string]string{"a": "x,b=y,", "disk-type": "ssd", "c": ""}))}
	for _, src := range []string{
		"host.labels['a'] == 'x,b=y,'", "host.labels['b'] == ''", "host.labels['disk-type'] in ['ssd', 'nvme']", "host.labels['disk'] == host.labels['c']",
	} {
		c, err := vars.Compile(src)
		if err != nil {
			t.Errorf("%s: %v", src, err)
		} else if got := c.Eval(labels); got.Truth != True {
			t.Errorf("%s: %+v", src, got)
		}
	}
	for src, want := range map[string]string{
		"host.labels.zone == 'a'": "write host.labels['zone']", "labels.zone == 'a'": "write host.labels['zone']",
		"host.labels[1] == 'a'": "int", "'a'['b'] == ''": "no function",
	} {
		if _, err := vars.Compile(src); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", src, err, want)
		}
	}
}
