package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/live/decide"
	"github.com/ganglion-mesh/ganglion/internal/live/sandbox"
	"github.com/ganglion-mesh/ganglion/internal/load"
	"github.com/ganglion-mesh/ganglion/internal/packages/image"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// LiveDeclaration describes a live program, such as an autoscaler, and names the group of apps that it manages.
// It is the input of ganglion apply --live.
type LiveDeclaration struct {
	// Path locates the program. It is usually a directory with Go source that calls intent.Live. It may also be a static
	// executable, or a directory of per-architecture executables. Local packages and image archives are relative to it.
	Path string
	Set  string
	// Approve lets the program's initial changes go ahead even if they would need manual approval.
	Approve bool
	Pull    []string // as Declaration.Pull
}

// LiveProgram is a user's program that computes declarations from the state of the mesh. It is built for this machine, so
// that it can be dry-run (Plan) and applied.
type LiveProgram struct {
	client *Client
	decl   LiveDeclaration
	source *load.Program
	local  *sandbox.Program

	metrics  metricCache
	pins     []topology.Pin
	packages []*packageSet
	images   *imageSet
}

// Prepare compiles a live program so that it can be tried on this machine. It changes nothing in the mesh. The
// caller must close the result.
func (l Live) Prepare(ctx context.Context, d LiveDeclaration) (_ *LiveProgram, err error) {
	c := l.client
	p := &LiveProgram{client: c, decl: d, metrics: metricCache{live: l}, images: &imageSet{client: c, path: d.Path}}
	if p.source, err = load.OpenProgram(d.Path); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			p.Close()
		}
	}()

	for _, line := range p.source.ClockWarnings() {
		c.notifyf(NoticeWarning, "%s", line)
	}
	defer c.showProgress("")
	c.showProgress("building " + textfile.QuoteArgForMessage(d.Path))
	path, err := p.source.ExecutableForThisMachine(ctx)
	if err != nil {
		return nil, err
	}

	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if p.local, err = sandbox.Load(file); err != nil {
		return nil, p.invalidError(err)
	}
	return p, nil
}

// Close removes the temporary files.
func (p *LiveProgram) Close() {
	if p.local != nil {
		p.local.Close() //nolint:errcheck // a temporary file at most
	}
	for _, set := range p.packages {
		set.close()
	}
	p.images.close()
	p.source.Close()
}

func (p *LiveProgram) invalidError(err error) error {
	return api.Invalidf("run live program %s: %w", textfile.QuoteArgForMessage(p.decl.Path), err)
}

// localRunTimeout limits one local run of the live program. It is generous, because this machine may be busy compiling.
const localRunTimeout = 5 * time.Second

// Run executes the live program once on this machine. It takes a snapshot of the mesh, and returns the specs that the
// program computed.
func (p *LiveProgram) Run(ctx context.Context, view intent.ViewData) (out intent.Output, err error) {
	text, err := json.Marshal(view)
	if err == nil {
		text, err = p.local.Run(ctx, text, sandbox.Limits{Time: localRunTimeout, Output: intent.MaxIntents})
	}
	if err == nil {
		if out, err = intent.ParseOutput(text); err != nil {
			err = fmt.Errorf("its output is invalid: %w", terminalSafeError{err})
		}
	}
	if err != nil {
		return out, p.invalidError(err)
	}
	return out, nil
}

// maxProgramRuns bounds each loop that reruns the live program until its result is stable.
const maxProgramRuns = 20

// runWithMeasurements runs the live program with the metrics that it needs. Only a run reveals which metrics those are.
// So it fetches them, adds them to the input and runs again, until no new ones are requested.
func (p *LiveProgram) runWithMeasurements(ctx context.Context, view *intent.ViewData) (out intent.Output, err error) {
	for round, more := 0, true; more && err == nil && round < maxProgramRuns; round++ {
		p.metrics.samples.AddTo(view)
		decide.AverageCPUOverReadyCopies(*view)
		if out, err = p.Run(ctx, *view); err == nil {
			more, err = p.metrics.fetchUncached(ctx, out.Reads)
		}
	}
	return out, err
}

// View returns the input that this program would get now: the state of the mesh, and the metrics that the program asks
// for.
func (p *LiveProgram) View(ctx context.Context) (intent.ViewData, error) {
	step, err := p.client.Live().requestDryRunStep(ctx, api.LivePlanRequest{})
	if err == nil {
		_, err = p.runWithMeasurements(ctx, &step.View)
	}
	return step.View, err
}

