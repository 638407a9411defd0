// Package standin deploys Compose projects on real hosts, with a probe in place of each image, and
// compares what the copies see with the reading of compose-go. This file has the probe's protocol.
package standin

import "strings"

// Paths in a stand-in image. All programs there are links to Probe.
const (
	Probe    = "/probe"
	Ask      = "/probe-ask"    // answers the Question in its argument
	Script   = "/probe-script" // the interpreter of stand-in files
	SpecFile = "/probe.json"
	Checked  = "/dev/shm/checked" // a health check has run
)

// AnswerPrefix begins each line of an Answer, which is JSON in hexadecimal.
const AnswerPrefix = "answer:"

// Spec is the behaviour of an image. Its keys are results of Key.
type Spec struct {
	Listen []string            // "tcp :80"; each port answers with the name of the app
	Checks map[string]bool     // commands that are health checks
	Once   map[string]Question // commands that answer and exit
}

// Key identifies a command.
func Key(argv []string) string { return strings.Join(argv, "\x00") }

// Question lists the probe's tasks, in this order.
type Question struct {
	Create []Mark
	Read   []string // files and directories
	Dial   []string // "tcp db:80"
}

// Dropped is the user to which root changes, as in an image with PUID or gosu.
const Dropped = 1000

// Mark is a file to create.
type Mark struct {
	Name string
	Drop bool // root creates it as Dropped
}

// Answer holds the probe's observations.
type Answer struct {
	Args, Env     []string
	Dir, Hostname string
	UID, GID      int
	Errors        map[string]string // of Create, Read and Dial
	Paths         map[string]Path
	Apps          map[string]string // that have answered Dial
}

// Path is a file or a directory.
type Path struct {
	Content           string
	Entries           []string
	Mounted, ReadOnly bool
}
