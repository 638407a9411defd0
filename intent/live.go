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
)

// Live is the whole of a main function in a live program: a declaration that follows the mesh.
//
//	func main() {
//		intent.Live(func(m *intent.Mesh, now intent.View) {
//			waiting := now.App("queue").Metric("jobs_waiting").Sum()
//			m.App(intent.App{Name: "worker", Count: new(min(max(int(waiting/100), 2), 20)), Run: worker})
//		})
//	}
//
// `ganglion apply --live` stores the program in the mesh. The leader runs it whenever a value that
// it has read changes, and applies what it declares. The result must depend on now alone.
//
// Live reads a ViewData on the standard input and prints an Output. If the declarations are
// invalid, it prints the problems on the standard error instead and exits with status 2.
func Live(declare func(m *Mesh, now View)) {
	if err := runLive(declare, os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
}

func runLive(declare func(m *Mesh, now View), stdin io.Reader, stdout io.Writer) error {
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

// ErrMissing is the error of Eval for a function that has read a missing value.
var ErrMissing = errors.New("the view lacks a value")

// Eval runs the function of Live once, for a test. It returns an error if the declarations are
// invalid, or ErrMissing together with the output that the leader would get.
func Eval(declare func(m *Mesh, now View), view ViewData) (Output, error) {
	e := &evaluation{view: view, seen: map[Read]bool{}, out: Output{Reads: []Read{}}}
	e.mesh.live = e
	e.run(declare)
	out := e.out
	if len(out.Missing) == 0 {
		out.Intents = e.mesh.in
	}
	sure := Mesh{in: out.Intents, apps: e.mesh.apps, reflexes: e.mesh.reflexes}
	if problems := sure.problems(); len(problems) > 0 {
		return out, errors.New(strings.Join(problems, "\n"))
	}
	if err := out.validate(); err != nil || len(out.Missing) == 0 {
		return out, err
	}
	return out, fmt.Errorf("%w: %s", ErrMissing, out.Missing[0])
}

// Pin names the image or package of an app that a live program declares only later. `apply --live`
// pushes it together with those of the apps that the program declares at once.
func (m *Mesh) Pin(run Run) {
	if m.live != nil {
		m.live.pin(run)
	}
}

// PinSource is Pin for the Source of a File or a Volume.
func (m *Mesh) PinSource(source string) {
	if m.live != nil {
		m.live.pinSource(source)
	}
}

// Limits replaces the default limits of a live program. `apply --live` stores them, so a later
// run of the program cannot raise them.
func (m *Mesh) Limits(limits LiveLimits) {
	if m.live != nil {
		m.live.out.Limits = limits
	}
}

// evaluation is one run of a live function.
type evaluation struct {
	view ViewData
	mesh Mesh
	out  Output // its Intents are set at the first missing value
	seen map[Read]bool

	reasons  []string                       // of the values computed for the next app
	declared bool                           // an app was declared since the last of them
	senses   map[string]map[string][]Sample // by name and host; built at the first need
}

// run calls the function. A panic after a missing value is that value's fault, as in a division by it.
func (e *evaluation) run(declare func(m *Mesh, now View)) {
	defer func() {
		if len(e.out.Missing) > 0 {
			_ = recover()
		}
	}()
	declare(&e.mesh, View{e})
}

func (e *evaluation) read(r Read, known bool) {
	if !e.seen[r] {
		e.seen[r], e.out.Reads = true, append(e.out.Reads, r)
	}
	if !known {
		e.miss(r)
	}
}

func (e *evaluation) miss(r Read) {
	if len(e.out.Missing) == 0 {
		e.out.Intents = e.mesh.in
	}
	if len(e.out.Missing) < MaxReasons && !slices.Contains(e.out.Missing, r) {
		e.out.Missing = append(e.out.Missing, r)
	}
}

// computed notes a value as a reason for the apps that follow, up to the next such value.
func (e *evaluation) computed(name string, value float64) {
	if e.declared {
		e.reasons, e.declared = nil, false
	}
	reason := fmt.Sprintf("%s was %.4g", name, value)
	if math.Abs(value) >= 1000 {
		reason = fmt.Sprintf("%s was %.0f", name, value)
	}
	if len(e.reasons) < MaxReasons && !slices.Contains(e.reasons, reason) {
		e.reasons = append(e.reasons, reason)
	}
}

func (e *evaluation) declare(a App) {
	e.declared = true
	switch {
	case len(e.out.Missing) > 0: // it is left out, and apply must still push what it runs
		e.pin(a.Run)
		for _, source := range a.Sources() {
			e.pinSource(source)
		}
	case len(e.reasons) > 0:
		if e.out.Because == nil {
			e.out.Because = map[string]string{}
		}
		e.out.Because[a.Name] = strings.Join(e.reasons, ", ")
	}
}

func (e *evaluation) pin(run Run) {
	if run.Source() != "" && !slices.ContainsFunc(e.out.Pins, func(p Run) bool { return p.Source() == run.Source() }) {
		e.out.Pins = append(e.out.Pins, run)
	}
}

func (e *evaluation) pinSource(source string) {
	if LocalSource(source) && !slices.Contains(e.out.Sources, source) {
		e.out.Sources = append(e.out.Sources, source)
	}
}

func (e *evaluation) senseOn(name, host string) []Sample {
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
