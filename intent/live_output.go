package intent

import (
	"cmp"
	"strings"

	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

// Output is the JSON that a program written with [Live] prints. It holds the program's declarations, and lists the parts of
// the mesh state that they depend on. The output of Main is a valid Output too.
type Output struct {
	Intents
	// Reads lists the values of the mesh state that the program asked for. The leader reruns the program when one of them
	// changes. The default is every value except the time and the hosts' measurements, such as CPU usage.
	Reads []Read `json:"reads"`
	// Missing lists the input values that the live program needed but that were unavailable. If there are any, the output is
	// partial: it holds only the declarations that do not depend on them. The leader then removes nothing.
	Missing []Read `json:"missing,omitempty"`
	// Because maps an app's name to a text that explains its settings, such as "jobs_waiting was 912".
	Because map[string]string `json:"because,omitempty"`
	// Pins lists images and packages to upload in advance, so that the live program can use them when the leader reruns it.
	// Pins, Sources and Limits are read only once, during `apply --live`.
	Pins    []Run      `json:"pins,omitempty"`
	Sources []string   `json:"sources,omitempty"` // local files and directories to upload in advance, for File.Source and Volume.Source
	Limits  LiveLimits `json:"limits,omitzero"`
}

// LiveLimits restrict the changes that a live program, such as an autoscaler, may make without an approval. Zero means the
// default.
type LiveLimits struct {
	Changes    int      `json:"changes,omitempty"`     // the most changes in ten minutes; default 10
	LowerAfter Duration `json:"lower_after,omitempty"` // how long a scale-down or an app's removal must stay requested before it is applied; default 5m
	MaxRemoved int      `json:"max_removed,omitempty"` // percent of the copies that one change may remove; default 50
	// LowerWithVolumes lets the count of an app with volumes go down without an approval. The data stays.
	LowerWithVolumes bool `json:"lower_with_volumes,omitempty"`
}

// WithDefaults returns the limits with all defaults filled in.
func (l LiveLimits) WithDefaults() LiveLimits {
	l.Changes, l.LowerAfter, l.MaxRemoved = cmp.Or(l.Changes, 10), cmp.Or(l.LowerAfter, 5*Minute), cmp.Or(l.MaxRemoved, 50)
	return l
}

// Validate reports the limits that are out of bounds.
func (l LiveLimits) Validate() error { return Output{Limits: l}.validate() }

// Source returns a key for the declared image or package, such as "image postgres:17", or "" if there is neither. Images and
// packages that were uploaded in advance with Mesh.Pin are looked up by this key.
func (r Run) Source() string {
	switch {
	case r.Image != "":
		return strings.TrimSpace("image " + r.Image + " " + r.Digest)
	case r.Artifact != "":
		return "package " + r.Artifact
	}
	return ""
}

// ParseOutput parses and validates the JSON that [Live] prints. It is as strict as ParseJSON.
func ParseOutput(data []byte) (Output, error) {
	var out Output
	if err := decodeStrictly(data, &out, &out.Intents); err != nil {
		return Output{}, err
	}
	if out.Reads == nil {
		out.Reads = []Read{{Topic: TopicState}, {Topic: TopicLabel}, {Topic: TopicWanted}, {Topic: TopicReady}, {Topic: TopicRollout}}
	}
	return out, cmp.Or(out.Validate(), out.validate())
}

func (o Output) validate() error { return asError(o.validateMetadata()) }

// validateMetadata validates all fields of the output except the intents.
func (o Output) validateMetadata() []Problem {
	var collector problemCollector
	f := collector.rootFieldPath()
	if len(o.Reads)+len(o.Missing) > maxReads || len(o.Pins)+len(o.Sources) > MaxPins {
		f.fail("%d reads and %d pins; at most %d and %d are allowed", len(o.Reads)+len(o.Missing), len(o.Pins)+len(o.Sources), maxReads, MaxPins)
		return collector.problems
	}

	for i, r := range o.Reads {
		r.checkTopicAndSelectors(f.at("reads").item(i))
	}
	for i, r := range o.Missing {
		r.checkTopicAndSelectors(f.at("missing").item(i))
	}

	for i, source := range o.Sources {
		f.at("sources").item(i).checkSource(source)
	}
	for i, run := range o.Pins {
		if run.Image != "" {
			run.checkImageSource(f.at("pins").item(i))
		} else if f.at("pins").item(i).checkText(run.Artifact, syntax.MaxText); run.Artifact == "" {
			f.at("pins").item(i).fail("an image or an artifact is required")
		}
	}

	for _, a := range o.Apps {
		if a.TTLAfterFinished != 0 {
			f.at("app").key(a.Name).at("ttl_after_finished").fail("a live program would declare the deleted job again and again; " +
				"leave the job out of the output instead")
		}
	}

	limits := f.at("limits")
	if l := o.Limits; l.Changes < 0 || l.Changes > maxLiveChanges {
		limits.at("changes").fail("%d is out of bounds; want 1 to %d", l.Changes, maxLiveChanges)
	}
	if l := o.Limits; l.LowerAfter != 0 && (l.LowerAfter < Second || l.LowerAfter > 24*Hour) {
		limits.at("lower_after").fail("%s is out of bounds; want 1s to 24h", l.LowerAfter)
	}
	if l := o.Limits; l.MaxRemoved < 0 || l.MaxRemoved > 100 {
		limits.at("max_removed").fail("%d is out of bounds; want 1 to 100 percent", l.MaxRemoved)
	}
	return collector.problems
}

const maxLiveChanges = 150
