package intent

// Intents is a set of declarations, and the wire form of `apply`.
type Intents struct {
	Apps     []App    `json:"apps,omitempty" hcl:"app"`
	Reflexes []Reflex `json:"reflexes,omitempty" hcl:"reflex"`
	Senses   []Sense  `json:"senses,omitempty" hcl:"sense"`

	BackupTargets []BackupTarget `json:"backup_targets,omitempty" hcl:"backup_target"`
	Ingress       *Ingress       `json:"ingress,omitempty"`
	Notifies      []Notify       `json:"notifies,omitempty" hcl:"notify"`
	Hosts         []Host         `json:"hosts,omitempty" hcl:"host"`
}

// Empty reports whether in declares nothing.
func (in Intents) Empty() bool { return in.most() == 0 }

// App declares one application: what to run, how many copies, where, and how to
// keep it well. At most one of Count, PerHost, Singleton and Schedule may be
// set; with none of them, and without Once, one copy runs.
type App struct {
	Name string `json:"name" hcl:",label"`
	// Service is the name of the app within its set: "db" for the app shop-db. Default: Name.
	Service string `json:"service,omitempty"`

	Count     *int   `json:"count,omitempty"`     // copies in the whole mesh; nil means the default
	PerHost   bool   `json:"per_host,omitempty"`  // one copy on every host that satisfies Place
	Singleton bool   `json:"singleton,omitempty"` // at most one copy, fenced by a lease
	Schedule  string `json:"schedule,omitempty"`  // cron expression, or @hourly and its like
	Once      bool   `json:"once,omitempty"`      // runs to completion and is not restarted on success

	// TTLAfterFinished deletes a one-shot so long after its run has succeeded. Zero: never.
	TTLAfterFinished Duration `json:"ttl_after_finished,omitempty"`

	After        []string `json:"after,omitempty"`                        // apps that must be ready before a copy first starts
	AfterTimeout Duration `json:"after_timeout,omitempty" hcl:",nonzero"` // the copy starts anyway after so long; see AfterLimit

	Run        Run               `json:"run"`
	Ports      map[string]Port   `json:"ports,omitempty" hcl:"port"`
	Volumes    map[string]Volume `json:"volumes,omitempty" hcl:"volume"` // data that stays on the host of its copy
	Secrets    map[string]Secret `json:"secrets,omitempty" hcl:"secret"`
	Resources  Resources         `json:"resources,omitzero"`
	Place      Place             `json:"place,omitzero"`
	Checks     []Check           `json:"checks,omitempty" hcl:"check"`
	Restart    Restart           `json:"restart,omitzero"`
	Update     Update            `json:"update,omitzero"`
	Disconnect Disconnect        `json:"disconnect,omitzero"`
	Stop       Stop              `json:"stop,omitzero"`
	Reflexes   []Reflex          `json:"reflexes,omitempty" hcl:"reflex"`

	Files    map[string]File    `json:"files,omitempty" hcl:"file"`       // by the path in the copy
	Mounts   map[string]Mount   `json:"mounts,omitempty" hcl:"mount"`     // by the path in the copy
	Networks map[string]Network `json:"networks,omitempty" hcl:"network"` // that it joins, with NetworkOwn; default: DefaultNetwork
	Routes   []Route            `json:"routes,omitempty" hcl:"route"`
}

