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

// Empty reports whether there are no declarations of any kind.
func (in Intents) Empty() bool { return in.maxDeclarationsPerKind() == 0 }

// App declares one application: what to run, how many copies, where, and how to keep them healthy. At most one of
// Count, PerHost, Singleton and Schedule may be set; with none of them, and without Once, one copy runs.
type App struct {
	Name string `json:"name" hcl:",label"`
	// Service is the app's short name within its project, such as "db" for the app shop-db. Default: the app's name without the prefix of apply -p.
	Service string `json:"service,omitempty"`

	Count     *int   `json:"count,omitempty"`     // copies in the whole mesh, 0 to 10000; default 1
	PerHost   bool   `json:"per_host,omitempty"`  // one copy on every host that satisfies Place
	Singleton bool   `json:"singleton,omitempty"` // at most one copy, fenced by a lease
	Schedule  string `json:"schedule,omitempty"`  // when a job runs: a cron expression, or "@hourly" and its like
	Once      bool   `json:"once,omitempty"`      // runs to completion and is not restarted on success

	// TTLAfterFinished is how long a one-shot job is kept after it has succeeded. The job is then deleted. It requires Once.
	TTLAfterFinished Duration `json:"ttl_after_finished,omitempty"`

	After        []string `json:"after,omitempty"`                        // apps that must be ready before a copy first starts
	AfterTimeout Duration `json:"after_timeout,omitempty" hcl:",nonzero"` // the longest wait for the apps in After, at whose end the copy starts anyway; default 1m, or half of update.deadline if that is less

	Run        Run               `json:"run"`
	Ports      map[string]Port   `json:"ports,omitempty" hcl:"port"`
	Volumes    map[string]Volume `json:"volumes,omitempty" hcl:"volume"` // data that stays on the host of its copy
	Secrets    map[string]Secret `json:"secrets,omitempty" hcl:"secret"`
	Resources  Resources         `json:"resources,omitzero"`
	Place      Place             `json:"place,omitzero"`
	Checks     []Check           `json:"checks,omitempty" hcl:"check"` // health checks, labelled CheckHTTP, CheckTCP, CheckExec, CheckProcess or CheckSmoke
	Restart    Restart           `json:"restart,omitzero"`
	Update     Update            `json:"update,omitzero"`
	Disconnect Disconnect        `json:"disconnect,omitzero"`
	Stop       Stop              `json:"stop,omitzero"`
	Reflexes   []Reflex          `json:"reflexes,omitempty" hcl:"reflex"`

	Files    map[string]File    `json:"files,omitempty" hcl:"file"`       // files deployed with the app, each labelled with its path in the copy
	Mounts   map[string]Mount   `json:"mounts,omitempty" hcl:"mount"`     // bind mounts of host paths, each labelled with its path in the copy
	Networks map[string]Network `json:"networks,omitempty" hcl:"network"` // the networks that the app joins if run.network is NetworkOwn; default DefaultNetwork
	Routes   []Route            `json:"routes,omitempty" hcl:"route"`     // HTTP routes from the ingress to the app, each labelled with a DNS name

	// NoBackup is the names of volumes, and the host paths of mounts, whose data needs no backup. The backup of a project
	// fails if it leaves out other data.
	NoBackup []string `json:"no_backup,omitempty"`

	Sandbox *Sandbox `json:"sandbox,omitempty"`

	// WaitFor is the units of systemd and the absolute paths on its host for which a copy waits before it starts. A unit
	// delays the copy while it is being started. A path delays the copy until each file system at or above it is mounted.
	WaitFor []string `json:"wait_for,omitempty"`

	// MaxDelay is how long a due run waits for a leader, and then for a host, before it is missed. It requires Schedule. By
	// default, a run waits 24 hours for a leader, and for a host until the next run is due.
	MaxDelay Duration `json:"max_delay,omitempty" hcl:",nonzero"`
}

