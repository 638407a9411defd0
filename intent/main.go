package intent

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Mesh collects declarations; see Main.
type Mesh struct {
	intents         Intents
	appPositions    []string // the source position of each app's declaration, as "file:line: "
	reflexPositions []string
	live            *programEvaluation // nil outside of Live

	vars          map[string]string // the values of --var, by name
	requestedVars []string          // the names that Var was called with
}

// App declares an app. Other apps refer to it through the result.
func (m *Mesh) App(a App) AppRef {
	m.intents.Apps = append(m.intents.Apps, a)
	m.appPositions = append(m.appPositions, callerPosition())
	if m.live != nil {
		m.live.recordDeclaredApp(a)
	}
	return AppRef(a.Name)
}

// Reflex declares a reflex that is bound to no app.
func (m *Mesh) Reflex(r Reflex) {
	m.intents.Reflexes = append(m.intents.Reflexes, r)
	m.reflexPositions = append(m.reflexPositions, callerPosition())
}

// Sense declares a source of variables for the conditions of rules.
func (m *Mesh) Sense(s Sense) { m.intents.Senses = append(m.intents.Senses, s) }

// BackupTarget declares a repository for backups. It is allowed in a callback of [Main], but not of [Live].
func (m *Mesh) BackupTarget(t BackupTarget) {
	m.intents.BackupTargets = append(m.intents.BackupTargets, t)
}

// Notify declares a webhook that is alerted to critical troubles. It is allowed in a callback of [Main], but not of [Live].
func (m *Mesh) Notify(n Notify) { m.intents.Notifies = append(m.intents.Notifies, n) }

// Host declares agent settings for one host, or for all hosts if the name is AllHosts. It is allowed in a callback of
// [Main], but not of [Live].
func (m *Mesh) Host(h Host) { m.intents.Hosts = append(m.intents.Hosts, h) }

// Ingress declares the settings of the ingress. It is allowed in a callback of [Main], but not of [Live].
func (m *Mesh) Ingress(in Ingress) { m.intents.Ingress = &in }

// Intents returns the declarations so far, as written.
func (m *Mesh) Intents() Intents { return m.intents }

func callerPosition() string {
	_, file, line, ok := runtime.Caller(2)
	if !ok {
		return ""
	}
	return filepath.Base(file) + ":" + strconv.Itoa(line) + ": "
}

// Main implements the main function of a program that declares apps in Go:
//
//	func main() {
//		intent.Main(func(m *intent.Mesh) {
//			m.App(intent.App{Name: "web", Run: intent.Run{Command: []string{"/usr/bin/web"}}})
//		})
//	}
//
// It prints the intents as JSON on the standard output, where `ganglion apply`
// reads them. If something is wrong with them it prints one line for each
// problem on the standard error instead and exits with status 2.
func Main(declare func(m *Mesh)) {
	if code := runMain(declare, os.Stdout, os.Stderr); code != 0 {
		os.Exit(code)
	}
}

func runMain(declare func(m *Mesh), stdout, stderr io.Writer) int {
	m := new(Mesh)
	if err := m.setVars(os.Getenv(syntax.VarsEnv)); err != nil {
		fmt.Fprintln(stderr, err)
		return 2
	}

	declare(m)
	if problems := append(m.unusedVarProblems(), m.problems()...); len(problems) > 0 {
		for _, line := range problems {
			fmt.Fprintln(stderr, line)
		}
		return 2
	}

	enc := json.NewEncoder(stdout)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(m.intents); err != nil {
		fmt.Fprintln(stderr, "print intents:", err)
		return 1
	}
	return 0
}

// problems returns one line of text for each problem, prefixed with the source position of its declaration.
func (m *Mesh) problems() []string {
	var lines []string
	for _, p := range m.intents.problems() {
		where := ""
		switch {
		case p.app >= 0:
			where = m.appPositions[p.app]
		case p.reflex >= 0:
			where = m.reflexPositions[p.reflex]
		}
		lines = append(lines, where+p.String())
	}
	return lines
}

