package senses

import "time"

// Instance identifies one start of a copy's process.
type Instance struct {
	ID    string
	PID   int // the ID of the copy's first process; 0 if the copy does not run
	Since time.Time
}

// Reading is the usage of all processes of one copy.
type Reading struct {
	ID     string
	CPU    time.Duration // total CPU time used; never decreases until the copy is restarted
	Memory int64         // memory in use, in bytes
}