// Run is the process of a copy.
type Run struct {
	Command  []string          `json:"command"`            // argv, no shell; a relative first word is inside the package
	Artifact string            `json:"artifact,omitempty"` // a path, sha256:…, or https://… with Digest
	Digest   string            `json:"digest,omitempty"`   // sha256:… of an https artifact, or of the image as the mesh stores it
	Env      map[string]string `json:"env,omitempty"`
	User     string            `json:"user,omitempty"` // empty: a private unprivileged user
	Dir      string            `json:"dir,omitempty"`  // working directory; empty: the package, else the copy's own directory

	Timeout Duration `json:"timeout,omitempty"` // of a job: a process that runs longer is stopped, and its run has failed; zero: no limit

	Umask      string `json:"umask,omitempty"`                     // octal; empty: 0077
	OpenFiles  int    `json:"open_files,omitempty" hcl:",nonzero"` // limit of each process; 0: the host's default
	RuntimeDir string `json:"runtime_dir,omitempty"`               // name of a directory in /run for sockets; may hold ${copy.n}

	// Image is a container image to run instead of a package: a name, a local path or sha256:….
	// Command then replaces its ENTRYPOINT and CMD, and Args its CMD alone. User and Dir are the image's.
	Image        string   `json:"image,omitempty"`
	Args         []string `json:"args,omitempty" hcl:",image"`
	Capabilities []string `json:"capabilities,omitempty" hcl:",image"`    // beyond Docker's default set: NET_ADMIN
	Devices      []string `json:"devices,omitempty" hcl:",image"`         // of the host: /dev/net/tun, or HOST:COPY
	Privileged   bool     `json:"privileged,omitempty" hcl:",image"`      // all capabilities and devices
	PID          string   `json:"pid,omitempty" hcl:",image"`             // PIDOwn or PIDHost; default: own for root and for an init
	NoExpose     bool     `json:"no_expose,omitempty" hcl:"expose,image"` // the app does not take the image's ports; HCL writes it expose = false

	// Network is NetworkHost (the default), NetworkOwn or NetworkNone. With the last two a copy also
	// has Docker's defaults: PID, IPC, UTS and cgroup namespaces of its own, and a seccomp profile.
	Network  string            `json:"network,omitempty" hcl:",image"`
	Hostname string            `json:"hostname,omitempty" hcl:",image"`    // may hold ${copy.n}; default APP-N, or the host's on the host's network
	Init     bool              `json:"init,omitempty" hcl:",image"`        // process 1 is an init that passes signals on and reaps orphans
	Seccomp  string            `json:"seccomp,omitempty" hcl:",image"`     // SeccompDefault or SeccompUnconfined; the default follows Network
	Tmpfs    []Tmpfs           `json:"tmpfs,omitempty" hcl:",keyed,image"` // by path
	ShmSize  Bytes             `json:"shm_size,omitempty" hcl:",image"`    // of /dev/shm
	Sysctls  map[string]string `json:"sysctls,omitempty" hcl:",image"`     // of the copy's own namespaces: net.core.somaxconn
	ReadOnly bool              `json:"read_only,omitempty" hcl:",image"`   // the image's files cannot be written

	ExtraHosts       map[string]string `json:"extra_hosts,omitempty"`                    // IP addresses, or HostGateway, by name
	DNS              []string          `json:"dns,omitempty"`                            // servers for names outside of the mesh
	DropCapabilities []string          `json:"drop_capabilities,omitempty" hcl:",image"` // of Docker's default set, or ALL
	NoNewPrivileges  bool              `json:"no_new_privileges,omitempty" hcl:",image"` // setuid programs gain no rights
	Groups           []string          `json:"groups,omitempty" hcl:",image"`            // more groups of the user, by name or number
	Ulimits          map[string]string `json:"ulimits,omitempty" hcl:",image"`           // by resource: "64", "64:128" or "unlimited"

	Build *Build `json:"build,omitempty"`

	// Layers lists the packages of Image by architecture. apply sets it, and Digest.
	Layers map[string][]string `json:"layers,omitempty" hcl:",derived,image"`

	// Pull says when apply asks the registry for Image: PullAlways, PullMissing or PullNever. The default
	// is PullAlways, with a warning if a moved tag upgrades an app that writes data. apply removes Pull.
	Pull string `json:"pull,omitempty" hcl:",image"`
}

// The values of Run.Pull.
const (
	PullAlways  = "always"  // at each apply
	PullMissing = "missing" // only if the mesh has no image of that name
	PullNever   = "never"   // the mesh must have an image of that name
)

// Resources are the needs of a copy. Zero means unstated.
type Resources struct {
	CPU    float64 `json:"cpu,omitempty"`    // cores
	Memory Bytes   `json:"memory,omitempty"` // bytes

	// CPU and Memory are a reservation and a limit. These set a higher limit, and reserve nothing.
	CPULimit    float64 `json:"cpu_limit,omitempty"`
	MemoryLimit Bytes   `json:"memory_limit,omitempty"`
}

// Place says where copies may and should run.
type Place struct {
	Require []string `json:"require,omitempty" hcl:",expr"` // boolean expressions over labels; all must hold
	Prefer  []string `json:"prefer,omitempty" hcl:",expr"`  // as Require, but only preferred
	Spread  string   `json:"spread,omitempty"`              // a label whose values copies spread over
	Host    string   `json:"host,omitempty"`                // the only host for its copies
	Hosts   []string `json:"hosts,omitempty"`               // as Host, for several
	Avoid   []string `json:"avoid,omitempty"`               // apps with which it shares no host; binds those apps too
	With    []string `json:"with,omitempty"`                // apps with which it forms a group on one host
	Holders []string `json:"holders,omitempty"`             // the only hosts for its mirrors
}

// CheckType is the kind of a check.
type CheckType string

// The kinds of check. CheckProcess only requires that the process exists, and applies to
// an app without checks.
const (
	CheckHTTP    CheckType = "http"
	CheckTCP     CheckType = "tcp"
	CheckExec    CheckType = "exec"
	CheckProcess CheckType = "process"
	CheckSmoke   CheckType = "smoke"
)

// Check decides whether a copy is ready and, when Live, whether it must be
// restarted.
type Check struct {
	Type     CheckType `json:"type" hcl:",label"`
	Path     string    `json:"path,omitempty"`                    // http: request path; default /
	Port     string    `json:"port,omitempty"`                    // http, tcp: name of a port; default: the only one
	Command  []string  `json:"command,omitempty"`                 // exec, smoke: argv, no shell
	Every    Duration  `json:"every,omitempty" hcl:",nonzero"`    // default 5s
	Timeout  Duration  `json:"timeout,omitempty" hcl:",nonzero"`  // default 1s
	Grace    Duration  `json:"grace,omitempty" hcl:",nonzero"`    // after a start, failures count only when it has passed; default 10s
	Failures int       `json:"failures,omitempty" hcl:",nonzero"` // consecutive failures that make it unhealthy; default 3
	Live     *bool     `json:"live,omitempty"`                    // whether unhealthy also restarts; default true

	Scheme  string            `json:"scheme,omitempty"`  // http: SchemeHTTP (default) or SchemeHTTPS
	Headers map[string]string `json:"headers,omitempty"` // http: headers of the request, Host among them
	Status  []int             `json:"status,omitempty"`  // http: the status codes that pass; default 200 to 399

	// Selects names a port that leads only to the ready copies which pass this check. The check then
	// does not judge health. One failure ends the selection; a timeout does so after Failures in a row.
	Selects string `json:"selects,omitempty"`
}