// LivePreview shows what a live program would change. It comes from a dry run, which reruns the program on its
// own simulated results until they are stable.
type LivePreview struct {
	Preview                   // the net changes that the program would make to the mesh
	Runs    int               `json:"runs"`
	Rests   bool              `json:"rests"`             // true if the program converged: its last two runs gave the same specs
	Holds   []topology.Hold   `json:"holds,omitempty"`   // reasons why some of the changes would be delayed or blocked
	Because map[string]string `json:"because,omitempty"` // explanations that the live program gave for its decisions
	Flips   []intent.Change   `json:"flips,omitempty"`   // what still changed in the final run, if the program never settled

	output        intent.Output // specs from the program's final run, with images and packages pinned
	architectures []string
}

// Plan dry-runs the live program, optionally simulating the loss or drain of hosts. It reruns the program on the
// simulated result of the previous run, until the specs stop changing. The clock and the metrics stay fixed meanwhile. The
// real mesh is not changed.
func (p *LiveProgram) Plan(ctx context.Context, what WhatIf) (plan LivePreview, err error) {
	return p.PlanAt(ctx, what, time.Time{})
}

// PlanAt is like Plan, but makes the program believe that it runs at the given time. The zero time means now.
func (p *LiveProgram) PlanAt(ctx context.Context, what WhatIf, at time.Time) (plan LivePreview, err error) {
	if _, err := p.client.Live().List(ctx); err != nil {
		return plan, err
	}

	req := api.LivePlanRequest{Set: p.decl.Set, Lose: what.Lose, Drain: what.Drain, Partial: true}
	step, err := p.client.Live().requestDryRunStep(ctx, req)
	first := step.View
	if !at.IsZero() {
		first.Time = at.UTC().Truncate(time.Second)
	}

	for seen := []string{}; err == nil; plan.Runs++ {
		step.View.Time = first.Time
		for name, h := range step.View.Hosts {
			h.Vitals = first.Hosts[name].Vitals
			step.View.Hosts[name] = h
		}

		before := plan.output.Intents
		if plan.output, err = p.runAndPinDigests(ctx, &step.View); err != nil {
			break
		}
		// A metric was missing, so this run may have produced only some of the specs. Carry over the rest from earlier runs,
		// because the leader keeps no state between simulation steps.
		if len(plan.output.Missing) > 0 {
			plan.output.Intents = overlayIntents(before, plan.output.Intents)
		}

		// Stop once the live program returns specs that it has returned before. It has then either converged or entered
		// a cycle.
		sum := decide.HashDeclarations(plan.output.Intents)
		if plan.Rests = len(seen) > 0 && seen[len(seen)-1] == sum; slices.Contains(seen, sum) || len(seen) == maxProgramRuns {
			plan.Flips = intent.Diff(before, plan.output.Intents)
			break
		}
		seen = append(seen, sum)
		req.Intents, req.Partial, req.Limits = &plan.output.Intents, req.Partial && len(plan.output.Missing) > 0, plan.output.Limits
		step, err = p.client.Live().requestDryRunStep(ctx, req)
	}

	plan.Preview, plan.Holds, plan.architectures = withNonNilLists(step.Preview), step.Holds, step.Architectures
	plan.Runs, plan.Because = plan.Runs+1, plan.output.Because
	for _, r := range plan.output.Missing {
		kind, why := topology.HoldStarting, p.metrics.missingReason[r]
		if absent := (decide.ProgramRun{View: step.View, Output: plan.output}).UnknownAppMessage(r); absent != "" {
			kind, why = topology.HoldMissing, absent
		} else if _, exists := first.Apps[r.App]; r.App != "" && !exists {
			why = "the app does not run yet"
		}
		plan.Holds = append(plan.Holds, topology.Hold{Kind: kind, Why: decide.DescribeMissingInput(r, why)})
	}
	return plan, err
}

