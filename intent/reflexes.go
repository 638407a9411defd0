package intent

// Reflex is an automation rule that each host evaluates locally: when a condition holds, the host runs actions.
type Reflex struct {
	Name     string   `json:"name" hcl:",label"`
	When     string   `json:"when" hcl:",expr"`            // the condition; required
	Clear    string   `json:"clear,omitempty" hcl:",expr"` // the condition that ends the incident; default: the rule's condition becomes false
	For      Duration `json:"for,omitempty"`               // how long the condition must hold before the rule fires
	ClearFor Duration `json:"clear_for,omitempty"`         // how long the clearing condition must hold before the incident ends
	MaxAge   Duration `json:"max_age,omitempty"`           // how old a sampled value may be; the default depends on the variable
	Act      []Action `json:"act"`                         // the actions, as steps that are tried in order; required
	Cooldown Duration `json:"cooldown,omitempty"`          // minimum time between two actions on one target; default 1m, or none for a rule that fires on a single event
	Limit    string   `json:"limit,omitempty"`             // Limit is the rate limit of the rule's actions on one host. Default "5/10m". The default is higher for rules that only report, or that restart exited copies. A successful run or emit on a single event has no default limit.
	Scope    string   `json:"scope,omitempty"`             // the targets that the rule watches; default "copy:APP" in an app, else "host"
	Mode     string   `json:"mode,omitempty"`              // ModeEnforce (the default), or ModeObserve, which only reports
	Output   string   `json:"output,omitempty"`            // a regular expression (RE2); output.matches_1m counts the lines of a copy that match it
	// LocalRepair is an administrator's consent to the commands, senses and units of this rule, on the hosts that take host
	// blocks. The rule then needs no leader, and its limit is "6/1h" by default.
	LocalRepair bool `json:"local_repair,omitempty"`
	// ForChecks makes the rule fire when its condition held in N of the last M checks, as in "5/10". M is at most 64.
	ForChecks string   `json:"for_checks,omitempty"`
	Every     Duration `json:"every,omitempty"` // the least time between two checks of ForChecks; default 1s
	// Once makes one host act for the whole mesh, one time for each incident. It belongs to a rule about other hosts.
	Once bool `json:"once,omitempty"`
	// Tries is how often the rule takes a step without improvement, before it goes on to the next step or gives up; default 2.
	// With -1 it repeats the last step for as long as the condition holds.
	Tries int `json:"tries,omitempty" hcl:",nonzero"`
}

// UnlimitedTries is the value of Reflex.Tries with which a rule never gives up.
const UnlimitedTries = -1

// Action is one thing that a reflex does. Op is one of restart, stop, signal,
// throttle, run, cordon, mute, drain_self, evict, emit, webhook and claim.
type Action struct {
	Op     string            `json:"op"`
	Target string            `json:"target,omitempty"`
	Args   map[string]string `json:"args,omitempty"`
	// WithPrevious puts the action into the same step as the one before it, as a nested list does in HCL.
	WithPrevious bool `json:"with_previous,omitempty"`
}
