package senses

import "time"

// Instance is one start of a copy.
type Instance struct {
	ID    string
	PID   int // of its first process; 0 if the copy does not run
	Since time.Time
}

// Reading is the usage of all processes of one copy.
type Reading struct {
	ID     string
	CPU    time.Duration // never falls for one Instance
	Memory int64         // bytes
}
