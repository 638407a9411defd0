package overview

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/internal/health"
	"github.com/ganglion-mesh/ganglion/internal/phrase"
)

// The names in this file are released. Package internal/health defines them.

// Trouble is one thing that is wrong.
type Trouble = health.Trouble

// Action is a change that one POST to the API makes.
type Action = health.Action

// Level says how urgently a person has to act.
type Level = health.Level

// Fault is the reason why the state of the mesh is not known.
type Fault = health.Fault

// Failure identifies a failed version of an app.
type Failure = health.Failure

// Alarm is a trouble that a webhook is to get.
type Alarm = health.Alarm

// Alarms are the troubles for a webhook at one moment.
type Alarms = health.Alarms

// Verdicts are all that is wrong with a mesh at one moment.
type Verdicts = health.Verdict

// The levels, from the most urgent.
const (
	Critical = health.Critical
	Warning  = health.Warning
	Notice   = health.Notice
	Well     = health.Well
)

// Judge returns the verdict on a mesh without the troubles that depend on the time of day.
func Judge(in Input) Verdicts { return health.Find(in.health(), time.Time{}) }

// AppLevel returns the level of an app by its own status.
func AppLevel(st topology.AppStatus) Level {
	return Judge(Input{Apps: []topology.AppStatus{st}}).AppLevel(st)
}

// AlarmsOf returns the critical troubles.
func AlarmsOf(in Input, now time.Time) Alarms { return health.Find(in.health(), now).Alarms(Critical) }

// AddressTroubles returns a trouble for each address that should have a holder and has none.
func AddressTroubles(m api.Mesh) []Trouble {
	return Judge(Input{Mesh: api.Mesh{Addresses: m.Addresses}}).All
}

// NotifyTroubles returns a trouble for each webhook that does not take its messages.
func NotifyTroubles(m api.Mesh) []Trouble {
	return Judge(Input{Mesh: api.Mesh{Notifies: m.Notifies}}).All
}

// LeaderAlarm returns the trouble of a host that reaches no leader.
func LeaderAlarm(l api.Leaderless) Alarm { return health.LeaderAlarm(l) }

// FailureOf returns the version of an app that is held or was rolled back.
func FailureOf(st topology.AppStatus) (Failure, bool) { return health.FailureOf(st) }

// LiveLine says what a live program last did with an app.
func LiveLine(live *topology.AppLive) string { return health.LiveLine(live) }

// MaintenanceAdvice says what to do after a reboot or an upgrade has ended early.
func MaintenanceAdvice(m topology.MaintenanceStatus) string { return health.MaintenanceAdvice(m) }

// Printable returns one line of text that cannot control a terminal.
func Printable(s string) string { return phrase.Printable(s) }
