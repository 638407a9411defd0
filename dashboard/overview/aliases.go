package overview

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
)

// The names in this file are part of the released API. Package internal/health defines them.

// Trouble is something that is wrong with a mesh, with its cause and remedy.
type Trouble = health.Trouble

// Action is a change that the user can trigger with one POST to the API.
type Action = health.Action

// Level says how urgently a person has to act.
type Level = health.Level

// Fault is the reason why the state of the mesh is not known.
type Fault = health.Fault

// Failure identifies a failed version of an app.
type Failure = health.Failure

// Alarm is a trouble that should be reported to an alert webhook.
type Alarm = health.Alarm

// Alarms holds the current troubles that an alert webhook should be told about.
type Alarms = health.Alarms

// Verdicts is the result of one health assessment of the mesh: all the troubles that were found.
type Verdicts = health.Verdict

// The severity levels of troubles, the most urgent first.
const (
	Critical = health.Critical
	Warning  = health.Warning
	Notice   = health.Notice
	Well     = health.Well
)

// Judge assesses the health of a mesh and returns its troubles. It skips the checks that need the current time.
func Judge(in Input) Verdicts { return health.Diagnose(in.healthInput(), time.Time{}) }

// AppLevel returns the severity of an app's worst trouble, based only on the app's own status.
func AppLevel(st topology.AppStatus) Level {
	return Judge(Input{Apps: []topology.AppStatus{st}}).WorstSeverityOfApp(st)
}

// AlarmsOf returns the critical troubles.
func AlarmsOf(in Input, now time.Time) Alarms {
	return health.Diagnose(in.healthInput(), now).Alarms(Critical)
}

// AddressTroubles returns a trouble for each claimed address that some host should hold and none does.
func AddressTroubles(m api.Mesh) []Trouble {
	return Judge(Input{Mesh: api.Mesh{Addresses: m.Addresses}}).All
}

// NotifyTroubles returns a trouble for each alert webhook to which messages cannot be delivered.
func NotifyTroubles(m api.Mesh) []Trouble {
	return Judge(Input{Mesh: api.Mesh{Notifies: m.Notifies}}).All
}

// LeaderAlarm returns the trouble of a host that reaches no leader.
func LeaderAlarm(l api.Leaderless) Alarm { return health.LeaderAlarm(l) }

// FailureOf returns the version whose rollout failed, if the app's last rollout was halted or rolled back.
func FailureOf(st topology.AppStatus) (Failure, bool) { return health.FailureOf(st) }

// LiveLine returns one line of text about the last change that an app's live program, such as an autoscaler, made to it.
func LiveLine(live *topology.AppLive) string { return health.DescribeLastProgramChange(live) }

// MaintenanceAdvice returns advice on what to do after a reboot or an upgrade of hosts has stopped early.
func MaintenanceAdvice(m topology.MaintenanceStatus) string { return health.MaintenanceAdvice(m) }

// Printable returns one line of text that cannot control a terminal.
func Printable(s string) string { return phrase.Printable(s) }
