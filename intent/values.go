package intent

// The values of the fields that are strings.
const (
	// The schemes of an http check. With SchemeHTTPS the certificate is not verified.
	SchemeHTTP  = "http"
	SchemeHTTPS = "https"

	// The values of Run.Seccomp.
	SeccompDefault    = "default"    // Docker's default profile
	SeccompUnconfined = "unconfined" // no filter

	// The kinds of app.
	KindReplicated = "replicated"
	KindPerHost    = "per_host"
	KindSingleton  = "singleton"
	KindSchedule   = "schedule"
	KindOnce       = "once"

	// NetworkOfApp is the prefix of a Run.Network that joins the network namespace of another app: "app:vpn".
	NetworkOfApp = "app:"

	// AllHosts is the name of the Host declaration that applies to every host.
	AllHosts = "*"

	// The values of Run.PID.
	PIDOwn  = "own"  // the copy is process 1 of a PID namespace, and sees no other processes
	PIDHost = "host" // the copy shares the host's PID namespace

	// IngressName names the ingress of a mesh in changes, events and commands. A mesh has only one.
	IngressName = "default"

	// DefaultAuthority is the URL of the default ACME CA, Let's Encrypt.
	DefaultAuthority = "https://acme-v02.api.letsencrypt.org/directory"

	// The values of Run.Pull.
	PullAlways  = "always"  // ask the registry at each apply
	PullMissing = "missing" // ask the registry only if the mesh has no image of that name
	PullNever   = "never"   // the mesh must have an image of that name

	// The values of Restart.On.
	RestartOnExit    = "exit"    // a copy that ends is restarted
	RestartOnFailure = "failure" // a copy that exits with 0 is done
	RestartOnBoot    = "boot"    // a copy that ends starts again at the next boot

	// The values of Update.Strategy and Update.OnFailure.
	StrategyRolling   = "rolling"
	StrategyBlueGreen = "blue-green"

	OnFailureRollback = "rollback"
	OnFailureHold     = "hold"
	OnFailureForward  = "forward"

	// The values of Update.Order. By default, the new copy starts before the old one stops only if the app writes no
	// data.
	OrderStartFirst = "start-first" // new copies start before the old ones stop; with volumes, only if all are shared
	OrderStopFirst  = "stop-first"  // the old copy stops before its replacement starts

	// The disconnect policies.
	DisconnectReplace = "replace"
	DisconnectKeep    = "keep"

	// The values of Reflex.Mode: an automation rule either runs its actions, or only reports them.
	ModeEnforce = "enforce"
	ModeObserve = "observe"

	// The values of Run.Network.
	NetworkHost = "host" // the copy uses the network of its host
	NetworkOwn  = "own"  // the copy has a network namespace and an address of its own
	NetworkNone = "none" // the copy has a network namespace with loopback alone

	// DefaultNetwork is the network of an app that names none.
	DefaultNetwork = "default"

	// HostGateway is a value in Run.ExtraHosts that resolves to the address at which a copy reaches its host.
	HostGateway = "host-gateway"

	// The values of Notify.Level.
	NotifyCritical = "critical"
	NotifyWarning  = "warning"

	// The protocols of a port.
	ProtocolTCP  = "tcp"
	ProtocolUDP  = "udp"
	ProtocolBoth = "tcp+udp"

	// AllCapabilities is the entry of Run.DropCapabilities that drops every capability.
	AllCapabilities = "ALL"

	// The values of Route.TLS, besides the name of a secret.
	TLSAuto = "auto" // a certificate from an ACME CA
	TLSMesh = "mesh" // a certificate from the mesh's own CA
	TLSOff  = "off"  // plain HTTP

	// The values of OnChange. For a new value of a secret, a running copy is restarted, or its file is replaced with or
	// without a SIGHUP.
	OnChangeRestart = "restart"
	OnChangeSignal  = "signal"
	OnChangeNone    = "none"

	// The values of Volume.OnLoss. When the host with a copy's data is lost, the copy waits for that host, or starts on
	// another one, either without data or from its mirror.
	OnLossWait   = "wait"
	OnLossEmpty  = "empty"
	OnLossMirror = "mirror"
)