// Restart limits local restarts. The first is at once, later ones back off with
// jitter; restarting never stops for good.
type Restart struct {
	Limit      int      `json:"limit,omitempty"`                      // restarts within Window before an event reports needs_human; default 5
	Window     Duration `json:"window,omitempty" hcl:",nonzero"`      // default 10m
	BackoffMax Duration `json:"backoff_max,omitempty" hcl:",nonzero"` // default 60s
	// Never makes a job start at most once in each run: it is not tried again after a failure, a reboot or the
	// loss of its host. HCL writes it limit = 0.
	Never bool `json:"never,omitempty" hcl:",derived"`
	// On is RestartOnExit (the default) or RestartOnFailure.
	On string `json:"on,omitempty"`
}

// The values of Restart.On.
const (
	RestartOnExit    = "exit"    // a copy that ends is restarted
	RestartOnFailure = "failure" // a copy that exits with 0 is done
)

// The update strategies and the reactions to a failed one.
const (
	StrategyRolling   = "rolling"
	StrategyBlueGreen = "blue-green"

	OnFailureRollback = "rollback"
	OnFailureHold     = "hold"
	OnFailureForward  = "forward"
)

// The values of Update.Order. By default only an app without volumes of its own starts first.
const (
	OrderStartFirst = "start-first" // also an app whose volumes are all shared gets surge copies
	OrderStopFirst  = "stop-first"  // no copy starts beside the one that it replaces
)

// Update says how a new version replaces an old one.
type Update struct {
	Strategy   string   `json:"strategy,omitempty"`                   // default rolling
	Parallel   int      `json:"parallel,omitempty" hcl:",nonzero"`    // copies changed at a time; default 1
	Canary     int      `json:"canary,omitempty"`                     // default 0
	HealthyFor Duration `json:"healthy_for,omitempty" hcl:",nonzero"` // ready for so long before the next; default 5s
	Deadline   Duration `json:"deadline,omitempty" hcl:",nonzero"`    // a copy not ready by then has failed; default 2m
	OnFailure  string   `json:"on_failure,omitempty"`                 // default rollback
	// MaxErrorRate fails a version whose copies answer a higher share of the requests through the
	// ingress with 5xx: 0.05. Zero: no limit.
	MaxErrorRate float64 `json:"max_error_rate,omitempty"`
	Order        string  `json:"order,omitempty"` // OrderStartFirst or OrderStopFirst
	// MinReady is the fewest ready copies that the mesh leaves when it stops one. Copies on lost
	// hosts count as down. Zero: no limit.
	MinReady int `json:"min_ready,omitempty"`
}

// The disconnect policies.
const (
	DisconnectReplace = "replace"
	DisconnectKeep    = "keep"
)

// Disconnect is the policy for the copies of a lost host.
type Disconnect struct {
	Policy string   `json:"policy,omitempty"`               // default replace
	Grace  Duration `json:"grace,omitempty" hcl:",nonzero"` // default 5s
}

// Stop says how a copy is stopped: it leaves the service address, then follow Delay,
// Signal and Grace, and then the whole group is killed.
type Stop struct {
	Signal string   `json:"signal,omitempty"`               // default SIGTERM
	Grace  Duration `json:"grace,omitempty" hcl:",nonzero"` // default 10s
	Delay  Duration `json:"delay,omitempty" hcl:",nonzero"` // see App.StopDelay
}

// The modes of a reflex.
const (
	ModeEnforce = "enforce"
	ModeObserve = "observe"
)

// Reflex is a rule that a host runs by itself.
type Reflex struct {
	Name     string   `json:"name" hcl:",label"`
	When     string   `json:"when" hcl:",expr"`
	Clear    string   `json:"clear,omitempty" hcl:",expr"`
	For      Duration `json:"for,omitempty"`
	ClearFor Duration `json:"clear_for,omitempty"`
	MaxAge   Duration `json:"max_age,omitempty"`
	Act      []Action `json:"act"`
	Cooldown Duration `json:"cooldown,omitempty"`
	Limit    string   `json:"limit,omitempty"` // "3/10m"
	Scope    string   `json:"scope,omitempty"`
	Mode     string   `json:"mode,omitempty"` // default enforce
}

// Action is one thing that a reflex does. Op is one of restart, stop, signal,
// throttle, run, drain_self, evict, emit, webhook and claim.
type Action struct {
	Op     string            `json:"op"`
	Target string            `json:"target,omitempty"`
	Args   map[string]string `json:"args,omitempty"`
}