// overlayIntents merges two collections of specs. Where both declare the same object, the second wins.
func overlayIntents(base, overrides intent.Intents) intent.Intents {
	keys := state.KeysOf(overrides)
	apps := slices.DeleteFunc(slices.Clone(base.Apps), func(a intent.App) bool { return slices.Contains(keys, a.Name) })
	reflexes := slices.DeleteFunc(slices.Clone(base.Reflexes), func(r intent.Reflex) bool { return slices.Contains(keys, state.ReflexKey(r.Name)) })
	senses := slices.DeleteFunc(slices.Clone(base.Senses), func(s intent.Sense) bool { return slices.Contains(keys, state.SenseKey(s.Name)) })
	return intent.Intents{Apps: append(apps, overrides.Apps...), Reflexes: append(reflexes, overrides.Reflexes...), Senses: append(senses, overrides.Senses...)}
}

// runAndPinDigests runs the live program, and pins the packages and images in the resulting specs to digests.
func (p *LiveProgram) runAndPinDigests(ctx context.Context, view *intent.ViewData) (intent.Output, error) {
	out, err := p.runWithMeasurements(ctx, view)
	if err != nil {
		return out, err
	}

	apps, err := p.appsToPin(ctx, out)
	if err != nil {
		return out, err
	}
	for _, app := range apps {
		if err := p.pinPackageOrImageDigest(ctx, app); err != nil {
			return out, err
		}
	}

	sources := slices.Clone(out.Sources)
	for _, app := range out.Apps {
		sources = append(sources, app.Sources()...)
	}
	for _, source := range sources {
		if err := p.packAndPinLocalSource(ctx, source); err != nil {
			return out, err
		}
	}

	out.Intents, err = decide.ResolvePinnedDigests(out.Intents, p.pins, func(digest string) (image.Image, error) { return p.imageByDigest(digest).image, nil })
	return out, api.Invalid(err)
}

// appsToPin returns an app for each image or package of an output that has no pin yet. Their pull policies are decided as
// those of a Declaration.
func (p *LiveProgram) appsToPin(ctx context.Context, out intent.Output) ([]intent.App, error) {
	apps := slices.Clone(out.Apps)
	for _, run := range out.Pins {
		apps = append(apps, intent.App{Name: "pinned", Run: run})
	}
	if err := applyPullPolicy(apps, p.decl.Pull); err != nil {
		return nil, err
	}

	apps = slices.DeleteFunc(apps, func(app intent.App) bool { return app.Run.Build != nil || p.hasPin(app.Run.Source()) }) // a later check refuses a build
	if !hasImages(intent.Intents{Apps: apps}) {
		return apps, nil
	}
	if err := p.images.loadMeshImages(ctx); err != nil {
		return nil, err
	}
	return apps, p.images.confirmMovedTags(ctx, apps)
}

func (p *LiveProgram) hasPin(source string) bool {
	return slices.ContainsFunc(p.pins, func(pin topology.Pin) bool { return pin.Source == source })
}

func (p *LiveProgram) imageByDigest(digest string) *resolvedImage {
	return p.images.images[slices.IndexFunc(p.images.images, func(im *resolvedImage) bool { return im.digest == digest })]
}

// pinPackageOrImageDigest packs the package of an app or resolves its image, and records the digest in p.pins, unless it is there already.
func (p *LiveProgram) pinPackageOrImageDigest(ctx context.Context, app intent.App) error {
	pin := topology.Pin{Source: app.Run.Source()}
	switch {
	case pin.Source == "" || p.hasPin(pin.Source):
		return nil
	case len(p.pins) == intent.MaxPins:
		return p.invalidError(fmt.Errorf("it names more than %d images and packages; split it into several sets", intent.MaxPins))
	case app.Run.Image == "":
		app.Files, app.Volumes = nil, nil // the sources of files and volumes are packed separately, by packAndPinLocalSource
		in := intent.Intents{Apps: []intent.App{app}}
		set, err := p.client.packLocalPackages(ctx, &in, p.decl.Path)
		if err != nil {
			return err
		}
		if p.packages = append(p.packages, set); strings.HasPrefix(app.Run.Artifact, "https://") {
			pin.Digest = app.Run.Digest
		} else {
			pin.Digest = in.Apps[0].Run.Artifact
		}
	default:
		im, err := p.images.findImage(ctx, app)
		if err != nil {
			return imageError(app, err)
		}
		pin.Digest, pin.Layers = im.digest, im.image.Layers()
	}
	p.pins = append(p.pins, pin)
	return nil
}