// Run is the process of a copy.
type Run struct {
	Command  []string          `json:"command"`            // the program and its arguments, without a shell; required unless there is an Image
	Artifact string            `json:"artifact,omitempty"` // the package: a local path, sha256:…, or https://… with Digest
	Digest   string            `json:"digest,omitempty"`   // sha256:… of an https artifact, or of the image as the mesh stores it
	Env      map[string]string `json:"env,omitempty"`      // environment variables
	User     string            `json:"user,omitempty"`     // user name or number; running as a user of the host needs a root agent; default: a private unprivileged user
	Dir      string            `json:"dir,omitempty"`      // working directory, absolute or in the package; default: the package, else the copy's own directory

	// Before is a command that runs before each start of Command, as the same user. If it fails, the copy exits. The copy is
	// not ready while it runs. An app with an image cannot have it.
	Before []string `json:"before,omitempty"`

	Timeout Duration `json:"timeout,omitempty"` // a job that runs longer is stopped, and its run has failed

	Umask      string `json:"umask,omitempty"`                     // octal; default "0077", for an image "0022"
	OpenFiles  int    `json:"open_files,omitempty" hcl:",nonzero"` // soft and hard limit of each process, 128 to 1048576; default: the host's
	RuntimeDir string `json:"runtime_dir,omitempty"`               // name of a directory in /run for sockets; may hold ${copy.n}

	// Image is a container image to run instead of a package: a name, a local path or sha256:…. Command then replaces the
	// image's ENTRYPOINT and CMD, and Args replaces only CMD. User and Dir refer to the image's users and directories.
	Image        string   `json:"image,omitempty"`
	Args         []string `json:"args,omitempty" hcl:",image"`            // replaces CMD
	Capabilities []string `json:"capabilities,omitempty" hcl:",image"`    // Linux capabilities to add to Docker's default set, such as NET_ADMIN
	Devices      []string `json:"devices,omitempty" hcl:",image"`         // host devices that the copy gets: a path such as /dev/net/tun, or two as HOST:COPY
	Privileged   bool     `json:"privileged,omitempty" hcl:",image"`      // all capabilities and devices
	PID          string   `json:"pid,omitempty" hcl:",image"`             // PID namespace, PIDOwn or PIDHost; default: own if the copy runs as root, has an init, or is not on the host's network
	NoExpose     bool     `json:"no_expose,omitempty" hcl:"expose,image"` // an app takes the image's ports by default; in HCL, expose = false turns that off

	// Network is NetworkOwn, NetworkHost, NetworkNone, or "app:NAME" to share another app's network namespace. The default is
	// NetworkOwn for a new app, and else the network that the app has.
	// A copy that is not on the host's network also gets the other namespaces and the seccomp profile of a Docker container.
	Network  string            `json:"network,omitempty" hcl:",image"`
	Hostname string            `json:"hostname,omitempty" hcl:",image"`    // may hold ${copy.n}; default APP-N, or the host's name for a copy on the host's network
	Init     bool              `json:"init,omitempty" hcl:",image"`        // process 1 is an init that passes signals on and reaps orphans
	Seccomp  string            `json:"seccomp,omitempty" hcl:",image"`     // seccomp profile, SeccompDefault or SeccompUnconfined; the default depends on Network
	Tmpfs    []Tmpfs           `json:"tmpfs,omitempty" hcl:",keyed,image"` // in-memory file systems; the label of each block is its mount path
	ShmSize  Bytes             `json:"shm_size,omitempty" hcl:",image"`    // size of /dev/shm; default 64MiB, but half of the memory for a copy on the host's network
	Sysctls  map[string]string `json:"sysctls,omitempty" hcl:",image"`     // kernel parameters for the copy's own namespaces, such as net.core.somaxconn
	ReadOnly bool              `json:"read_only,omitempty" hcl:",image"`   // the image's files cannot be written

	ExtraHosts       map[string]string `json:"extra_hosts,omitempty"`                    // for an image: maps extra host names to IP addresses or HostGateway
	DNS              []string          `json:"dns,omitempty"`                            // if Network is NetworkOwn: servers for names outside of the mesh
	DropCapabilities []string          `json:"drop_capabilities,omitempty" hcl:",image"` // Linux capabilities to remove from Docker's default set, or ALL
	NoNewPrivileges  bool              `json:"no_new_privileges,omitempty" hcl:",image"` // setuid programs gain no rights
	Groups           []string          `json:"groups,omitempty" hcl:",image"`            // supplementary groups of the user, by name or number
	Ulimits          map[string]string `json:"ulimits,omitempty" hcl:",image"`           // resource limits by name, with values such as "64", "64:128" or "unlimited"

	Build *Build `json:"build,omitempty"`

	// Layers lists the digests of the layers of Image, by architecture. apply fills in this field and Digest.
	Layers map[string][]string `json:"layers,omitempty" hcl:",derived,image"`

	// Pull says when apply asks the registry for Image: PullAlways, PullMissing or PullNever. The default acts as
	// PullAlways, but an app that writes data keeps its image. The mesh does not store this field.
	Pull string `json:"pull,omitempty" hcl:",image"`
}

