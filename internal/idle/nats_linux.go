package idle

import (
	_ "unsafe" // for go:linkname

	_ "github.com/nats-io/nats-server/v2/server/pse"
)

//go:linkname natsStatFile github.com/nats-io/nats-server/v2/server/pse.procStatFile
var natsStatFile string

// StopNATSSampling stops nats-server from reading this process's CPU time every second. That begins
// when the package is loaded, also in an agent that runs no server, and feeds only monitoring
// endpoints, which the agent does not serve. The package has no switch for it, but ends the
// sampling at the first error. A release that renames the variable keeps sampling, and fails a test.
//
// The sampler reads the variable without a lock. Only the length changes, so it sees either value whole.
//
//go:norace
func StopNATSSampling() { natsStatFile = natsStatFile[:0] }
