package units

import (
	"slices"
	"strings"
)

func setOf(keys string) map[string]bool {
	set := map[string]bool{}
	for key := range strings.FieldsSeq(keys) {
		set[key] = true
	}
	return set
}

var (
	// convertedKeys are those that the steps of service.convert read.
	convertedKeys = setOf(`User DynamicUser Restart ExecCondition ExecStart ExecStartPre ExecStartPost PermissionsStartOnly
		Environment EnvironmentFile UnsetEnvironment
		StateDirectory RuntimeDirectory CacheDirectory LogsDirectory ConfigurationDirectory`)

	// needlessKeys change nothing that the program or its users see.
	needlessKeys = setOf(`Documentation DefaultDependencies PIDFile GuessMainPID NotifyAccess SyslogIdentifier SyslogFacility
		StateDirectoryMode CacheDirectoryMode LogsDirectoryMode ConfigurationDirectoryMode`)
)

func hasAnyPrefix(s string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(s, prefix) })
}

const (
	restartAdvice = "a host restarts a copy at once, then with growing waits, and never gives up; see the block restart"
	secretAdvice  = "declare a secret; the copy finds its file in CREDENTIALS_DIRECTORY"
	killAdvice    = "a stop sends stop.signal, and kills all processes of the copy after stop.grace"
	mountAdvice   = "declare mount \"/PATH\" { host = \"/PATH\" }, and allow that path in host_paths of each host"
	successAdvice = "nothing starts when the app has ended; let a reflex on exit.code == 0 run the command"
	exitAdvice    = "only the exit code 0 is a success; start the program by a script that maps the others"
)

// advice says, by key, how to do here what a setting does.
var advice = map[string]string{
	"ExecStopPost": "nothing runs after a stop or an exit; to clean up before the next start, write it as ExecStartPre=, and convert again",
	"ReloadSignal": "there is no reload; send this signal by kill, to the pid that ganglion status shows for the copy",

	"RestartSec": restartAdvice, "StartLimitBurst": restartAdvice, "StartLimitInterval": restartAdvice, "StartLimitIntervalSec": restartAdvice,
	"RestartPreventExitStatus": restartAdvice, "RestartForceExitStatus": restartAdvice,
	"SuccessExitStatus": exitAdvice,
	"RemainAfterExit":   "a job does not run again at a boot; keep what prepares a host as a unit",
	"WatchdogSec":       "the program cannot report that it is alive; declare a check",
	"SendSIGKILL":       killAdvice, "SendSIGHUP": killAdvice, "FinalKillSignal": killAdvice,

	"PassEnvironment": "a copy inherits no variables; write them into run.env",
	"Sockets":         "nothing passes a socket to the program; let it listen by itself, and declare a port",
	"BindPaths":       mountAdvice, "BindReadOnlyPaths": mountAdvice,
	"ImportCredential": secretAdvice,
	"LoadCredential":   secretAdvice, "LoadCredentialEncrypted": secretAdvice, "SetCredential": secretAdvice, "SetCredentialEncrypted": secretAdvice,

	"RuntimeDirectoryMode":     "the directory has mode 0755; limit its sockets with run.umask",
	"RuntimeDirectoryPreserve": "the directory is removed at each stop; keep what must last in a volume",

	"Before":    "name this app in after of the other app",
	"Conflicts": "to keep two apps off one host, write place { avoid = [\"APP\"] }",
	"OnFailure": "declare notify, or a reflex on the exit",
	"OnSuccess": "declare a job that names this one in after",
}

// adviceForScheduled replaces the advice that needs the app in after, where no job with a schedule can be.
var adviceForScheduled = map[string]string{
	"Before":    "no app waits for a job with a schedule; give the other app a later schedule",
	"OnSuccess": successAdvice,
}

func (s *service) adviceFor(st setting) string {
	switch key := st.key; {
	case s.app.Schedule != "" && adviceForScheduled[key] != "":
		return adviceForScheduled[key]
	case key == "OnSuccess" && !s.isJob(): // after would wait for its start, and not for its end
		return successAdvice
	case advice[key] != "":
		return advice[key]
	case hasAnyPrefix(key, "Condition", "Assert"):
		return adviceForCondition(key)
	case st.section == "Service" && hasAnyPrefix(key, tuningPrefixes...):
		return "an app has no such field; put the line below [Service] into " + s.dropIn() + " on each host"
	}
	return "an app has no such field, so the line is left out"
}

// tuningPrefixes begin the keys that only tune or limit processes. In a drop-in of a copy, another key could keep the agent from
// starting or stopping it, or from reading its output.
var tuningPrefixes = strings.Fields(`Allowed BlockIO CPU CoredumpFilter DefaultMemory IO IPAccounting Limit ManagedOOM Memory NUMA Nice OOMScoreAdjust
	Personality Startup TasksAccounting TimerSlack`)

// dropIn returns the path of a file whose settings systemd adds to the units of the app's copies.
func (s *service) dropIn() string {
	return "/etc/systemd/system/ganglion-" + s.app.Name + "-.service.d/unit.conf"
}