// packAndPinLocalSource packs the local source of a file or a volume, and records the digest in p.pins, unless it is there already.
func (p *LiveProgram) packAndPinLocalSource(ctx context.Context, source string) error {
	name := syntax.SourcePin(source)
	switch {
	case !syntax.LocalSource(source) || slices.ContainsFunc(p.pins, func(old topology.Pin) bool { return old.Source == name }):
		return nil
	case len(p.pins) == intent.MaxPins:
		return p.invalidError(fmt.Errorf("it names more than %d images, packages and sources; split it into several sets", intent.MaxPins))
	}
	in := intent.Intents{Apps: []intent.App{{Name: p.decl.Set, Files: map[string]intent.File{source: {Source: source}}}}}
	set, err := p.client.packLocalPackages(ctx, &in, p.decl.Path)
	if err == nil {
		p.packages, p.pins = append(p.packages, set), append(p.pins, topology.Pin{Source: name, Digest: in.Apps[0].Files[source].Source})
	}
	return err
}

// Apply deploys the live program. It builds the program for the hosts, uploads it with its packages and images, and
// activates it. A dry run comes first, and rejects a live program that would keep changing the specs for ever.
func (p *LiveProgram) Apply(ctx context.Context) (*LiveChange, error) {
	plan, err := p.Plan(ctx, WhatIf{})
	if err == nil {
		err = plan.Check()
	}
	if err != nil {
		return nil, err
	}
	for _, h := range plan.Holds {
		if h.Kind == topology.HoldMissing {
			p.client.notifyf(NoticeWarning, "live program %s: %s", p.decl.Set, h.Why)
		}
	}

	req := api.LiveRequest{Binaries: map[string]string{}, Pins: p.pins, Limits: plan.output.Limits, Adopt: state.KeysOf(plan.output.Intents)}
	defer p.client.showProgress("")
	p.client.showProgress("building " + textfile.QuoteArgForMessage(p.decl.Path))
	files, err := p.source.LinuxExecutablesByArch(ctx, plan.architectures)
	if err != nil {
		return nil, err
	}

	for _, arch := range slices.Sorted(maps.Keys(files)) {
		in := intent.Intents{Apps: []intent.App{{Name: p.decl.Set, Run: intent.Run{Artifact: files[arch]}}}}
		set, err := p.client.packLocalPackages(ctx, &in, "-")
		if err != nil {
			return nil, err
		}
		p.packages, req.Binaries[arch] = append(p.packages, set), in.Apps[0].Run.Artifact
	}

	for _, app := range plan.output.Apps {
		if app.Run.Image != "" {
			im := p.imageByDigest(app.Run.Digest)
			im.apps = append(im.apps, app)
		}
	}
	if err := p.uploadPackagesAndImages(ctx); err != nil {
		return nil, fmt.Errorf("apply: %w", err)
	}

	resp, err := postOnce[api.ApplyResponse](ctx, p.client, liveProgramURLPath(p.decl.Set, ""), req)
	if _, err := newChange(p.client, resp, err, waitCondition{}); err != nil {
		return nil, err
	}
	return &LiveChange{Set: p.decl.Set, Applied: resp.Revision, live: p.client.Live(), approve: p.decl.Approve}, nil
}

func (p *LiveProgram) uploadPackagesAndImages(ctx context.Context) error {
	for _, set := range p.packages {
		if err := set.push(ctx); err != nil {
			return err
		}
	}
	p.images.reportChangedDigests()
	return p.images.push(ctx)
}

// Waits reports whether any of the previewed changes would need manual approval.
func (p LivePreview) Waits() bool {
	return slices.ContainsFunc(p.Holds, func(h topology.Hold) bool { return h.Kind == topology.HoldApproval })
}

// Check returns why the program would not work, or nil.
func (p LivePreview) Check() error {
	for _, h := range p.Holds {
		if h.Kind == topology.HoldFailed {
			return api.Invalid(errors.New("the output of the program would be refused: " + h.Why))
		}
	}
	if p.Rests {
		return nil
	}
	what := "its output"
	if len(p.Flips) > 0 {
		c := p.Flips[0]
		what = c.Kind + " " + c.Name
		if len(c.Fields) > 0 && c.Op == intent.OpChange {
			what = textfile.Escaped(c.Fields[0].Path) + " of " + what
		}
	}
	return api.Invalidf("the program never rests: after %d runs it still changes %s; its output must not depend on its own changes, on the clock or on chance",
		p.Runs, what)
}
