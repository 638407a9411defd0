package hcl

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/spec/expr"
)

// Bounds on the input.
const (
	maxFile  = intent.MaxIntents // bytes of a file
	maxFiles = 1000              // HCL files of one input
	maxDepth = 16                // nesting of brackets and blocks; valid declarations need 5

	maxOperators = 5000 // operators in a file; the parser recurses for each
)

// Parse reads one file of declarations. filename is used in messages only. The intents
// are valid, and have no defaults filled. The error is an *Error, and lists each
// problem with its position.
func Parse(filename string, src []byte) (intent.Intents, error) {
	return Options{}.Parse(filename, src)
}

// Judge is a callback that type-checks the conditions of a reflex rule. The caller supplies it, because this package does
// not know which variables exist. It gets only rules that have passed Validate. The app name is "" for a top-level rule. The
// error is an *intent.ValidationError, with paths relative to the rule.
type Judge func(r intent.Reflex, app string) error

// Options are the settings for reading declarations.
type Options struct {
	Judge Judge // validates reflexes; if nil, their conditions are not compiled
	// Vars holds the values of variables, as --var gives them. The value of a variable whose default
	// is a list or a map is HCL. Any other value is plain text.
	Vars map[string]string
}

// Parse is like the package-level Parse, with these options.
func (o Options) Parse(filename string, src []byte) (intent.Intents, error) {
	f := &sourceFile{src: src, validateReflex: o.Judge}
	return o.decode([]parsedFile{{sourceFile: f, body: parseSyntax(f, filename)}})
}

// ParsePath reads a file, or all *.hcl of a directory as one declaration. A
// problem in the files is an *Error.
func ParsePath(path string) (intent.Intents, error) { return Options{}.ParsePath(path) }

// ParsePath is like the package-level ParsePath, with these options.
func (o Options) ParsePath(path string) (intent.Intents, error) { return o.ParsePaths(path) }

// ParsePaths reads files and directories as one declaration, so that all files share their variables and locals. The
// local paths in the result, such as run.artifact, are relative to the directory of the first file.
func (o Options) ParsePaths(first string, more ...string) (intent.Intents, error) {
	paths := append([]string{first}, more...)
	names, err := distinctFilesAt(paths)
	if err != nil {
		return intent.Intents{}, err
	}

	var files []parsedFile
	for _, name := range names {
		src, err := readFile(name)
		if err != nil {
			return intent.Intents{}, err
		}
		dir, err := relativeDir(names[0], name)
		if err != nil {
			return intent.Intents{}, fmt.Errorf("read intents %s: %w", name, err)
		}
		f := &sourceFile{src: src, validateReflex: o.Judge}
		files = append(files, parsedFile{sourceFile: f, body: parseSyntax(f, name), dir: dir})
	}

	all, err := o.decode(files)
	if err != nil {
		return all, err
	}

	// Each declaration is valid by now; only the overall limits remain.
	if err := all.Validate(); err != nil {
		return intent.Intents{}, fmt.Errorf("read %s: %w", strings.Join(paths, ", "), err)
	}
	return all, nil
}

// parsedFile is a file of declarations. Its body is nil after a syntax error.
type parsedFile struct {
	*sourceFile
	body *hclsyntax.Body
	dir  string // the file's directory, relative to that of the first file; "" if they are the same
}

// decode reads the variables and locals of all files, fills them in, and decodes the declarations.
func (o Options) decode(files []parsedFile) (all intent.Intents, _ error) {
	parsed := slices.DeleteFunc(slices.Clone(files), func(f parsedFile) bool { return f.body == nil })
	r := newScope(o.Vars)
	for _, f := range parsed {
		content, _, _ := f.body.PartialContent(&hcl.BodySchema{Blocks: []hcl.BlockHeaderSchema{{Type: "variable", LabelNames: []string{"name"}}}})
		for _, b := range (&block{sourceFile: f.sourceFile, fieldRanges: map[string]hcl.Range{}, children: content.Blocks}).topBlocks("variable") {
			r.vars.declare(b)
		}
		r.declareLocals(f)
	}

	if err := r.vars.rejectUndeclaredValues(); err != nil && len(parsed) == len(files) {
		return all, err
	}

	r.evaluateLocals()

	// All blocks get their names before any value is filled in, because a placeholder may refer to a block of another file.
	for _, f := range parsed {
		filler{f.sourceFile, r}.renameBlocks(f.body)
	}
	for _, f := range parsed {
		filler{f.sourceFile, r}.fillBody(f.body)
	}

	var problems []Problem
	seen := map[string]map[string]hcl.Range{}
	for _, f := range files {
		if f.body != nil && r.failures == 0 { // a missing value would cause misleading problems
			earlier := len(all.Apps)
			decodeFile(f, &all, seen, r.renamed["app"])
			prependDir(all.Apps[earlier:], f.dir)
		}
		_ = f.sortedError() // only sorts the problems
		problems = append(problems, f.problems...)
	}
	if len(problems) > 0 {
		return intent.Intents{}, &Error{Problems: problems}
	}
	return all, nil
}

