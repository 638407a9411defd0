package intent

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Live implements the main function of a live program: a program whose declarations depend on the current state of the mesh.
//
//	func main() {
//		intent.Live(func(m *intent.Mesh, now intent.View) {
//			waiting := now.App("queue").Metric("jobs_waiting").Sum()
//			m.App(intent.App{Name: "worker", Count: new(min(max(int(waiting/100), 2), 20)), Run: worker})
//		})
//	}
//
// `ganglion apply --live` stores the program in the mesh. The leader runs the program whenever a value that the program has
// read changes, and applies its declarations. They must depend only on the View argument.
//
// Live reads a ViewData on the standard input and prints an Output. If the declarations are
// invalid, it prints the problems on the standard error instead and exits with status 2.
func Live(declare func(m *Mesh, now View)) {
	if err := runLiveProgram(declare, os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
}

func runLiveProgram(declare func(m *Mesh, meshState View), stdin io.Reader, stdout io.Writer) error {
	data, err := io.ReadAll(stdin)
	if err != nil {
		return fmt.Errorf("read view: %w", err)
	}
	if len(data) == 0 {
		return errors.New("this program calls intent.Live, and needs a view on its standard input; use ganglion apply --live or plan --live")
	}

	view, err := ParseView(data)
	if err != nil {
		return err
	}

	out, err := Eval(declare, view)
	if err != nil && !errors.Is(err, ErrMissing) {
		return err
	}
	return json.NewEncoder(stdout).Encode(out)
}

// ErrMissing is returned by Eval if the program under test reads a value that is absent from the given ViewData.
var ErrMissing = errors.New("the view lacks a value")

// Eval tests a callback written for [Live] by running it once against the given mesh state. It returns an error if the
// declarations are invalid. If the callback reads a value that is absent from the state, Eval returns the partial output and
// ErrMissing.
func Eval(declare func(m *Mesh, now View), view ViewData) (Output, error) {
	e := &programEvaluation{view: view, seenReads: map[Read]bool{}, out: Output{Reads: []Read{}}}
	e.mesh.live = e
	e.callDeclareFunc(declare)

	// If the callback read an unavailable value, later declarations may be wrong. In that case the output keeps only the
	// earlier ones.
	out := e.out
	if len(out.Missing) == 0 {
		out.Intents = e.mesh.intents
	}
	declared := Mesh{intents: out.Intents, appPositions: e.mesh.appPositions, reflexPositions: e.mesh.reflexPositions}
	if problems := declared.problems(); len(problems) > 0 {
		return out, errors.New(strings.Join(problems, "\n"))
	}

	if err := out.validate(); err != nil || len(out.Missing) == 0 {
		return out, err
	}
	return out, fmt.Errorf("%w: %s", ErrMissing, out.Missing[0])
}

// Pin makes `apply --live` upload an image or package that no app uses yet. Call it from a [Live] callback for anything that
// the callback may need when the leader reruns it. The images and packages that the first run declares are uploaded anyway.
func (m *Mesh) Pin(run Run) {
	if m.live != nil {
		m.live.markImageOrPackageForUpload(run)
	}
}

// PinSource makes `apply --live` upload a local file or directory that no app uses yet. A [Live] callback can then use the
// path as a File.Source or Volume.Source when the leader reruns it.
func (m *Mesh) PinSource(source string) {
	if m.live != nil {
		m.live.markLocalPathForUpload(source)
	}
}

// Limits sets how much a program written with [Live] may change without approval. The values are saved once, by `apply
// --live`, so the program cannot raise its own limits later.
func (m *Mesh) Limits(limits LiveLimits) {
	if m.live != nil {
		m.live.out.Limits = limits
	}
}

// programEvaluation tracks what the callback passed to [Live] reads and declares during one call.
type programEvaluation struct {
	view      ViewData
	mesh      Mesh
	out       Output // the output so far; omits declarations made after an unavailable value was read
	seenReads map[Read]bool

	reasons             []string                       // texts such as "jobs_waiting was 912", for the next app's Output.Because entry
	declaredSinceReason bool                           // whether an app was declared since the last call of addMetricToExplanation
	senses              map[string]map[string][]Sample // samples by sense and host; built on first use
}

// callDeclareFunc calls the program's function. It ignores a panic that follows a missing value, because the zero
// that replaced the value is the likely cause, as in a division by zero.
func (e *programEvaluation) callDeclareFunc(declare func(m *Mesh, meshState View)) {
	defer func() {
		if len(e.out.Missing) > 0 {
			_ = recover()
		}
	}()
	declare(&e.mesh, View{e})
}

func (e *programEvaluation) recordInputAccess(input Read, available bool) {
	if !e.seenReads[input] {
		e.seenReads[input], e.out.Reads = true, append(e.out.Reads, input)
	}
	if !available {
		e.recordUnavailableInput(input)
	}
}

func (e *programEvaluation) recordUnavailableInput(input Read) {
	if len(e.out.Missing) == 0 {
		e.out.Intents = e.mesh.intents
	}
	if len(e.out.Missing) < MaxReasons && !slices.Contains(e.out.Missing, input) {
		e.out.Missing = append(e.out.Missing, input)
	}
}

// addMetricToExplanation saves a text such as "jobs_waiting was 912", which shows the user why an app changed. The text goes into
// Output.Because for the apps that are declared next. The first call after an app is declared discards the earlier texts.
func (e *programEvaluation) addMetricToExplanation(name string, value float64) {
	if e.declaredSinceReason {
		e.reasons, e.declaredSinceReason = nil, false
	}

	reason := fmt.Sprintf("%s was %.4g", name, value)
	if math.Abs(value) >= 1000 {
		reason = fmt.Sprintf("%s was %.0f", name, value)
	}
	if len(e.reasons) < MaxReasons && !slices.Contains(e.reasons, reason) {
		e.reasons = append(e.reasons, reason)
	}
}

func (e *programEvaluation) recordDeclaredApp(a App) {
	e.declaredSinceReason = true
	switch {
	case len(e.out.Missing) > 0:
		// An input was unavailable, so Output.Intents omits this app. A later run may include it, so its image, package and files must still be uploaded.
		e.markImageOrPackageForUpload(a.Run)
		for _, source := range a.Sources() {
			e.markLocalPathForUpload(source)
		}
	case len(e.reasons) > 0:
		if e.out.Because == nil {
			e.out.Because = map[string]string{}
		}
		e.out.Because[a.Name] = strings.Join(e.reasons, ", ")
	}
}

func (e *programEvaluation) markImageOrPackageForUpload(run Run) {
	if run.Source() != "" && !slices.ContainsFunc(e.out.Pins, func(p Run) bool { return p.Source() == run.Source() }) {
		e.out.Pins = append(e.out.Pins, run)
	}
}

func (e *programEvaluation) markLocalPathForUpload(source string) {
	if syntax.LocalSource(source) && !slices.Contains(e.out.Sources, source) {
		e.out.Sources = append(e.out.Sources, source)
	}
}

func (e *programEvaluation) senseSamplesOfHost(name, host string) []Sample {
	if e.senses == nil {
		e.senses = map[string]map[string][]Sample{}
		for sense, samples := range e.view.Senses { // order does not matter
			e.senses[sense] = map[string][]Sample{}
			for i, s := range samples {
				e.senses[sense][s.Labels["host"]] = samples[i : i+1]
			}
		}
	}
	return e.senses[name][host]
}
