package expr

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/containers"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
)

// The bounds of an expression. A unit of cost is about 50 ns.
const (
	maxSource = intent.MaxExpression
	maxCost   = 10000 // limit of one evaluation of a placement expression, in CEL cost units
	maxDepth  = 50    // maximum nesting depth of an expression
	maxNodes  = 1000
	maxLabel  = 256 // bytes of a label's value

	// maxProgram limits the instructions of a compiled regular expression. A limit on its source would not do:
	// (a?){1000} is short.
	maxProgram = 200
)

// Error describes an invalid expression. Line and Column, both from 1, count within Source; they are 0 if the error has
// no position.
type Error struct {
	Source string
	Line   int
	Column int
	Why    string
}

func (e *Error) Error() string {
	if e.Line == 0 {
		return e.Why
	}
	return fmt.Sprintf("%s (at %d:%d of the expression)", e.Why, e.Line, e.Column)
}

// Check validates the Source of an intent.Expression. It compiles a placement expression, and checks only the syntax of
// a reflex's condition. A failure is an *Error.
func Check(src string, placement bool) error {
	if placement {
		_, err := CompilePlacement(src)
		return err
	}
	return CheckSyntax(src)
}

// CheckSyntax parses a condition of a reflex, whose variables are not known
// here. A failure is an *Error.
func CheckSyntax(src string) error {
	env, err := cel.NewCustomEnv(limitOptions()...)
	if err != nil {
		return fmt.Errorf("make environment: %w", err)
	}
	_, err = parseCondition(env, src)
	return err
}

// ReadsVariable reports whether a condition of a reflex reads the named variable. A condition that does not parse reads none.
func ReadsVariable(src, name string) (reads bool) {
	// Parsing is slow, and a voter asks about each rule for each host. Only space may stand between the parts of a name.
	if !strings.Contains(src, name[strings.LastIndexByte(name, '.')+1:]) {
		return false
	}

	env, err := cel.NewCustomEnv(limitOptions()...)
	if err != nil {
		return false
	}
	parsed, err := parseCondition(env, src)
	if err != nil {
		return false
	}
	ast.PreOrderVisit(parsed.NativeRep().Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		qualified, _ := containers.ToQualifiedName(e)
		reads = reads || qualified == name
	}))
	return reads
}

// limitOptions returns the cel options that keep parsing cheap for any input. Without macros there are no loops, so the
// cost of an expression is linear in its length.
func limitOptions() []cel.EnvOption {
	return []cel.EnvOption{
		cel.ClearMacros(),
		cel.ParserRecursionLimit(maxDepth),
		cel.ParserErrorRecoveryLimit(1),
		cel.ParserExpressionSizeLimit(maxSource),
		cel.ExpressionNodeLimit(maxNodes),
		cel.ExpressionNestingDepthLimit(maxDepth),
		cel.RegexProgramSizeLimit(maxProgram),
	}
}

func parse(env *cel.Env, src string) (*cel.Ast, error) {
	switch {
	case strings.TrimSpace(src) == "":
		return nil, &Error{Source: src, Why: "an expression is required"}
	case !utf8.ValidString(src):
		return nil, &Error{Source: src, Why: "is not UTF-8"}
	case len(src) > maxSource:
		return nil, &Error{Source: src, Why: fmt.Sprintf("%d bytes; an expression has at most %d", len(src), maxSource)}
	}
	parsed, issues := env.Parse(src)
	if m := percentLiteral().FindStringSubmatch(src); m != nil && issues.Err() != nil {
		share, _ := strconv.ParseFloat(m[1], 64) // the pattern has matched a number
		return nil, &Error{Source: src, Why: fmt.Sprintf("ratios go from 0 to 1: write %g for %s%%", share/100, m[1])}
	}
	return parsed, asError(src, issues)
}

// asError turns the first of cel's issues into an *Error of one line.
func asError(src string, issues *cel.Issues) error {
	if issues == nil || issues.Err() == nil {
		return nil
	}
	e := &Error{Source: src, Why: issues.Err().Error()}
	if all := issues.Errors(); len(all) > 0 {
		e.Why = rewordMessage(all[0].Message)
		if loc := all[0].Location; loc.Line() > 0 {
			e.Line, e.Column = loc.Line(), loc.Column()+1
		}
	}
	e.Why, _, _ = strings.Cut(e.Why, "\n")
	e.Why = clip.To(e.Why, 200)
	return e
}

var (
	percentLiteral     = lazyregexp.New(`(\d+(?:\.\d+)?) ?% *(?:$|[&|)])`)
	expectingMessage   = lazyregexp.New(` expecting \{.*`)
	overloadMessage    = lazyregexp.New(`^found no matching overload for '([^']*)' applied to '(.*)'$`)
	programSizeMessage = lazyregexp.New(`^regex program size (\d+) exceeds limit of (\d+)$`)
)

// rewordMessage rewords a message of cel for users who do not know its grammar.
func rewordMessage(message string) string {
	message = strings.TrimPrefix(message, "Syntax error: ")
	message = expectingMessage().ReplaceAllString(message, "")
	message = strings.ReplaceAll(message, "'<EOF>'", "the end")

	if strings.HasPrefix(message, "token recognition error at: '= ") {
		return "unexpected =; compare with =="
	}
	if m := programSizeMessage().FindStringSubmatch(message); m != nil {
		return fmt.Sprintf("the regular expression takes %s steps; at most %s are allowed: repeat less in it, or use startsWith", m[1], m[2])
	}

	if m := overloadMessage().FindStringSubmatch(message); m != nil {
		op := strings.Trim(m[1], "_@!") // CEL names its operators like _==_
		if op == "" {
			op = "!"
		}
		if m[1] == "_!=_" {
			op = "!="
		}
		hint := ""
		if strings.Contains(m[2], "string") && strings.ContainsAny(op, "=<>") {
			hint = "; a string is compared with one, in quotes"
		}
		return fmt.Sprintf("%s cannot be applied to %s%s", op, m[2], hint)
	}
	return message
}