// Resources are the CPU and memory reservations and limits of a copy. Zero means not set.
type Resources struct {
	CPU    float64 `json:"cpu,omitempty"`    // cores reserved for each copy, which are also its limit by default; at most 4096
	Memory Bytes   `json:"memory,omitempty"` // memory reserved for each copy, which is also its limit by default; at least 1MiB

	// CPULimit lets a copy use more cores than CPU, without reserving them.
	CPULimit    float64 `json:"cpu_limit,omitempty"`
	MemoryLimit Bytes   `json:"memory_limit,omitempty"` // lets a copy use more than Memory, without reserving it
}

// Place says where copies may and should run.
type Place struct {
	Require []string `json:"require,omitempty" hcl:",expr"` // boolean expressions over labels; all must hold
	Prefer  []string `json:"prefer,omitempty" hcl:",expr"`  // boolean expressions over labels; hosts for which they hold are preferred
	Spread  string   `json:"spread,omitempty"`              // a host label; copies are spread over its values; default: over hosts
	Host    string   `json:"host,omitempty"`                // the only host on which the app's copies may run
	Hosts   []string `json:"hosts,omitempty"`               // the only hosts on which the app's copies may run
	Avoid   []string `json:"avoid,omitempty"`               // apps that never share a host with this app; the rule applies in both directions
	With    []string `json:"with,omitempty"`                // apps that must run on the same host as this app, as a group
	Holders []string `json:"holders,omitempty"`             // the only hosts that may keep mirrors of the app's volumes
	Workers bool     `json:"workers,omitempty"`             // lets copies run on workers, also with secrets or volumes, and in a mesh with workers=opt-in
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

// Check is a health check. It decides whether a copy is ready and, if Live is set, whether the copy must be restarted.
type Check struct {
	Type     CheckType `json:"type" hcl:",label"`
	Path     string    `json:"path,omitempty"`                    // http: request path; default /
	Port     string    `json:"port,omitempty"`                    // http, tcp: name of a port; default: the only one
	Command  []string  `json:"command,omitempty"`                 // exec, smoke: the program and its arguments
	Every    Duration  `json:"every,omitempty" hcl:",nonzero"`    // time between two probes; default 5s
	Timeout  Duration  `json:"timeout,omitempty" hcl:",nonzero"`  // time limit of one probe; default 1s
	Grace    Duration  `json:"grace,omitempty" hcl:",nonzero"`    // time after a copy's start during which failures do not count; default 10s
	Failures int       `json:"failures,omitempty" hcl:",nonzero"` // consecutive failures that make the copy unhealthy; default 3
	Live     *bool     `json:"live,omitempty"`                    // whether an unhealthy copy is restarted; default true

	Scheme  string            `json:"scheme,omitempty"`  // http: SchemeHTTP (the default) or SchemeHTTPS; the certificate is not verified
	Headers map[string]string `json:"headers,omitempty"` // http: headers of the request; Host is also the TLS server name
	Status  []int             `json:"status,omitempty"`  // http: the codes that pass; redirects are not followed; default 200 to 399

	// Selects is the name of a port. Connections to that port go only to the ready copies that pass this check, such as the
	// primary of a database. The check then does not affect health. One failed probe stops new connections to a copy.
	// Timeouts do so only when their number in a row reaches Failures.
	Selects string `json:"selects,omitempty"`
}

// Restart controls how a host restarts a copy. The first restart is immediate, and later ones back off with jitter. The host
// gives up only with Never or RestartOnBoot.
type Restart struct {
	Limit      int      `json:"limit,omitempty"`                      // restarts within Window before an event reports needs_human; default 5
	Window     Duration `json:"window,omitempty" hcl:",nonzero"`      // the period in which restarts count towards Limit; default 10m
	BackoffMax Duration `json:"backoff_max,omitempty" hcl:",nonzero"` // the longest wait before a restart; default 1m
	// Never starts a copy, or a run of a job, only once: not again after a failure, a reboot or the loss of its host. In HCL,
	// write limit = 0.
	Never bool `json:"never,omitempty" hcl:",derived"`
	// On is RestartOnExit (the default), RestartOnFailure or RestartOnBoot. With RestartOnFailure, a copy that exits with 0 is
	// done. With RestartOnBoot, a copy that has ended in any way starts again only at the next boot of its host.
	On string `json:"on,omitempty"`
}

// OnlyAtBoot reports whether a copy that has ended waits for the next boot of its host.
func (r Restart) OnlyAtBoot() bool { return r.On == RestartOnBoot }

// RunsOnce reports whether the app is no job, but its copies are never restarted.
func (a App) RunsOnce() bool { return a.Restart.Never && !a.Once && a.Schedule == "" }

// Update says how a new version replaces an old one.
type Update struct {
	Strategy   string   `json:"strategy,omitempty"`                   // StrategyRolling (the default) or StrategyBlueGreen
	Parallel   int      `json:"parallel,omitempty" hcl:",nonzero"`    // copies changed at a time; default 1
	Canary     int      `json:"canary,omitempty"`                     // copies that must run a new version successfully before the others get it
	HealthyFor Duration `json:"healthy_for,omitempty" hcl:",nonzero"` // how long an updated copy must stay ready; default 5s, with which most apps wait that long only for the first two copies and the last
	Deadline   Duration `json:"deadline,omitempty" hcl:",nonzero"`    // time within which an updated copy must become ready, or it has failed; default 2m
	// OnFailure is OnFailureRollback, OnFailureHold or OnFailureForward. The default rolls back, but holds if the app stops
	// first and another program has changed its data.
	OnFailure string `json:"on_failure,omitempty"`
	// MaxErrorRate is the highest share of ingress requests that a new version may answer with 5xx before it counts as
	// failed: 0.05, in HCL also "5%". By default, a version fails if most of its requests fail while those of the old copies
	// succeed. With "100%", which is 1 in Go, requests never fail a version.
	MaxErrorRate float64 `json:"max_error_rate,omitempty"`
	Order        string  `json:"order,omitempty"` // OrderStartFirst or OrderStopFirst; the default depends on the volumes
	// MinReady is how many copies must remain ready when the mesh stops a copy. Copies on lost hosts count as down.
	MinReady int `json:"min_ready,omitempty"`
}

// IgnoresErrors reports whether failed requests never fail a new version.
func (u Update) IgnoresErrors() bool { return u.MaxErrorRate == 1 }

// Disconnect is the policy for the copies of a lost host.
type Disconnect struct {
	Policy string   `json:"policy,omitempty"`               // the copies of a lost host run elsewhere (DisconnectReplace, the default) or wait (DisconnectKeep, the default for peers without a volume)
	Grace  Duration `json:"grace,omitempty" hcl:",nonzero"` // silence before a host counts as lost; default 5s
}

// Stop says how a copy is stopped: it is removed from the service address, gets Signal after Delay, and after Grace all
// its processes are killed.
type Stop struct {
	Signal string   `json:"signal,omitempty"`               // default SIGTERM, or that of the image
	Grace  Duration `json:"grace,omitempty" hcl:",nonzero"` // time from the signal to the kill; default 10s
	Delay  Duration `json:"delay,omitempty" hcl:",nonzero"` // wait between a copy's removal from the service address and the signal, at least 1ms; default 1s with ports, else none

	FirstSignal string `json:"first_signal,omitempty"` // a signal that the main process gets right before Signal
	MainOnly    bool   `json:"main_only,omitempty"`    // only the main process gets Signal; when it has ended, the others are killed
}