// claimName records where a name is first declared. It reports an error if the name is a duplicate.
func claimName(f *sourceFile, declaredAt map[string]hcl.Range, kind, name string, pos hcl.Range) {
	if first, ok := declaredAt[name]; ok && name != "" {
		f.addf(pos, "%s %q is declared twice, first at %s:%d", kind, name, first.Filename, first.Start.Line)
		return
	}
	declaredAt[name] = pos
}

// parseSyntax returns the syntax tree of a file, or nil.
func parseSyntax(f *sourceFile, filename string) *hclsyntax.Body {
	start := hcl.Range{Filename: filename, Start: hcl.InitialPos, End: hcl.InitialPos}
	if len(f.src) > maxFile {
		f.src, f.problems = nil, nil
		f.addf(start, "the file has more than %d bytes; split it", maxFile)
		return nil
	}

	f.src = trimSpaceAfterHeredocTag(textfile.Decode(f.src))
	if !checkTokens(f, filename) {
		return nil
	}

	file, diags := hclsyntax.ParseConfig(f.src, filename, hcl.InitialPos)
	if diags.HasErrors() {
		for _, d := range diags {
			if d.Subject != nil && strings.HasPrefix(d.Detail, "Template sequences are not allowed") && bytes.HasPrefix(f.src[d.Subject.Start.Byte:], []byte("${var.")) {
				d.Detail = `a label holds no variable; write name = "web-${var.env}" in the block`
			}
		}
		f.addDiagnostics(diags)
		return nil
	}
	return file.Body.(*hclsyntax.Body)
}

// trimSpaceAfterHeredocTag removes trailing spaces after <<NAME, which would keep the lexer from recognizing a heredoc.
func trimSpaceAfterHeredocTag(src []byte) []byte {
	trimmed := textfile.TrimHeredocs(src)
	if len(trimmed) == len(src) {
		return src
	}
	tokens, _ := hclsyntax.LexConfig(src, "", hcl.InitialPos) // the parser reports lexer errors later
	if slices.ContainsFunc(tokens, func(t hclsyntax.Token) bool { return t.Type == hclsyntax.TokenLessThan }) {
		return trimmed
	}
	return src
}

// decodeFile decodes the declarations of one file, and adds them to *all. The file's variables must already be filled in.
// seen has the positions of earlier declarations, by kind and name. renamed maps the labels of apps to their names.
func decodeFile(file parsedFile, all *intent.Intents, seen map[string]map[string]hcl.Range, renamed map[string]string) {
	f, start := file.sourceFile, hcl.Range{Filename: file.body.SrcRange.Filename, Start: hcl.InitialPos, End: hcl.InitialPos}
	root, intents := &block{sourceFile: f, fieldRanges: map[string]hcl.Range{}, header: start}, reflect.ValueOf(all).Elem()

	_, kinds := splitFields(intents.Type(), "")
	var named, single []string
	for _, kind := range kinds {
		if isLabelled(intents.Field(kind.Index)) {
			named = append(named, kind.Key)
		} else {
			single = append(single, kind.Key)
		}
	}
	named = append(named, "variable")
	root.readBody(file.body, nil, slices.Concat(named, single, []string{"locals"}), named...)

	for _, kind := range kinds {
		if seen[kind.Key] == nil {
			seen[kind.Key] = map[string]hcl.Range{}
		}
		for _, b := range root.topBlocks(kind.Key) {
			v, name := reflect.New(kind.Block).Elem(), b.name
			if b.decode(b.body, v); !labelOf(v).IsValid() {
				name = intent.IngressName
			}
			claimName(f, seen[kind.Key], kind.Key, name, b.label)
			checkDeclaration(b.block, v.Addr().Interface().(declaration), renamed)
			storeBlock(intents.Field(kind.Index), name, v)
		}
	}
}

// declaration is a pointer to the struct of a top-level block.
type declaration interface{ Validate() error }

func checkDeclaration(b *block, d declaration, renamed map[string]string) {
	switch d := d.(type) {
	case *intent.App:
		replaceAppLabels(d, renamed)
		reportValidation(b, d.Validate(), d.Expressions())
		for i, r := range d.Reflexes {
			checkReflex(b, fmt.Sprintf("reflexes[%d].", i), r, d.Name)
		}
	case *intent.Reflex:
		reportValidation(b, d.Validate(), d.Expressions())
		checkReflex(b, "", *d, "")
	default:
		reportValidation(b, d.Validate(), nil)
	}
}

// reportValidation records the validation problems in err at their positions in b, and compiles the declaration's
// expressions. It does nothing after a decoding error, which would cause misleading follow-up problems.
func reportValidation(b *block, err error, expressions []intent.Expression) {
	if b.hasFailed() {
		return
	}

	bad := make(map[string]bool)
	var invalid *intent.ValidationError
	if errors.As(err, &invalid) {
		for _, p := range invalid.Problems {
			bad[p.Path] = true
			b.addf(b.rangeOf(p.Path), "%s%s", fieldPrefix(p.Path), p.Why)
		}
	}

	for _, e := range expressions {
		if bad[e.Path] {
			continue
		}
		if err := expr.Check(e.Source, e.Placement); err != nil {
			b.addf(narrowRangeToError(b, b.rangeOf(e.Path), err), "%s%s", fieldPrefix(e.Path), expressionErrorText(err))
		}
	}
}

