package reflexes

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// Conditions compare variables with constants. The result cannot change between two
// neighbouring constants, so the linter only has to try a few values of each variable.

// maxCombinations limits the combinations of values that one check tries. A check that needs more is skipped.
const maxCombinations = 4096

// maxTotalCombinations limits the combinations of values tried for all rules together, to some tenths of a second of work.
const maxTotalCombinations = 1 << 19

// varAssignment assigns a value to each variable.
type varAssignment [len(varTable)]Value

// Value implements expr.VariableValues. The variables of named senses have indexes beyond the table, and are unknown.
func (v *varAssignment) Value(i int) Value {
	if id := int(varIDAtIndex(0)) + i; id < len(v) {
		return v[id]
	}
	return Value{}
}

// formatAsExample formats the values of the variables that two rules share, as an example for a finding.
func (v *varAssignment) formatAsExample(excluded map[VarID]bool, ids []VarID) string {
	var words []string
	for _, id := range ids {
		if w := id.String() + " = " + v[id].String(); !excluded[id] && v[id].Known() && !slices.Contains(words, w) {
			words = append(words, w)
		}
	}
	if len(words) == 0 {
		return ""
	}
	return ", as with " + strings.Join(words, ", ")
}

// isAlways reports whether a condition has the expected result for all possible values of its variables.
func (l *linter) isAlways(expected expr.Truth, c *expr.Condition) bool {
	same := true
	decided := l.tryCombinations([]*expr.Condition{c}, nil, func(t []expr.Truth, _ *varAssignment) bool {
		same = t[0] == expected
		return same
	})
	return decided && same
}

// tryCombinations evaluates the conditions for each combination of sample values, and passes the results to the callback.
// The callback can stop the search by returning false. All conditions see the same value of a variable, unless the variable
// is marked as independent. If there are too many combinations, none is tried, and only then is the result false.
func (l *linter) tryCombinations(conditions []*expr.Condition, independent map[VarID]bool, visit func([]expr.Truth, *varAssignment) bool) bool {
	type slot struct {
		id     VarID
		of     int // the index of the condition that reads the variable; -1 for all
		points []Value
	}

	var slots []slot
	total := 1
	add := func(id VarID, of int, from ...*expr.Condition) {
		p := sampleValues(id, from...)
		slots = append(slots, slot{id, of, p})
		total = min(total*len(p), maxCombinations+1)
	}
	for i, c := range conditions {
		for _, n := range c.Reads() {
			variable := variableAt(c, n)
			switch id := variable.id; {
			case variable.sense != "":
			case independent[id]:
				add(id, i, c)
			case !slices.ContainsFunc(slots, func(s slot) bool { return s.id == id }):
				add(id, -1, conditions...)
			}
		}
	}

	if total > min(maxCombinations, l.triesLeft) {
		return false
	}
	l.triesLeft -= total

	// Read n as a mixed-radix number: each digit selects the value of one variable.
	vals := make([]varAssignment, len(conditions))
	truths := make([]expr.Truth, len(conditions))
	for n := range total {
		for _, s := range slots {
			p := s.points[n%len(s.points)]
			n /= len(s.points)
			for i := range vals {
				if s.of < 0 || s.of == i {
					vals[i][s.id] = p
				}
			}
		}
		for i, c := range conditions {
			truths[i] = c.Eval(&vals[i]).Truth
		}
		if !visit(truths, &vals[0]) {
			return true
		}
	}
	return true
}

// sampleValues returns one value of a variable for each case that the conditions distinguish. It returns only the unknown
// value if the conditions do more than compare the variable with constants.
func sampleValues(id VarID, conditions ...*expr.Condition) []Value {
	return sampleValuesAt(id, int(id)-1, conditions...)
}

// sampleValuesAt is sampleValues for the variable with the given index, which differs for a sense that a condition names.
func sampleValuesAt(id VarID, index int, conditions ...*expr.Condition) []Value {
	var consts []Value
	for _, c := range conditions {
		some, only := c.ConstantsComparedWith(index)
		if !only {
			return []Value{{}}
		}
		consts = append(consts, some...)
	}

	switch id.Info().Type {
	case expr.BoolType:
		return []Value{Bool(false), Bool(true)}
	case expr.StringType:
		out := []Value{Text("(another)")}
		for _, c := range consts {
			if !slices.Contains(out, c) {
				out = append(out, c)
			}
		}
		return out
	}
	return sampleNumbers(id, consts)
}

// sampleNumbers returns sample values for a numeric variable: the constants, a number between each two of them, and the
// variable's bounds.
func sampleNumbers(id VarID, consts []Value) []Value {
	lo, hi := id.Info().bounds()
	marks := []float64{lo, hi}
	for _, c := range consts {
		marks = append(marks, c.AsFloat())
	}
	slices.Sort(marks)
	marks = slices.Compact(marks)

	var out []float64
	for i, m := range marks {
		out = append(out, m)
		if i+1 < len(marks) {
			out = append(out, m/2+marks[i+1]/2)
		}
	}

	whole := id.Info().Type == expr.IntType
	if whole {
		for _, m := range slices.Clone(out) {
			out = append(out, math.Floor(m)-1, math.Floor(m), math.Floor(m)+1)
		}
	}

	out = slices.DeleteFunc(out, func(f float64) bool { return f < lo || f > hi || whole && f != math.Trunc(f) })
	slices.SortFunc(out, cmp.Compare)
	list := make([]Value, 0, len(out))
	for _, f := range slices.Compact(out) {
		if whole {
			list = append(list, Int(int64(f)))
		} else {
			list = append(list, Float(f))
		}
	}
	return list
}

// bounds returns the least and the greatest value that a numeric variable can have.
func (v *Var) bounds() (lo, hi float64) {
	const far = 1 << 52
	switch v.Name {
	case "sense.value", "clock.step_seconds":
		return -far, far
	case "exit.code":
		return -1, 255
	case "peers.alive", "host.cpu.count":
		return 1, far
	case "app.mem_ratio", "app.cpu_ratio":
		return 0, far // usage can exceed the request
	}
	switch {
	case v.Unit == "ratio":
		return 0, 1
	case v.Edge:
		return 1, far // a rule reads a counter only after it has been incremented
	}
	return 0, far
}