// ParseJSON parses the JSON that Main prints. It rejects unknown fields, trailing data, invalid UTF-8 and input over
// MaxIntents bytes. It also rejects an explicit zero in a field where zero would silently mean "use the default". It neither
// normalizes nor validates the result.
func ParseJSON(data []byte) (Intents, error) {
	var in Intents
	if err := decodeStrictly(data, &in, &in); err != nil {
		return Intents{}, err
	}
	return in, nil
}

// decodeStrictly decodes JSON into the target, by the rules of ParseJSON. The last argument must point to the Intents inside
// the target.
func decodeStrictly[T Intents | Output](data []byte, target *T, intents *Intents) error {
	if len(data) > MaxIntents {
		return fmt.Errorf("read intents: %d bytes; at most %d are allowed", len(data), MaxIntents)
	}
	for i := 0; i < len(data); {
		r, size := utf8.DecodeRune(data[i:])
		if r == utf8.RuneError && size == 1 {
			return fmt.Errorf("read intents: the byte 0x%02X is not UTF-8%s; save the file as UTF-8", data[i], lineAndColumn(data[:i]))
		}
		i += size
	}

	// Accept input such as "env": {"PORT": 8080}, where a string is expected: quote the numbers and booleans, and decode
	// again.
	err := decodeJSON(data, target, intents)
	if isStringTypeError(err) {
		*target = *new(T)
		err = decodeJSON(withQuotedScalars(data, reflect.TypeFor[T]()), target, intents)
	}
	return err
}

func decodeJSON[T Intents | Output](data []byte, target *T, intents *Intents) error {
	data = withoutZeroFractions(data)
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(target); err != nil {
		if errors.Is(err, io.EOF) {
			err = errors.New("nothing was written")
		}
		return fmt.Errorf("read intents: %w%s", rewordJSONTypeError(err), jsonErrorPosition(data, err))
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("read intents: there is more after the JSON value")
	}
	return rejectZerosWithDefaults(data, *intents)
}

// withoutZeroFractions rewrites JSON numbers such as 2.0, which Python prints for computed values, as 2. Spaces replace
// the fraction, so that the positions in error messages stay correct.
func withoutZeroFractions(data []byte) []byte {
	if !bytes.Contains(data, []byte(".0")) || !json.Valid(data) {
		return data
	}
	out, dec := bytes.Clone(data), json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	for token, err := dec.Token(); err == nil; token, err = dec.Token() {
		number, _ := token.(json.Number)
		if _, fraction, ok := strings.Cut(string(number), "."); ok && strings.Trim(fraction, "0") == "" {
			copy(out[int(dec.InputOffset())-len(fraction)-1:], strings.Repeat(" ", len(fraction)+1))
		}
	}
	return out
}

// rewordJSONTypeError rewords the error for a value of the wrong type in the terms of JSON.
func rewordJSONTypeError(err error) error {
	var wrong *json.UnmarshalTypeError
	if !errors.As(err, &wrong) {
		return err
	}
	want := map[reflect.Kind]string{
		reflect.Int: "a whole number without quotes", reflect.Float64: "a number without quotes", reflect.Bool: "true or false",
		reflect.Slice: "a list", reflect.Map: "an object", reflect.Struct: "an object",
	}[wrong.Type.Kind()]
	return rewordedError{wrong, fmt.Sprintf("%s: unexpected %s; want %s", cmp.Or(wrong.Field, "the top level"), wrong.Value, cmp.Or(want, "a string"))}
}

type rewordedError struct {
	cause error
	text  string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.cause }

// jsonErrorPosition returns the line and column of a JSON error in data, as a suffix for the message.
func jsonErrorPosition(data []byte, err error) string {
	var offset int64
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	switch {
	case errors.As(err, &syntax):
		offset = syntax.Offset
	case errors.As(err, &kind):
		offset = kind.Offset
	default:
		return ""
	}
	return lineAndColumn(data[:min(max(offset-1, 0), int64(len(data)))])
}

// lineAndColumn returns the position at the end of the given text, formatted as " (line L, column C)".
func lineAndColumn(precedingText []byte) string {
	line := bytes.Count(precedingText, []byte("\n")) + 1
	column := len(precedingText) - bytes.LastIndexByte(precedingText, '\n')
	return fmt.Sprintf(" (line %d, column %d)", line, column)
}