// checkReflex type-checks an automation rule with the caller's validator (Options.Judge), and records the errors. prefix is
// the rule's field path within the block. A block that already has errors is skipped.
func checkReflex(b *block, prefix string, r intent.Reflex, app string) {
	if b.validateReflex == nil || b.hasFailed() {
		return
	}
	var invalid *intent.ValidationError
	if err := b.validateReflex(r, app); errors.As(err, &invalid) {
		for _, p := range invalid.Problems {
			b.addf(b.rangeOf(prefix+p.Path), "%s%s", fieldPrefix(prefix+p.Path), p.Why)
		}
	}
}

// fieldPrefix returns "PATH: " to begin a message about a field, or "" for an empty path.
func fieldPrefix(path string) string {
	if path == "" {
		return ""
	}
	return path + ": "
}

func expressionErrorText(err error) string {
	var e *expr.Error
	if errors.As(err, &e) {
		return e.Why
	}
	return err.Error()
}

// narrowRangeToError narrows the range of a quoted expression to the character that err points at. That works only if the
// file has the expression verbatim, on one line and without escapes; otherwise the range is returned unchanged.
func narrowRangeToError(b *block, at hcl.Range, err error) hcl.Range {
	var e *expr.Error
	if !errors.As(err, &e) || e.Line != 1 || at.End.Byte > len(b.src) || at.Start.Byte >= at.End.Byte {
		return at
	}
	runes := []rune(e.Source)
	if string(b.src[at.Start.Byte:at.End.Byte]) != `"`+e.Source+`"` || e.Column-1 > len(runes) {
		return at
	}
	at.Start.Byte += 1 + len(string(runes[:e.Column-1]))
	at.Start.Column += e.Column
	at.End.Byte = min(at.Start.Byte+1, at.End.Byte)
	return at
}

// checkTokens refuses deep nesting and long chains of operators before parsing, because both are costly for a recursive
// parser. It reports whether the file passed.
func checkTokens(f *sourceFile, filename string) bool {
	// The parser reports the lexer's errors again, with better messages.
	tokens, _ := hclsyntax.LexConfig(f.src, filename, hcl.InitialPos)
	depth, operatorCount := 0, 0
	var quote hcl.Range
	for i, t := range tokens {
		switch t.Type {
		case hclsyntax.TokenOQuote:
			quote = t.Range
		case hclsyntax.TokenInvalid, hclsyntax.TokenBadUTF8:
			if why := textfile.DescribeUnexpectedChar(f.src[t.Range.Start.Byte:]); why != "" {
				f.addf(t.Range, "%s", why)
				return false
			}
		case hclsyntax.TokenQuotedNewline:
			// Report an unterminated string at its opening quote. The HCL parser would point to some later line instead.
			f.addf(quote, "the string that begins here does not end on this line")
			return false
		case hclsyntax.TokenLessThan:
			if bytes.HasPrefix(f.src[t.Range.Start.Byte:], []byte("<<")) {
				f.addf(t.Range, "a heredoc begins with <<NAME at the very end of a line; remove quotes around the name, and what follows it")
				return false
			}
		case hclsyntax.TokenTemplateControl:
			f.addf(t.Range, "unexpected %%{: a file has no templates; write %%%%{ for a literal %%{")
			return false
		case hclsyntax.TokenFatArrow, hclsyntax.TokenEllipsis, hclsyntax.TokenDoubleColon:
			f.addf(t.Range, "unexpected %q: %s", t.Bytes, noLoops)
			return false
		case hclsyntax.TokenOBrace, hclsyntax.TokenOBrack, hclsyntax.TokenOParen, hclsyntax.TokenTemplateInterp:
			if depth++; depth > maxDepth {
				f.addf(t.Range, "nested more than %d levels deep", maxDepth)
				return false
			}
			if t.Type == hclsyntax.TokenTemplateInterp && !f.checkInterpolation(tokens[i:]) {
				return false
			}
		case hclsyntax.TokenCBrace, hclsyntax.TokenCBrack, hclsyntax.TokenCParen, hclsyntax.TokenTemplateSeqEnd:
			depth--
		}
		if slices.Contains(operators, t.Type) {
			if operatorCount++; operatorCount > maxOperators {
				f.addf(t.Range, "the file has more than %d operators; split it, or use the Go form", maxOperators)
				return false
			}
		}
	}
	return true
}

var operators = []hclsyntax.TokenType{
	hclsyntax.TokenPlus, hclsyntax.TokenMinus, hclsyntax.TokenStar, hclsyntax.TokenSlash, hclsyntax.TokenPercent,
	hclsyntax.TokenEqualOp, hclsyntax.TokenNotEqual, hclsyntax.TokenLessThan, hclsyntax.TokenLessThanEq,
	hclsyntax.TokenGreaterThan, hclsyntax.TokenGreaterThanEq, hclsyntax.TokenAnd, hclsyntax.TokenOr, hclsyntax.TokenBang,
	hclsyntax.TokenQuestion,
}
