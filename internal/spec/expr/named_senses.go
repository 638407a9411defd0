package expr

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"cel.dev/cel-go/cel"

	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// A condition reads a variable of any sense by the sense's name: sense.page.ok is sense.ok of the sense "page".

const sensePrefix = "sense."

// namedSenseOrText matches sense.NAME.VARIABLE, with NAME as its first group. The second group is a parenthesis if the
// last word is a function, as in sense.text.contains(…). It also matches strings, so that no name is found within them.
var namedSenseOrText = lazyregexp.New(`"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\bsense\.([a-z0-9][a-z0-9-]*)\.\w+(\s*\()?`)

// senseVariable is one of the declared variables, read from a named sense.
type senseVariable struct {
	index int // of the declared variable
	sense string
}

// NamedSenses returns the sorted names of the senses that a condition reads by name.
func NamedSenses(src string) []string {
	var names []string
	for _, span := range senseNameSpans(src) {
		names = append(names, src[span[0]:span[1]])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// RenameSenses returns the condition with a new name for each sense that it reads by name.
func RenameSenses(src string, rename func(sense string) string) string {
	for _, span := range slices.Backward(senseNameSpans(src)) {
		src = src[:span[0]] + rename(src[span[0]:span[1]]) + src[span[1]:]
	}
	return src
}

// senseNameSpans returns where the names of senses begin and end in a condition.
func senseNameSpans(src string) (spans [][2]int) {
	for _, match := range namedSenseOrText().FindAllStringSubmatchIndex(src, -1) {
		if isCall := match[4] >= 0; match[2] >= 0 && !isCall {
			spans = append(spans, [2]int{match[2], match[3]})
		}
	}
	return spans
}

// senseIdentifier turns the name of a sense into an identifier of CEL. The length stays the same, which keeps the
// columns of errors correct.
func senseIdentifier(name string) string {
	id := []byte(strings.ReplaceAll(name, "-", "_"))
	if id[0] <= '9' {
		id[0] += 'A' - '0'
	}
	return string(id)
}

// parseCondition parses a condition, in which names of senses and sizes need not be valid CEL.
func parseCondition(env *cel.Env, src string) (*cel.Ast, error) {
	masked := []byte(src)
	for _, span := range senseNameSpans(src) {
		copy(masked[span[0]:], senseIdentifier(src[span[0]:span[1]]))
	}

	parsed, err := parseWithSizeLiterals(env, string(masked))
	if bad, ok := errors.AsType[*Error](err); ok {
		bad.Source = src
	}
	return parsed, err
}

// withSenses returns the variables together with those of the named senses.
func (v *Vars) withSenses(names []string) (*Vars, error) {
	if len(names) == 0 {
		return v, nil
	}

	extended := &Vars{list: slices.Clone(v.list), index: maps.Clone(v.index)}
	var declarations []cel.EnvOption
	for _, sense := range names {
		for i, declared := range v.list {
			field, ofSense := strings.CutPrefix(declared.Name, sensePrefix)
			if !ofSense {
				continue
			}
			name := sensePrefix + senseIdentifier(sense) + "." + field
			extended.index[name] = len(extended.list)
			extended.list = append(extended.list, Var{name, declared.Type})
			extended.ofSenses = append(extended.ofSenses, senseVariable{i, sense})
			declarations = append(declarations, cel.Variable(name, celTypes[declared.Type]))
		}
	}

	var err error
	if extended.env, err = v.env.Extend(declarations...); err != nil {
		return nil, fmt.Errorf("declare the variables of senses: %w", err)
	}
	return extended, nil
}

// Variable resolves an index of Reads, Result.Missing or VariableValues. It returns the index of the variable in the list
// that NewVars got, and the name of the sense if the condition reads the variable of a named one.
func (c *Condition) Variable(index int) (declared int, sense string) {
	if n := index - (len(c.vars.list) - len(c.vars.ofSenses)); n >= 0 {
		return c.vars.ofSenses[n].index, c.vars.ofSenses[n].sense
	}
	return index, ""
}
