package api

import "github.com/ganglion-mesh/ganglion/intent"

// Reflex is one line of GET /v1/reflexes: a reflex as declared.
type Reflex struct {
	Name  string   `json:"name"`
	App   string   `json:"app,omitempty"` // the app that declares the reflex; empty for a top-level reflex
	Mode  string   `json:"mode"`
	Scope string   `json:"scope"`
	When  string   `json:"when"`
	Act   []string `json:"act"`
	// Class says how far the rule's actions reach. "tell": the rule just publishes events. "A": it acts on its own host.
	// "B": it affects the rest of the mesh.
	Class string `json:"class,omitempty"`
	Limit string `json:"limit,omitempty"` // rate limit of the reflex's actions on each host
	Stage string `json:"stage,omitempty"` // the hosts on which the rule is active while it is being rolled out in stages
	// Declared is the full declaration, with defaults.
	Declared intent.Reflex `json:"declared"`
}

// LocalReflex is one line of GET /v1/local/reflexes: a reflex and its state on one host.
type LocalReflex struct {
	Reflex
	Error   string         `json:"error,omitempty"` // why this host cannot compile the reflex, or perform its actions
	Targets []ReflexTarget `json:"targets"`
}

// ReflexAbout selects reflexes on a host. Name is the name of a reflex, and On is a target such as copy:web/2. An empty
// field selects all.
type ReflexAbout struct {
	Name string `json:"name,omitempty"`
	On   string `json:"on,omitempty"`
}

// ReflexMute asks a host to keep reflexes from acting for ForMS milliseconds. A ForMS of 0 unmutes them.
type ReflexMute struct {
	ReflexAbout
	ForMS int64 `json:"for_ms"`
}

// ReflexTarget is the state of a self-healing rule for one of the things that it watches, such as a copy or a disk.
type ReflexTarget struct {
	Target    string       `json:"target"`
	State     string       `json:"state"` // inactive, pending, firing, acting, cooling, exhausted, off or disabled
	ForMS     int64        `json:"for_ms"`
	Truth     string       `json:"truth"`              // value of the reflex's condition: true, false or unknown
	Why       string       `json:"why,omitempty"`      // why the action is blocked
	RetryMS   int64        `json:"retry_ms,omitempty"` // milliseconds until the blocked action is tried again
	Next      string       `json:"next"`               // the next action
	Rung      int          `json:"rung"`               // index of the current step in the reflex's list of actions, from 0
	Tries     int          `json:"tries"`              // how often the rule has tried its current action without success
	BackoffMS int64        `json:"backoff_ms,omitempty"`
	Left      int          `json:"left,omitempty"` // number of actions that the reflex's rate limit still allows
	Facts     []ReflexFact `json:"facts"`
	// Holds describes the resource limits that the rule currently imposes on copies.
	Holds []string `json:"holds,omitempty"`
}

// ReflexFact is the current value of a variable on a host. Value is null if it is not known.
type ReflexFact struct {
	Var    string      `json:"var"`
	Target string      `json:"target"`
	Value  ReflexValue `json:"value"`
	AgeMS  int64       `json:"age_ms"`
}

// ReflexVar is one line of GET /v1/local/reflexes/vars: a variable, and its
// values on a host, by target.
type ReflexVar struct {
	Name   string       `json:"name"`
	Type   string       `json:"type"`
	Unit   string       `json:"unit,omitempty"`
	Scope  string       `json:"scope"`
	Kind   string       `json:"kind"`
	Source string       `json:"source"`
	Doc    string       `json:"doc"`
	Values []ReflexFact `json:"values"`
}
